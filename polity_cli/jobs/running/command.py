"""Runs one attempt of a job as a supervised command, saves its output, and follows its --with service."""

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

from polity_cli.core.client.session import Session
from polity_cli.core.config.only_if import CheckFailed, check_failed
from polity_cli.errors import BadInput, NotStarted, Unfit
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.results import output
from polity_cli.jobs.running import program
from polity_cli.jobs.running.capture import Capture
from polity_cli.jobs.running.with_service import OwnService
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.running import showing_run
from polity_cli.roles.run.holding.runner import UNHEALTHY, SupervisedCommand
from polity_cli.roles.run.spec import RunSpec, slot_name
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.work import Ended
from polity_cli.system.log import logger

_CRASH_REPORT_S = 2.0
"""How long to wait for a crash of the service to pass from systemd through the supervisor to the agent.

A job that has just succeeded counts as interrupted if its service crashes or moves within this time.
"""


class CapturedCommand(SupervisedCommand):
    """One attempt of a job that `polity job add` has set up."""

    def __init__(
        self, definition: JobDefinition, capture: Capture, state_dir: str, cancelled_by: Callable[[], int]
    ) -> None:
        super().__init__(cancelled_by)
        self._definition = definition
        self._capture = capture
        self._state_dir = state_dir
        self._service = OwnService(definition.with_service) if definition.with_service else None
        self._why_waiting = ""

    def check_eligible(self, session: Session, spec: RunSpec) -> None:
        """Raise CheckFailed unless the job's service is up on this node and the job's files are available.

        Raises Unfit if the job was removed from the crontab, which does not stop a runner that is waiting.
        """
        if self._definition.in_crontab and not JobFile.of(self._definition.role).exists():
            raise Unfit(f"{spec.role} was removed from this node, so its waiting run was not started")
        if self._service is None:
            return
        try:
            self._service.check_up(session, suggests_other_nodes=not spec.wait)
            program.check_startable(self._definition)
        except (CheckFailed, BadInput, NotStarted) as error:
            if spec.wait and str(error) != self._why_waiting:
                logger.info("%s cannot start on this node yet: %s", spec.role, error)
            self._why_waiting = str(error)
            raise check_failed(str(error), str(error), error.hint) from None

    def run(self, held: Confirmed) -> Ended:
        save = partial(output.save, self._definition, self._state_dir, slot_name(held.spec.slot))
        shown = showing_run(self._definition.role) if self._definition.in_crontab else nullcontext()
        with shown, self._capture.attempt(save):
            if self._service is None:
                return super().run(held)
            with self._service.stoppable():
                return self._run_with(self._service, held)

    def _run_with(self, service: OwnService, held: Confirmed) -> Ended:
        """Run the command until it ends, or its service leaves this node."""
        with service.disks_in_use(held.spec.role, held.node), service.watched(held.client, self.fail):
            if why := service.why_unmounting():
                return Ended(UNHEALTHY, unhealthy=why)
            ended = super().run(held)
        if ended.own_code is None:
            return ended
        if ended.code:
            return ended._replace(unhealthy=service.why_gone(held.client))
        # `dump | gzip` exits with status 0 as soon as the database is gone, even before the supervisor
        # notices. The job's lease is no longer being renewed, so wait for only a small part of it.
        limit_s = min(_CRASH_REPORT_S, held.spec.bounds.grace_s / 4)
        return ended._replace(unhealthy=service.why_gone_within(held.client, limit_s))
