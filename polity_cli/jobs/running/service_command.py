"""Runs one attempt of a job that has --with. Only such a job loads the code of services."""

from collections.abc import Callable
from typing import override

from polity_cli.core.client.session import Session
from polity_cli.core.config.only_if import CheckFailed, check_failed
from polity_cli.errors import BadInput, NotStarted
from polity_cli.jobs.running import program
from polity_cli.jobs.running.capture import Capture
from polity_cli.jobs.running.command import CapturedCommand
from polity_cli.jobs.running.with_service import OwnService
from polity_cli.jobs.schedulers.choice import StoredJob
from polity_cli.roles.run.holding.runner import UNHEALTHY
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.work import Ended
from polity_cli.system.log import logger

_CRASH_REPORT_S = 2.0
"""How long to wait for a crash of the service to pass from systemd through the supervisor to the agent.

A job that has just succeeded counts as interrupted if its service crashes or moves within this time.
"""


class ServiceCommand(CapturedCommand):
    """One attempt of a job that follows a service."""

    def __init__(
        self, stored: StoredJob, capture: Capture, state_dir: str, cancelled_by: Callable[[], int]
    ) -> None:
        super().__init__(stored, capture, state_dir, cancelled_by)
        self._service = OwnService(stored.job.with_service)
        self._why_waiting = ""

    @override
    def check_eligible(self, session: Session, spec: RunSpec) -> None:
        """Raise CheckFailed unless the job's service is up on this node and the job's files are available."""
        super().check_eligible(session, spec)
        try:
            self._service.check_up(session, suggests_other_nodes=not spec.wait)
            program.check_startable(self._job)
        except (CheckFailed, BadInput, NotStarted) as error:
            if spec.wait and str(error) != self._why_waiting:
                logger.info("%s cannot start on this node yet: %s", spec.role, error)
            self._why_waiting = str(error)
            raise check_failed(str(error), str(error), error.hint) from None

    @override
    def _run_command(self, held: Confirmed) -> Ended:
        with self._service.stoppable():
            return self._run_with(self._service, held)

    def _run_with(self, service: OwnService, held: Confirmed) -> Ended:
        """Run the command until it ends, or its service leaves this node."""
        with service.disks_in_use(held.spec.role, held.node), service.watched(held.client, self.fail):
            if why := service.why_unmounting():
                return Ended(UNHEALTHY, unhealthy=why)
            ended = super()._run_command(held)
        if ended.own_code is None:
            return ended
        if ended.code:
            return ended._replace(unhealthy=service.why_gone(held.client))
        # `dump | gzip` exits with status 0 as soon as the database is gone, even before the supervisor
        # notices. The job's lease is no longer being renewed, so wait for only a small part of it.
        limit_s = min(_CRASH_REPORT_S, held.spec.bounds.grace_s / 4)
        return ended._replace(unhealthy=service.why_gone_within(held.client, limit_s))
