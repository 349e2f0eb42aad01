"""Keeps a `--with` job on the node where its service is up.

Each node asks its own `polity agent` for the state of the service. That only decides which node requests the
job's role. As with any job, the voters allow each attempt only once.

Without a mount to wait for it (`units/resources/disk_jobs.py`), a job can run until the next poll after its
service has stopped. While the agent is down, a job does not start, but one that has started continues.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.only_if import check_failed
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.wire.report import NodeReport, Phase
from polity_cli.errors import PolityError
from polity_cli.monitoring.view.progress import progress_of_report
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units import job_lock
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import disk_jobs
from polity_cli.services.units.resources.mounts import point_of
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread

_POLL_S = 0.5
"""How often to check the service. A job that uses its disk delays a failover until the job is stopped."""
_ACTIVE_PHASES = {Phase.UP, Phase.STARTING}
"""A service also reports `STARTING` while a unit restarts locally, or is stopped while the job runs."""


class OwnService:
    """The service of a job, as this node sees it."""

    def __init__(self, role: str) -> None:
        self._role = role
        self._node = ""
        self._permits: list[str] = []
        """The supervisor removes these files before it unmounts the disks that the job uses."""
        self._restarts = 0
        """The service's count of recent crash restarts at the last poll. It falls as old restarts expire."""

    def check_up(self, session: Session, *, suggests_other_nodes: bool) -> None:
        """Raise CheckFailed unless this node's agent reports the service as up. Raises PolityError."""
        self._role = session.name_of(self._role, deadline=Deadline(QUERY_TIMEOUT_S))
        report = self._local_report(session)
        phases = _phases_in(report)
        if _is_up(session.node, report):
            self._restarts = _restarts_in(report)
            return
        why = f"{self._role} is not up on {session.node}"
        if not session.has_agent:
            why = (
                f"cannot check whether {self._role} is up, because `polity agent` is not running on "
                f"{session.node}"
            )
        logger.debug("%s: not starting its job here, because the service's phases are %s", self._role, phases)
        hint = f"the job runs only where {self._role} is up; see `polity status`"
        if suggests_other_nodes and (nodes := self._nodes_where_up(session)):
            hint = f"run this command on {' or '.join(nodes)}, where {self._role} is up"
        raise check_failed(why, why, hint)

    def why_gone(self, client: Client) -> str:
        """Return a message if the service has crashed or left this node, or else "".

        An agent that does not answer is not evidence of either.
        """
        if why := self.why_unmounting():
            return why
        with suppress(PolityError), client.session() as session:
            report = self._local_report(session)
            phases = _phases_in(report)
            if not phases:
                return ""
            if not phases & _ACTIVE_PHASES:
                return f"{self._role} is no longer up on {session.node}"
            if _restarts_in(report) > self._restarts:
                return f"{self._role} has crashed on {session.node}"
            self._restarts = _restarts_in(report)
        return ""

    def why_unmounting(self) -> str:
        """Return why the job must stop using the service's disks, or "". This works without the agent."""
        if all(map(os.path.exists, self._permits)):
            return ""
        return f"{self._role} is no longer up on {self._node}"

    def why_gone_within(self, client: Client, limit_s: float) -> str:
        """Poll `why_gone` for up to `limit_s` seconds, and return its result."""
        deadline = Deadline(limit_s)
        while not (why := self.why_gone(client)) and deadline.left_s():
            sleep(min(_POLL_S, deadline.left_s()))
        return why

    @contextmanager
    def stoppable(self) -> Iterator[None]:
        """Have the service's supervisor keep the role through a clean stop during this block."""
        with ExitStack() as stack:
            for service in self._managed_services():
                stack.enter_context(job_lock.held(service))
            yield

    @contextmanager
    def disks_in_use(self, job: str, node: str) -> Iterator[None]:
        """Keep the service's disks mounted during this block, which must first check `why_unmounting`."""
        self._node = node
        self._permits = []
        with ExitStack() as stack:
            for service in self._managed_services():
                if mounts := service.definition().mounts:
                    stack.enter_context(disk_jobs.registered(service, job, map(point_of, mounts)))
                    self._permits.append(service.permit)
            yield

    @contextmanager
    def watched(self, client: Client, on_gone: Callable[[str], object]) -> Iterator[None]:
        """Call `on_gone` from another thread whenever the service is found gone during the block."""
        ended = Stop()

        def watch() -> None:
            while not ended.wait(_POLL_S):
                why = self.why_gone(client)
                if why and not ended.is_set():
                    on_gone(why)

        start_thread("watch the service", watch)
        try:
            yield
        finally:
            ended.set()

    def _managed_services(self) -> list[ManagedService]:
        role = composed(self._role)
        return [service for service in ManagedService.all() if composed(service.definition().role) == role]

    def _local_report(self, session: Session) -> NodeReport:
        reports = read_reports(session, [session.node], roles=[self._role], fresh_s=None)
        return reports.get(session.node, NodeReport())

    def _nodes_where_up(self, session: Session) -> list[str]:
        reports = read_reports(session, roles=[self._role], fresh_s=None)
        return [node for node, report in reports.items() if _is_up(node, report)]


def _is_up(node: str, report: NodeReport) -> bool:
    return any(progress_of_report(node, work).is_up for work in report.work if work.kind == Kind.SERVICE)


def _restarts_in(report: NodeReport) -> int:
    return sum(work.restarts for work in report.work)


def _phases_in(report: NodeReport) -> set[str]:
    """Return the known phases of the services in a report. A node may have several runs of one role."""
    return {work.phase for work in report.work if work.kind == Kind.SERVICE and work.phase}
