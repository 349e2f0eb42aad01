"""Reloads the settings of a run, which may wait as a standby for months.

A configuration mistake tends to reach all nodes at once, so it must not make the standbys exit. Like `polity
agent`, a run keeps its last valid settings instead.
"""

from collections.abc import Callable

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import check_reload
from polity_cli.core.config.settings import Settings
from polity_cli.errors import PolityError
from polity_cli.roles.run.frontend import Frontend

_SERF_LIMIT_S = 1.0
"""The most that a wrong Serf address can delay an attempt. Serf normally responds within milliseconds."""


class LastGoodSettings:
    """Keeps a run's client supplied with the most recent valid settings from `load`."""

    def __init__(self, client: Client, load: Callable[[], Settings], frontend: Frontend) -> None:
        self._client = client
        self._load = load
        self._frontend = frontend
        self._reported = ""

    def reload(self, *, has_worked: bool) -> None:
        """Reload the settings, reporting each error only once.

        If `has_worked` is False, the run may have started before its node was set up, so any valid change is
        accepted.
        """
        try:
            new = self._load()
            if has_worked:
                check_reload(self._client.settings, new, "`polity run`", _SERF_LIMIT_S)
        except PolityError as error:
            self._report_once(error)
            return
        if self._reported:
            self._frontend.report("the configuration is valid again")
        self._client.settings = new
        self._reported = ""

    def _report_once(self, error: PolityError) -> None:
        if str(error) != self._reported:
            self._frontend.report(f"keeping the old configuration: {error}", hint=error.hint, is_urgent=True)
        self._reported = str(error)
