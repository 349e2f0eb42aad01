"""Parses the reason with which a term has ended into an `Ending`, which readers get from `HistoryEntry`.

These texts are stored in ledgers, so they must never change. An unknown reason is displayed verbatim, as the
cause of an interruption. Add a new text to `core/operations/user_reasons.py` too, so that a user's comment
cannot imitate it. The rules of the protocol use none of this.
"""

from enum import Enum, Flag, auto
from functools import lru_cache
from typing import NamedTuple

ENDED_WITH = "the command ended with "
"""The prefix of the reason that is logged when a command exits by itself. The exit code follows it."""
RAN_FOR = ": it ran for "
"""This follows the exit code if the command has reached its time limit."""
STOPPED_BY = "stopped by SIG"
"""The rest of the signal's name follows, and then `WITH_EXIT_CODE`."""
WITH_EXIT_CODE = " (exit code "
UNHEALTHY = "unhealthy: "
"""The prefix of the reason that `polity run` logs when its command fails its health checks."""
DETACHED = "the command ended with 0, but left processes behind, which polity has stopped"
"""The command of a service daemonized itself, or that of a job or a lock left unfinished processes."""
NOT_STARTED = "nothing was started"
KILLED = "polity run was killed"
LEFT_HELD = "left held by an earlier run"
"""The role was found in a run file whose process no longer exists."""
WATCHDOG_KILLED = "the watchdog of its command was killed"
UNCONFIRMED = "no quorum has confirmed it for "
LOCK_LOST = "its work lock is lost: "
HOLDER_GONE = "the holder was gone"
"""The prefix of the reason that is logged when automatic failover takes or recalls a role."""
LEASE_OVER = "the lease of {holder} was over"
"""The reason that is logged when a holder is replaced because its lease has expired."""
DRAINED = "the node was drained"

# Why a supervisor stopped a healthy service.
SHUTDOWN = "stopped for a shutdown or reboot"
BY_OPERATOR = "stopped by `systemctl stop`"
CHANGED = "stopped for a changed line of `polity service add`"
REMOVED = "ended by `polity service remove`"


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


NO_ENDING = Ending(Cause.OTHER)
"""What a missing reason says about a run."""

_BY_TEXT = {
    DETACHED: Cause.DETACHED,
    KILLED: Cause.KILLED,
    LEFT_HELD: Cause.KILLED,
    NOT_STARTED: Cause.NOT_STARTED,
}
_BY_PREFIX = {
    UNHEALTHY: Cause.UNHEALTHY,
    UNCONFIRMED: Cause.UNCONFIRMED,
    LOCK_LOST: Cause.LOCK_LOST,
    f"{HOLDER_GONE} ": Cause.HOLDER_GONE,
    WATCHDOG_KILLED: Cause.WATCHDOG_KILLED,
    DRAINED: Cause.DRAINED,
}


@lru_cache(maxsize=1024)  # Logs repeat a few reasons, and each entry has several readers.
def ending_of(reason: str) -> Ending:
    """Parse a reason from the log. No other code may use that text to decide whether a run failed."""
    if reason.startswith((SHUTDOWN, BY_OPERATOR, CHANGED, REMOVED)):
        return Ending(Cause.STOPPED, 0)
    if reason in _BY_TEXT:
        return Ending(_BY_TEXT[reason])
    for prefix, cause in _BY_PREFIX.items():
        if reason.startswith(prefix):
            return Ending(cause)
    if reason.startswith(ENDED_WITH):
        code, limit, _ = reason.removeprefix(ENDED_WITH).partition(RAN_FOR)
        return _with_code(Cause.TIMED_OUT if limit else Cause.ENDED, code)
    if reason.startswith(STOPPED_BY) and reason.endswith(")"):
        return _with_code(Cause.STOPPED, reason[:-1].partition(WITH_EXIT_CODE)[2])
    before_holder, _, after_holder = LEASE_OVER.partition("{holder}")
    # A long node name truncates the text, and a job's note may follow.
    if reason.startswith(before_holder) and (after_holder in reason or "..." in reason):
        return Ending(Cause.LEASE_OVER)
    return NO_ENDING


def _with_code(cause: Cause, code: str) -> Ending:
    return Ending(cause, int(code)) if code.isdecimal() else NO_ENDING
