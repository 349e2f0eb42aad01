"""Creates a run for each attempt of a `polity run` command, and collects the results."""

from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.rescue_wait import RescueWatch
from polity_cli.errors import BadConfiguration, LostElection, PolityError, SlotTaken
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.holding.runner import ROLE_LOST, UNHEALTHY
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun
from polity_cli.roles.run.spec import RunSpec, Slot
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s, time
from polity_cli.system.disks import hung_disk


class RunOutcome(StrEnum):
    """What happened to the command after the role was acquired."""

    NOT_STARTED = "not_started"
    LOST = "lost"
    RAN = "ran"


class RunResult(NamedTuple):
    """The keys `outcome`, `exit_code` and `reason` of `polity run --report`."""

    outcome: RunOutcome
    code: int
    reason: str


class Started(NamedTuple):
    """A run that started its command, and the result of that command."""

    run: Run
    ended: Ended


class CommandRuns:
    """Creates a `Run` for each attempt, and keeps the data for `--report`.

    `failures` lists the exceptions that the process survives, after which the run has to be closed.
    """

    def __init__(
        self,
        client: Client,
        frontend: Frontend,
        new_work: Callable[[], RunWork],
        load_settings: Callable[[], Settings],
        failures: tuple[type[BaseException], ...],
    ) -> None:
        self.latest: Run | None = None
        self.started: Started | None = None
        """The last run that has started the command."""
        self.slot_runs: list[SlotRun] = []
        self.is_working = False
        """Whether a command has started and is not known to have exited."""
        self._client = client
        self._frontend = frontend
        self._new_work = new_work
        self._load_settings = load_settings
        self._survivable_errors = failures
        self._rescues = RescueWatch()

    @property
    def free_slot(self) -> Slot | None:
        """The slot of the latest run, if it won the first attempt and then released the role."""
        run = self.latest
        if run and run.was_released and run.spec.slot and run.spec.slot.attempt == 1:
            return run.spec.slot
        return None

    def execute(self, spec: RunSpec) -> Ended:
        """Create and execute one run. Raises PolityError."""
        run = Run(
            spec, self._new_work(), self._client, self._frontend, self._load_settings, rescues=self._rescues
        )
        self.latest = run
        try:
            ended = run.execute()
        except self._survivable_errors:
            self.is_working = run.has_started
            if not run.has_started:
                run.close()
            raise
        if not ended.unstarted:
            self.started = Started(run, ended)
            if spec.slot:
                self.slot_runs.append(_slot_run(run, spec.slot, ended))
        if spec.has_retries:
            run.close()  # Other runs on this node, and possibly the agent, need the lock between attempts.
        return ended


def _slot_run(run: Run, slot: Slot, ended: Ended) -> SlotRun:
    """Return an attempt that has just ended, as `polity slots` will show it."""
    assert run.held is not None
    now_s = time()
    took_s = boottime_s() - run.held.confirmed_s
    begun = SlotRun(
        slot.plain_name,
        SlotOutcome.RUNNING,
        run.node,
        run.held.tenure.term,
        int(now_s - took_s),
        attempt=slot.attempt,
    )
    return begun.ended(ended.ending, ended.reason, int(now_s))


def result_of(ended: Ended) -> RunResult:
    """Return the result of a run that has held its role."""
    if ended.unstarted:
        return RunResult(RunOutcome.NOT_STARTED, ended.code, ended.unstarted)
    if ended.lost:
        return RunResult(RunOutcome.LOST, ROLE_LOST, ended.lost)
    if ended.unhealthy:
        return RunResult(RunOutcome.RAN, UNHEALTHY, ended.reason)
    if ended.stopped_by or ended.timed_out_s or ended.is_unfinished:
        return RunResult(RunOutcome.RAN, ended.code, ended.reason)
    return RunResult(RunOutcome.RAN, ended.code, "")


def leaves_work_undone(error: PolityError) -> bool:
    """Return whether a conflict means that no node runs the command, so it has to be reported."""
    if isinstance(error, LostElection):
        return error.is_gone
    return isinstance(error, SlotTaken) and error.is_news


def check_machine(spec: RunSpec, settings: Settings) -> None:
    """Raise PolityError if this machine would be unable to start or to kill the run's command."""
    if not processes.can_be_found():
        raise BadConfiguration(
            "cannot list child processes in /proc, so polity would be unable to stop all of the command's "
            "processes",
            hint="mount the /proc of polity's own process namespace, as `nsenter --mount --pid` and "
            "`unshare --mount-proc` do",
        )
    processes.find_program(spec.command.argv[0])
    if not spec.wait and Client.dialer.is_disk_hung(settings, spec.timeout_s):
        raise hung_disk(settings.state_dir)
