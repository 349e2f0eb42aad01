"""Decides whether a run tries again after a failed attempt, and cleans up in between."""

from errno import ENOSPC

from polity_cli.core.operations.rescue_wait import RescueUnderWay
from polity_cli.errors import (
    BadInput,
    FoundingRefused,
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    SerfAuthError,
    SerfProtocolError,
    SlotTaken,
    Unfit,
)
from polity_cli.roles.run.acquiring.attempt import RunParts
from polity_cli.roles.run.conflicts import HolderInDoubt
from polity_cli.roles.run.stages import Permitted
from polity_cli.system.clock import boottime_s


def may_retry(run: RunParts, error: PolityError, *, has_reached_serf: bool) -> bool:
    """Return whether the run makes another attempt after this error."""
    if run.frontend.stop.is_set() or _is_permanent(run, error, has_reached_serf=has_reached_serf):
        return False
    stage = run.progress.stage
    has_role = stage is not None
    if has_role and run.waiter.limit.is_out_of_time:
        return False
    if run.spec.wait:
        return has_role or run.waiter.limit.has_time
    # While an earlier command is awaited, even a job that does not wait retries. Otherwise one error
    # would cost the role and its slot.
    if isinstance(stage, Permitted) and boottime_s() < stage.earlier_until_s:
        return True
    return isinstance(error, HolderInDoubt) or run.waiter.may_try_next_seat(error)


def _is_permanent(run: RunParts, error: PolityError, *, has_reached_serf: bool) -> bool:
    """Return whether this error is permanent, so that waiting cannot help."""
    if isinstance(error, FoundingRefused | RescueUnderWay):  # the missing nodes may still come
        return False
    # A cron job must exit, because cron sends its mail only then. Standbys, and runs that have reached
    # Serf before, survive a token change, because each attempt reloads the settings.
    if isinstance(error, SerfAuthError | SerfProtocolError):
        return run.spec.is_job and not run.spec.is_block and not has_reached_serf
    # A standby must survive a full disk, so that it is available again once space is freed.
    is_disk_full = getattr(error.__cause__, "errno", 0) == ENOSPC
    if is_disk_full and run.spec.is_service and run.why_waiting:
        return False
    return isinstance(error, BadInput | Unfit | SlotTaken)


def prepare_retry(run: RunParts, error: PolityError) -> None:
    """Prepare for the next attempt after this error."""
    if isinstance(error, NoQuorum | OutcomeUnknown | RescueUnderWay):
        # A rescue waits for running work, and this process may be waiting for the rescue.
        run.reporter.on_idle()
        if run.progress.held is not None:
            run.progress.held.lock.note_idle()
    unlock(run)
    tenure = run.candidacy.winning_tenure
    run.candidacy.winning_tenure = None
    run.waiter.after_failure(error, tenure, has_role=run.progress.held is not None)


def unlock(run: RunParts) -> None:
    """Release the local lock for other runs on this node, unless this run holds the role."""
    run.work.dismiss()  # the watchdog shares the lock, and would use memory for the whole wait
    if run.progress.held is None:
        run.local_lock.release()
