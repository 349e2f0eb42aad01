"""Gives a `Polity` access to the cluster. `polity_cli.testing` substitutes an in-memory backend."""

import logging
import threading
from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config import environment, settings
from polity_cli.core.consensus.operation import Outcome
from polity_cli.core.operations import uses
from polity_cli.library.hold import Hold
from polity_cli.library.voting import start_voting
from polity_cli.monitoring.status.status import Status
from polity_cli.monitoring.status.work import Work
from polity_cli.roles.run.spec import RunSpec
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Event
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.services.maintenance.transfer_target import STANDBY_WAIT_S
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop


class GivenSettings(NamedTuple):
    """The settings that the application passed to `Polity`."""

    rpc_addr: str | None = None
    rpc_auth_file: str | None = None
    namespace: str | None = None
    state_dir: str | None = None


class Backend:
    """Provides access to a real cluster. Role operations use `client`, and all others have a method."""

    standby_wait_s = STANDBY_WAIT_S

    def __init__(self, client: Client, *, is_callers_serf: bool = False) -> None:
        self.client = client
        self._is_callers_serf = is_callers_serf

    @staticmethod
    def open(given_settings: GivenSettings, serf: SerfClient | None) -> Backend:
        """Load the settings, without connecting yet.

        If `serf` is given, it selects the cluster instead of the configuration file.
        """
        if serf is None:
            return Backend(Client(settings.load(**given_settings._asdict()), is_service=True))
        namespace = (
            environment.DEFAULT_NAMESPACE if given_settings.namespace is None else given_settings.namespace
        )
        client_settings = settings.Settings(
            serf.addr,
            serf.auth_key,
            given_settings.state_dir or environment.load_for_voter()[0],
            environment.check_namespace(namespace),
            None,
            rpc_user=serf.serf_user,
        )
        return Backend(Client(client_settings, serf=serf, is_service=True), is_callers_serf=True)

    @property
    def has_callers_serf(self) -> bool:
        """Whether the application's own Serf connection is open, so that a closed `Polity` still works."""
        return self._is_callers_serf and not self.client.serf().closed

    def hold(
        self,
        spec: RunSpec,
        closed: Stop,
        *,
        kill: bool,
        log: Callable[[], logging.Logger],
        new_hold: Callable[[RunSpec], Hold],
    ) -> Hold:
        return Hold(spec, self.client, closed, kill=kill, log=log, new_hold=new_hold)

    def vote(
        self, events: Iterable[Event] | None, closed: Stop, log: Callable[[], logging.Logger]
    ) -> threading.Thread | None:
        return start_voting(self.client, events, closed, log)

    def forget(self, session: Session, role: str, *, deadline: Deadline, retry: bool, reason: str) -> Outcome:
        forget = partial(uses.forget, session, reason=reason)
        return unless_pinned(session, forget)(role, deadline=deadline, retry=retry)

    def status(self) -> Work:
        view = Status(self.client.settings, is_once=True, client=self.client).read()
        if view.error is not None:
            raise view.error
        assert view.work is not None
        return view.work
