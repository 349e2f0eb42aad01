"""Reads the roles for a watcher of all roles, whose regular polls need not list the old locks each time."""

from collections.abc import Mapping

from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.active_roles import RECENT_ROLES
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.operations.active_roles import read_active
from polity_cli.system.clock import Deadline

_FULL_LIST_TIMEOUT_S = 120.0
"""A watcher reports nothing until it has the full list, which can take long on a busy machine."""
_MAX_SHORT_POLLS = 20
"""The recent roles are chosen by the nodes' clocks, so a wrong clock can hide a change until then."""
_MAX_NEW_VACANCIES = RECENT_ROLES // 2
"""With this many, others may have dropped out of the short list. The margin is for changes in progress."""


class AllRoles:
    """Returns the short list of roles if it has every change since the last poll, and otherwise the full one.

    Call `mark_saved` once the changes of a `read` are in the outbox.
    """

    def __init__(self) -> None:
        self._saved: tuple[bytes, Mapping[str, Tenure]] | None = None
        self._latest: tuple[bytes, Mapping[str, Tenure]] | None = None
        self._short_polls = 0

    def read(self, session: Session, cluster_id: bytes) -> Mapping[str, Tenure]:
        """Return at least the roles that have changed since the last saved read. Raises PolityError."""
        short = read_active(session, Deadline(DEFAULT_TIMEOUT_S), with_recent=True)
        self._latest = cluster_id, short
        if self._short_polls < _MAX_SHORT_POLLS and self._has_every_change(cluster_id, short):
            self._short_polls += 1
            return short
        self._saved = None
        self._short_polls = 0
        return session.holders(deadline=Deadline(_FULL_LIST_TIMEOUT_S))

    def mark_saved(self) -> None:
        self._saved = self._latest

    def _has_every_change(self, cluster_id: bytes, short: Mapping[str, Tenure]) -> bool:
        if self._saved is None or self._saved[0] != cluster_id:
            return False
        before = self._saved[1]
        if any(not tenure.is_vacant and role not in short for role, tenure in before.items()):
            return False  # a role was forgotten, or has dropped out
        new_vacancies = sum(tenure.is_vacant and tenure != before.get(role) for role, tenure in short.items())
        return new_vacancies < _MAX_NEW_VACANCIES
