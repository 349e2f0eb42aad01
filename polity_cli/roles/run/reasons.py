"""Formats and parses the reasons that a role's log records when a run ends.

These texts are stored in ledgers and parsed later, so they must never change. An unknown reason is displayed
verbatim, as the cause of an interruption. Add a new text to `core/operations/user_reasons.py` too, so that a
user's comment cannot imitate it.
"""

import re
import signal
from enum import Enum, Flag, auto
from typing import NamedTuple

from polity_cli.core.consensus.history import ENDED_WITH, HOLDER_GONE, LEASE_OVER, UNHEALTHY
from polity_cli.roles.run.holder import UNCONFIRMED

TIMED_OUT_CODE = 124
"""The exit code of timeout(1)."""
NOT_STARTED = "nothing was started"
KILLED = "polity run was killed"
SURVIVORS_REMAIN = f"{KILLED}, but some of its processes are still running"
"""The node has started a term that no lock takes over (`releasing/abandoned_roles.py`)."""
LEFT_HELD = "left held by an earlier run"
"""The role was found in a run file whose process no longer exists."""
WHY_LEFT_HELD = (
    "the holder could not reach a quorum of voters, polity was killed there, or the machine went down"
)
"""The explanation that is shown to users for LEFT_HELD. It is not stored in ledgers."""
RUN_STARTS = "a run starts on the holder"
"""A run has found that its node holds the role, and has started a new term."""
FORMER_RUN_STARTS = "polity run begins a term of its own"
"""Another text for RUN_STARTS, which stored logs may have."""
DRAINED = "the node was drained"
STILL_HERE = "still here: "
"""The prefix of a standby's note that a resource of the service is running locally and cannot be stopped."""
CLOSED = "its program has stopped it"
"""A Python block with `service=True` has exited without an error."""
DETACHED = "the command ended with 0, but left processes behind, which polity has stopped"
"""The command of a service daemonized itself, or that of a job or a lock left unfinished processes."""
WATCHDOG_KILLED = "the watchdog of its command was killed"
LOCK_LOST = "its work lock is lost: "

# Why a supervisor stopped a healthy service.
SHUTDOWN = "stopped for a shutdown or reboot"
QUORUM_SHUTDOWN = f"{SHUTDOWN} of too many voters"
BY_OPERATOR = "stopped by `systemctl stop`"
CHANGED = "stopped for a changed line of `polity service add`"
REMOVED = "ended by `polity service remove`"

# Why a work lock was released. The role may have moved before the stop, so only the lock's log has this.
WORK_GONE = "the work is gone"
UNBLOCKED = "unblocked on "
WORK_KILLED = "the work did not stop in time, and was killed"


def ended_with(code: int) -> str:
    return f"{ENDED_WITH}{code}"


def timed_out(limit_s: float) -> str:
    return f"{ended_with(TIMED_OUT_CODE)}: it ran for its --max-runtime of {limit_s:.10g} s"


def stopped(number: int, code: int) -> str:
    """Return the reason for a run that was stopped by signal `number`, and exited with status `code`."""
    return f"stopped by {signal.Signals(number).name} (exit code {code})"


def stopped_at_shutdown(code: int) -> str:
    """Return the reason for a run that a system shutdown stopped.

    It has the form of any other stop by a signal, with the cause appended to the name. SHUTDOWN would count
    as a success, and the interrupted job would not be retried.
    """
    return f"stopped by SIGTERM_at_shutdown (exit code {code})"


def cannot_run(failure: str) -> bool:
    """Return whether a health check has failed with the shell's code for a missing or unusable program."""
    return bool(re.match(r"the check ended with 12[67]\b", failure))


def unhealthy(why: str) -> str:
    return f"{UNHEALTHY}{why}"


def drained(why: str) -> str:
    return f"{DRAINED}: {why}" if why else DRAINED


def lease_over(holder: str | None) -> str:
    """Return the reason for a failover. Unlike the others, it is stored with the next holder's tenure."""
    return LEASE_OVER.format(holder=holder)


class Cause(Enum):
    """Why a run ended. `ending_of` parses it from a reason, and `_EFFECTS` lists its consequences."""

    ENDED = "ended"
    """The command ended by itself."""
    TIMED_OUT = "timed_out"
    STOPPED = "stopped"
    """The stop was requested by a signal, a shutdown or an operator."""
    UNHEALTHY = "unhealthy"
    DETACHED = "detached"
    KILLED = "killed"
    """The run did not release its role itself."""
    NOT_STARTED = "not_started"
    LEASE_OVER = "lease_over"
    """Another run has taken the role over."""
    UNCONFIRMED = "unconfirmed"
    """The holder has stopped its work, because it reached no quorum."""
    LOCK_LOST = "lock_lost"
    HOLDER_GONE = "holder_gone"
    """A node configured with [roles.NAME] ended the term, because Serf showed the holder as gone."""
    WATCHDOG_KILLED = "watchdog_killed"
    DRAINED = "drained"
    OTHER = "other"
    """Another node has the role, a user gave the reason, or there is none."""


class _CauseEffects(Flag):
    """The consequences of a cause. The properties of `Ending` explain each flag."""

    FAILURE = auto()
    UNPLANNED = auto()
    LOST_LEASE = auto()
    RETRY = auto()
    WITHDRAWN = auto()
    OUTAGE = auto()
    BY_OTHERS = auto()


