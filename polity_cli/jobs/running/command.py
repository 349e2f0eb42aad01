"""Runs one attempt of a job as a supervised command, and saves its output and its result."""

from collections.abc import Callable
from functools import partial
from typing import override

from polity_cli.core.client.session import Session
from polity_cli.errors import Unfit
from polity_cli.jobs.results import output
from polity_cli.jobs.results.history_recorder import HistoryRecorder
from polity_cli.jobs.running.capture import Capture
from polity_cli.jobs.schedulers.choice import StoredJob
from polity_cli.roles.run.holding.runner import SupervisedCommand
from polity_cli.roles.run.spec import RunSpec, slot_name
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.work import Ended


class CapturedCommand(SupervisedCommand):
    """One attempt of a job that `polity job add` has set up."""

    def __init__(
        self, stored: StoredJob, capture: Capture, state_dir: str, cancelled_by: Callable[[], int]
    ) -> None:
        super().__init__(cancelled_by)
        self._scheduler, self._job = stored
        self._capture = capture
        self._state_dir = state_dir
        self._history = HistoryRecorder(*stored)

    @override
    def check_eligible(self, session: Session, spec: RunSpec) -> None:
        self._scheduler.check_still_added(self._job)

    @override
    def run(self, held: Confirmed) -> Ended:
        save = partial(output.save, self._scheduler, self._job, self._state_dir, slot_name(held.spec.slot))
        with self._scheduler.showing_run(self._job.role, partial(self.fail, "the job was removed")):
            try:  # either this sees a removal that is under way, or the removal sees this run
                self._scheduler.check_still_added(self._job)
            except Unfit as error:
                return Ended(error.exit_code, unstarted=str(error))
            with self._capture.attempt(save):
                return self._history.attempt(held, self._run_command)

    @override
    def close(self) -> None:
        super().close()
        self._history.flush()

    def _run_command(self, held: Confirmed) -> Ended:
        with self._history.timing():
            return super().run(held)
