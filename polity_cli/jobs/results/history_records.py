"""Defines the records of a job's history. Each is a line of JSON that later versions must be able to read.

Their texts are fixed phrases, because an error message may quote a command, and records go to other nodes.
"""

import json
from enum import StrEnum
from typing import NamedTuple

from polity_cli.core.consensus.endings import Cause, Ending
from polity_cli.errors import (
    BadInput,
    Drained,
    NoQuorum,
    NotFit,
    NotFounded,
    NotStarted,
    OutcomeUnknown,
    PolityError,
    RoleTaken,
    SerfError,
    Unfit,
)
from polity_cli.roles.run.slots.runs import SlotPaused

STILL_ACTIVE = "the previous run was still active"
NO_END = "the node went down, polity was killed, or its disk was full"
_UNSTARTABLE = "the command could not be started"
_MAX_TIME = 2**37

_WHY_INTERRUPTED = {
    Cause.STOPPED: "it was stopped by a signal or a shutdown",
    Cause.UNHEALTHY: "its service stopped or left the node",
    Cause.DETACHED: "polity had to stop its background processes",
    Cause.UNCONFIRMED: "the node lost the quorum",
    Cause.WATCHDOG_KILLED: "polity was killed",
}
_WHY_SKIPPED: dict[type[PolityError] | tuple[type[PolityError], ...], str] = {
    SlotPaused: "the job was paused",
    Drained: "the node was drained",
    NotFit: "its only_if failed, or its service was not up",
    RoleTaken: STILL_ACTIVE,
    (NoQuorum, OutcomeUnknown, NotFounded): "there was no quorum",
    SerfError: "the node could not reach its Serf agent",
    (NotStarted, BadInput): _UNSTARTABLE,
    Unfit: "the node had a fault, or no longer had the job",
}


class RunState(StrEnum):
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    SKIPPED = "skipped"
    MISSED = "missed"
    NO_RECORD = "no_record"


_STATES = {state.value: state for state in RunState}


class AttemptRecord(NamedTuple):
    """An attempt, or a scheduled time without one. An attempt's later record replaces its earlier ones.

    `previous` is the latest slot that the voters knew before this attempt, which proves that no node has run
    the slots in between. `node` is not stored.
    """

    slot: str
    attempt: int
    begun_at: float
    state: RunState
    took_s: float | None = None
    exit_code: int | None = None
    reason: str = ""
    is_manual: bool = False
    previous: str = ""
    node: str = ""

    @property
    def has_failed(self) -> bool:
        return self.state in (RunState.FAILED, RunState.INTERRUPTED)

    def ended(self, ending: Ending, took_s: float) -> AttemptRecord:
        """Return the record for the end of this attempt."""
        record = self._replace(took_s=round(took_s, 2), reason="")
        if ending.cause is Cause.NOT_STARTED:
            return record._replace(state=RunState.SKIPPED, reason=_UNSTARTABLE)
        if not ending.is_complete:
            reason = _WHY_INTERRUPTED.get(ending.cause, "it was recalled, or another node took over")
            return record._replace(state=RunState.INTERRUPTED, reason=reason)
        reason = "it reached its --max-runtime" if ending.cause is Cause.TIMED_OUT else ""
        state = RunState.FAILED if ending.code else RunState.DONE
        return record._replace(state=state, exit_code=ending.code, reason=reason)


class ScheduleRecord(NamedTuple):
    """The schedule that a node has from the Unix time `at` on. `line` is empty if the job was removed."""

    role: str
    at: int
    line: str = ""
    zone: str = ""


def why_skipped(obstacle: PolityError | None) -> str:
    """Return the reason for a run that `obstacle` has kept from starting."""
    if obstacle is None:
        return "its --start-within had passed"
    reasons = (reason for kind, reason in _WHY_SKIPPED.items() if isinstance(obstacle, kind))
    return next(reasons, "polity was stopped before it could start")


def line_of(record: AttemptRecord | ScheduleRecord) -> bytes:
    fields = record[:-1] if isinstance(record, AttemptRecord) else record._asdict()
    return json.dumps(fields, separators=(",", ":")).encode()


def record_in(line: str, node: str = "") -> AttemptRecord | ScheduleRecord | None:
    """Parse a line, or return None if it is damaged. Additional fields are ignored."""
    try:
        fields = json.loads(line)
    except ValueError, RecursionError:
        return None
    match fields:
        case [
            str(),
            int(),
            int() | float() as at,
            str(state),
            float() | None as took_s,
            int() | None,
            str(),
            bool(),
            str(),
            *_,
        ]:
            if state in _STATES and 0 <= at < _MAX_TIME and 0 <= (took_s or 0) < _MAX_TIME:
                return AttemptRecord._make([*fields[:3], _STATES[state], *fields[4:9], node])
        case {"role": str(role), "at": int(at), "line": str(cron), "zone": str(zone)}:
            return ScheduleRecord(role, at, cron, zone)
    return None