_CRASH = _CauseEffects.FAILURE | _CauseEffects.UNPLANNED | _CauseEffects.RETRY
_LOSS = _CauseEffects.LOST_LEASE | _CauseEffects.OUTAGE | _CauseEffects.UNPLANNED | _CauseEffects.RETRY
_EFFECTS = {
    Cause.ENDED: _CRASH,
    Cause.TIMED_OUT: _CRASH,
    Cause.UNHEALTHY: _CRASH,
    Cause.KILLED: _CRASH | _CauseEffects.OUTAGE,
    Cause.DETACHED: _CauseEffects.FAILURE | _CauseEffects.UNPLANNED,
    Cause.NOT_STARTED: _CauseEffects.FAILURE,
    Cause.LEASE_OVER: _LOSS | _CauseEffects.BY_OTHERS,
    Cause.UNCONFIRMED: _LOSS | _CauseEffects.WITHDRAWN,
    Cause.LOCK_LOST: _LOSS | _CauseEffects.WITHDRAWN,
    Cause.HOLDER_GONE: _LOSS | _CauseEffects.WITHDRAWN | _CauseEffects.BY_OTHERS,
    Cause.WATCHDOG_KILLED: _CauseEffects.UNPLANNED | _CauseEffects.RETRY | _CauseEffects.WITHDRAWN,
    Cause.STOPPED: _CauseEffects.RETRY,
    Cause.DRAINED: _CauseEffects.RETRY | _CauseEffects.WITHDRAWN,
    Cause.OTHER: _CauseEffects.WITHDRAWN,
}
"""The single source of truth for whether a run failed. It does not apply if the exit status was 0."""


class Ending(NamedTuple):
    """A parsed reason. `code` is the command's exit status for ENDED, TIMED_OUT and STOPPED."""

    cause: Cause
    code: int | None = None

    @property
    def is_complete(self) -> bool:
        """Whether `code` is the job's result. A stopped job counts as interrupted, unless it succeeded."""
        return self.cause in (Cause.ENDED, Cause.TIMED_OUT) or self.code == 0

    @property
    def is_failure(self) -> bool:
        """Whether the work failed on its node, as opposed to being stopped or interrupted."""
        return self._has_effect(_CauseEffects.FAILURE)

    @property
    def is_unplanned(self) -> bool:
        """Whether running work has stopped although nobody had asked for that."""
        return self._has_effect(_CauseEffects.UNPLANNED)

    @property
    def is_lost_lease(self) -> bool:
        """Whether the work stopped because its node lost contact with a quorum."""
        return self._has_effect(_CauseEffects.LOST_LEASE)

    @property
    def calls_for_retry(self) -> bool:
        """Whether this proves that a job did not complete. A manual recall proves nothing."""
        return self._has_effect(_CauseEffects.RETRY)

    @property
    def is_withdrawn(self) -> bool:
        """Whether the role was withdrawn from a run that may have been alive and well."""
        return self._has_effect(_CauseEffects.WITHDRAWN)

    @property
    def may_be_outage(self) -> bool:
        """Whether the node may have been partitioned or down. After a power loss, runs count as killed."""
        return self._has_effect(_CauseEffects.OUTAGE)

    @property
    def is_by_others(self) -> bool:
        """Whether another node has ended the term, because the holder was silent."""
        return self._has_effect(_CauseEffects.BY_OTHERS)

    def _has_effect(self, flag: _CauseEffects) -> bool:
        return self.code != 0 and flag in _EFFECTS[self.cause]


_PATTERNS = {
    Cause.ENDED: r"the command ended with (\d+)",
    Cause.TIMED_OUT: r"the command ended with (\d+): it ran for .*",
    Cause.STOPPED: r"stopped by SIG\w+ \(exit code (\d+)\)",
    Cause.UNHEALTHY: f"{UNHEALTHY}.*",
    Cause.DETACHED: DETACHED,
    Cause.KILLED: f"{KILLED}|{LEFT_HELD}",
    Cause.NOT_STARTED: NOT_STARTED,
    # A long node name truncates the text, and a job's note may follow. `polity slots` uses "is over".
    Cause.LEASE_OVER: r"the lease of .*(?: was over| is over|\.\.\.).*",
    Cause.UNCONFIRMED: f"{UNCONFIRMED}.*",
    Cause.LOCK_LOST: f"{LOCK_LOST}.*",
    Cause.HOLDER_GONE: f"{HOLDER_GONE} .*",
    Cause.WATCHDOG_KILLED: f"{WATCHDOG_KILLED}.*",
    Cause.DRAINED: f"{DRAINED}.*",
}


def ending_of(reason: str) -> Ending:
    """Parse a reason from the log. No other code may use that text to decide whether a run failed."""
    if not reason:  # the usual case, which then needs no pattern to be compiled
        return Ending(Cause.OTHER)
    if reason.startswith((SHUTDOWN, BY_OPERATOR, CHANGED, REMOVED)):
        return Ending(Cause.STOPPED, 0)
    for cause, pattern in _PATTERNS.items():
        match = re.fullmatch(pattern, reason)
        if match is not None:
            code = int(match[1]) if match.groups() else None
            return Ending(cause, code)
    return Ending(Cause.OTHER)
