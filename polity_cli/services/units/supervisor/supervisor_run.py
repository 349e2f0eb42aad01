"""Adapts `Run` for a supervisor, covering one cycle of waiting for the role, holding it and releasing it."""

from logging import INFO, WARNING
from typing import override

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.work import RunWork
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.work_lock_manager import WorkLockManager
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop


class ServiceRun(Frontend, RunWork):
    """Acts as both the `Frontend` and the `RunWork` of a supervisor's `Run`."""

    def __init__(self, node: NodeParts, reporter: Reporter, lock_manager: WorkLockManager) -> None:
        super().__init__()
        self.news = ""
        self.steps = Run(node.spec, self, node.client, self, node.load_settings, reporter)
        self._wake = node.waker.wake
        self._lock_manager = lock_manager

    def acquire(self, stop: Stop) -> Confirmed | None:
        """Wait for the role, or return None once `stop` is set. Raises PolityError if waiting cannot help."""
        with stop.waking(self.stop.set):
            try:
                held = None if stop.is_set() else self.steps.acquire()
            except PolityError:
                self.steps.abandon()
                if not stop.is_set():
                    raise
                return None
        if held is not None:
            # Units may outlive this process, so the next one must not assume that they have stopped.
            held.note_survivors()
        return held

    @override
    def check_may_request(self, session: Session, spec: RunSpec) -> None:
        self._lock_manager.check_may_request(session, spec.role)

    @override
    def before_own_term(self, session: Session, seat: str, given: Tenure) -> None:
        if given.is_pinned:
            self._lock_manager.pin_on_request(session, seat, given)

    @override
    def advise(self, text: str) -> None:
        """Log the advice without setting `news`, which `polity service add` reads as being a standby."""
        logger.info("%s", text)

    @override
    def report(self, text: str, *, hint: str = "", is_urgent: bool = False) -> None:
        logger.log(WARNING if is_urgent else INFO, "%s%s", text, hint and f"; {hint}")
        self.news = text
        self._wake()
