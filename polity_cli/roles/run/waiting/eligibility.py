"""Checks that this node may take a role: its `only_if`, a drain, a shutdown and the needs of the work."""

from collections.abc import Callable

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.config.only_if import check_eligible
from polity_cli.core.operations.drains import DrainWatch
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.shutdown import check_no_shutdown
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.waiting.nesting import is_inside_run
from polity_cli.roles.run.waiting.waiter import Waiter
from polity_cli.roles.run.work import RunWork
from polity_cli.system.clock import Deadline


class EligibilityChecks:
    """The checks of one run, which repeats them because it may wait for months. They raise NotFit."""

    def __init__(
        self,
        spec: RunSpec,
        work: RunWork,
        client: Client,
        frontend: Frontend,
        reporter: Reporter,
        waiter: Waiter,
        is_nested: Callable[[], bool],
    ) -> None:
        self._is_service = spec.is_service
        self._work = work
        self._client = client
        self._stop = frontend.stop
        self._reporter = reporter
        self._waiter = waiter
        self._is_nested = is_nested
        self._drain = DrainWatch()

    def while_waiting(self, session: Session, spec: RunSpec, policy: FailoverPolicy | None) -> None:
        """Check that the run may join the queue, or stay in it."""
        # This check comes first, so that a drained node still reports whether it is healthy.
        check_eligible(policy, session.node, self._stop)
        deadline = Deadline(self._waiter.limit.limited(spec.query_timeout_s))
        self.check_undrained(session, spec.role, deadline, must_ask=self._waiter.is_asked)
        self._work.check_eligible(session, spec)
        self._check_no_shutdown(session, spec, ask_systemd=False)

    def before_request(self, session: Session, spec: RunSpec) -> None:
        """Check that the node is not about to leave the cluster, or to shut down."""
        if not self._is_step_of_running_work(session, Deadline(spec.query_timeout_s)):
            self._drain.check_not_leaving(session)
        self._check_no_shutdown(session, spec, ask_systemd=self._waiter.why is not None)

    def after_handover(self, session: Session, spec: RunSpec, policy: FailoverPolicy | None) -> None:
        """Repeat the checks, except for the drain, because a handover may take a minute."""
        check_eligible(policy, session.node, self._stop)
        self._work.check_eligible(session, spec)
        self._check_no_shutdown(session, spec, ask_systemd=True)

    def check_undrained(self, session: Session, role: str, deadline: Deadline, *, must_ask: bool) -> None:
        """Raise Drained, unless this run is nested in work that the drain is waiting for (`nesting.py`)."""
        if not self._is_step_of_running_work(session, deadline):
            self._drain.check(session, role, deadline, must_ask=must_ask)

    def _is_step_of_running_work(self, session: Session, deadline: Deadline) -> bool:
        return not self._is_service and (self._is_nested() or is_inside_run(session, deadline))

    def _check_no_shutdown(self, session: Session, spec: RunSpec, *, ask_systemd: bool) -> None:
        check_no_shutdown(spec, session.node, self._reporter, self._client, ask_systemd=ask_systemd)
