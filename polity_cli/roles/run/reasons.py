"""Formats the reasons that a role's log records when a run starts or ends.

These texts are stored in ledgers, so they must never change. `core/consensus/endings.py` has those that
decide whether a run has failed.
"""

import re
import signal

from polity_cli.core.consensus.endings import (
    DRAINED,
    ENDED_WITH,
    KILLED,
    LEASE_OVER,
    RAN_FOR,
    SHUTDOWN,
    UNHEALTHY,
    WITH_EXIT_CODE,
)

TIMED_OUT_CODE = 124
"""The exit code of timeout(1)."""
SURVIVORS_REMAIN = f"{KILLED}, but some of its processes are still running"
"""The node has started a term that no lock takes over (`releasing/abandoned_roles.py`)."""
WHY_LEFT_HELD = (
    "the holder could not reach a quorum of voters, polity was killed there, or the machine went down"
)
"""The explanation that is shown to users for LEFT_HELD. It is not stored in ledgers."""
RUN_STARTS = "a run starts on the holder"
"""A run has found that its node holds the role, and has started a new term."""
FORMER_RUN_STARTS = "polity run begins a term of its own"
"""Another text for RUN_STARTS, which stored logs may have."""
STILL_HERE = "still here: "
"""The prefix of a standby's note that a resource of the service is running locally and cannot be stopped."""
CLOSED = "its program has stopped it"
"""A Python block with `service=True` has exited without an error."""
QUORUM_SHUTDOWN = f"{SHUTDOWN} of too many voters"

# Why a work lock was released. The role may have moved before the stop, so only the lock's log has this.
WORK_GONE = "the work is gone"
UNBLOCKED = "unblocked on "
WORK_KILLED = "the work did not stop in time, and was killed"


def ended_with(code: int) -> str:
    return f"{ENDED_WITH}{code}"


def timed_out(limit_s: float) -> str:
    return f"{ended_with(TIMED_OUT_CODE)}{RAN_FOR}its --max-runtime of {limit_s:.10g} s"


def stopped(number: int, code: int) -> str:
    """Return the reason for a run that was stopped by signal `number`, and exited with status `code`."""
    return f"stopped by {signal.Signals(number).name}{WITH_EXIT_CODE}{code})"


def stopped_at_shutdown(code: int) -> str:
    """Return the reason for a run that a system shutdown stopped.

    It has the form of any other stop by a signal, with the cause appended to the name. SHUTDOWN would count
    as a success, and the interrupted job would not be retried.
    """
    return f"stopped by SIGTERM_at_shutdown{WITH_EXIT_CODE}{code})"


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
