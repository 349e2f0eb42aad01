"""The work that a run does under its role, and how that work has ended."""

from typing import NamedTuple

from polity_cli.client.session import Session
from polity_cli.run import reasons
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Job
from polity_cli.voter.run_locks import RunLock

_SIGNALLED = 128


class Ended(NamedTuple):
    """How the work ended. `code` is the command's exit code, or the code that env(1) would give instead.

    `lost` is the reason if the role was lost, and `unstarted` the reason if the command was not started. If
    `may_run_on`, some processes of the command may still run. If `has_detached`, the command of a service
    ended while its other processes ran on.

    The next three fields say why a command did not end by itself: the signal that asked the run to stop, the
    failure of the health check, or the time limit that the command reached.
    """

    code: int
    lost: str = ""
    unstarted: str = ""
    may_run_on: bool = False
    has_detached: bool = False
    stopped_by: int = 0
    unhealthy: str = ""
    timed_out_s: float = 0.0
    is_endless: bool = False
    """A block that is a service never finishes: its program only stops it."""
    stop_cause: str = ""
    """A supervisor's reason, which says more than `stopped_by`."""
    has_cut_children: bool = False
    """The command of a job has left processes behind, and polity had to end them."""

    @property
    def reason(self) -> str:
        """The reason with which the role is given back."""
        if self.unstarted:
            return reasons.NOT_STARTED
        if self.unhealthy:
            return reasons.unhealthy(self.unhealthy)
        if self.timed_out_s:
            return reasons.timed_out(self.timed_out_s)
        if self.stopped_by and (self.code or not self.lost):  # after a loss, 0 proves no success
            return self.stop_cause or reasons.stopped(self.stopped_by, self.code)
        if self.has_detached and not (self.code or self.lost):
            return reasons.DETACHED
        if self.is_endless and not (self.code or self.lost):
            return reasons.CLOSED
        return self.lost or reasons.ended_with(self.code)

    @property
    def has_failed(self) -> bool:
        return bool(self.code or self.lost or self.unhealthy)

    @property
    def own_failure(self) -> str:
        """Why the work has failed by itself, in full; "" if it has not, or was only stopped."""
        if self.unhealthy or self.lost or self.stopped_by or self.timed_out_s:
            return self.unhealthy
        if self.unstarted:
            return self.unstarted if self.code < _SIGNALLED else ""
        return self.reason if self.code or self.has_detached else ""

    @property
    def own_code(self) -> int | None:
        """The exit code if the command ended by itself or timed out; otherwise None."""
        cause, code = reasons.ending_of(self.reason)
        return code if cause in (reasons.Cause.ENDED, reasons.Cause.TIMED_OUT) else None


class Work:
    """What a run does while it holds the role. A block of Python needs nothing: its program runs it."""

    def check_fit(self, session: Session, job: Job) -> None:
        """Raise NotFit if the work cannot be done on this node now. Raises PolityError."""

    def check_may_stand(self, session: Session, job: Job) -> None:
        """Raise Busy if the run should leave the job's seat alone for now. Raises PolityError."""

    def prepare(self, job: Job, node: str, lock: RunLock) -> None:
        """Get ready during the election, so that the work can start right after it."""

    def dismiss(self) -> None:
        """Undo `prepare`, because the work will not start for now."""

    def run(self, held: HeldRole) -> Ended:
        """Work for as long as a quorum confirms the role."""
        raise NotImplementedError

    def close(self) -> None:
        """Clean up after `run`, once the role has been given back or is to be kept."""
