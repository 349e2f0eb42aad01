"""Writes a node's records of its jobs. A failure to write is no error, because the job must run anyway."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from threading import Thread

from polity_cli.core.config.installed import cluster_of
from polity_cli.errors import PolityError
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.results import history_files, output
from polity_cli.jobs.results.history_records import (
    NO_END,
    AttemptRecord,
    RunState,
    ScheduleRecord,
    line_of,
    record_in,
    why_skipped,
)
from polity_cli.jobs.schedulers.names import name_of
from polity_cli.jobs.schedulers.scheduler import Scheduler
from polity_cli.roles.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.roles.run.slots.runs import slot_time
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.work import Ended
from polity_cli.system.clock import boottime_s, time
from polity_cli.system.log import logger
from polity_cli.system.threads import start_thread

_STALLED_S = 5.0
"""How long a runner that is about to exit waits for a disk that hangs."""


class HistoryRecorder:
    """Adds to the history of one job. The records of runs are written by threads, which may hang."""

    def __init__(self, scheduler: Scheduler, job: JobDefinition) -> None:
        self._scheduler = scheduler
        self._job = job
        self._name = name_of(job.role)
        self._writer: Thread | None = None
        self._took_s = 0.0

    def attempt(self, held: Confirmed, run: Callable[[Confirmed], Ended]) -> Ended:
        """Call `run`, and record its start and end."""
        slot = held.spec.slot
        assert slot is not None
        previous, _ = split_attempt(held.tenure.after_slot)
        # The first record is all that remains if this process dies.
        begun = AttemptRecord(
            slot.plain_name,
            slot.attempt,
            round(time(), 3),
            RunState.INTERRUPTED,
            reason=NO_END,
            is_manual=slot.is_manual,
            previous=previous if slot_time(previous) else "",
        )
        end = Future[AttemptRecord]()
        self._writer = start_thread("record attempt", self._write_attempt, begun, end)
        ended = run(held)
        end.set_result(begun.ended(ended.ending, self._took_s))
        return ended

    @contextmanager
    def timing(self) -> Iterator[None]:
        """Measure the command itself, within `attempt`. Its result may be known only later."""
        begun_s = boottime_s()
        yield
        self._took_s = boottime_s() - begun_s

    def skip(self, slot: str, obstacle: PolityError | None) -> None:
        """Record that this node has given up on a scheduled time, for which it knows of no run."""
        record = AttemptRecord(
            slot, 1, slot_time(slot) or time(), RunState.SKIPPED, reason=why_skipped(obstacle)
        )
        start_thread("record skip", self._write, record).join(_STALLED_S)

    def flush(self) -> None:
        """Wait until the latest attempt is recorded, unless the disk hangs."""
        if self._writer is not None:
            self._writer.join(_STALLED_S)

    def note_schedule(self) -> None:
        """Record from now on that the job is due at the times of its schedule, unless that is known."""
        job = self._job
        with suppress(OSError):
            lines = history_files.read(self._schedules).decode(errors="replace").split("\n")
            last = record_in(lines[-1])
            # A run that was waiting during a change or a removal still has the old definition.
            if not isinstance(last, ScheduleRecord) or (last[2:] != job.schedule and last.at <= job.since):
                history_files.append(
                    self._schedules, line_of(ScheduleRecord(job.role, int(time()), *job.schedule))
                )

    def note_removal(self) -> None:
        """Record that the job is no longer due on this node."""
        with suppress(OSError):
            if self._schedules.exists():
                history_files.append(self._schedules, line_of(ScheduleRecord(self._job.role, int(time()))))

    @cached_property
    def _folder(self) -> Path:
        return history_files.folder_in(self._scheduler.folder(), *cluster_of(self._job.location))

    @property
    def _schedules(self) -> Path:
        return self._folder / history_files.SCHEDULES / self._name

    def _write_attempt(self, begun: AttemptRecord, end: Future[AttemptRecord]) -> None:
        running = begun._replace(state=RunState.RUNNING, reason="")
        with history_files.showing(self._folder, self._name, line_of(running)):
            self._write(begun)
            self._write(end.result())
        if end.result().state is RunState.DONE:
            output.mark_success(self._scheduler, self._job.role, attempt_slot(begun.slot, begun.attempt))

    def _write(self, record: AttemptRecord) -> None:
        # An end goes into the file of its own day, so that a reader needs only the days that it asks for.
        path = self._folder / history_files.day_of(time()) / self._name
        with suppress(OSError):
            if not path.parent.exists():
                history_files.prune(self._folder, self._scheduler.names())
        try:
            history_files.append(path, line_of(record), syncs=True)
        except OSError as error:
            if record.took_s is not None:
                logger.warning("cannot record the run for `polity job history`: %s", error)
        self.note_schedule()  # An earlier version may have added the job.
