"""Defines the interface for the work that a run performs, and the result of that work."""

from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus import endings
from polity_cli.roles.run import reasons
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.spec import RunSpec
from polity_cli.roles.run.stages import Confirmed

_SIGNAL_EXIT_BASE = 128
"""Exit codes of this value or higher mean that a signal stopped the run."""


class Ended(NamedTuple):
    """How the work ended. `code` is the command's exit code, or the code that env(1) would give instead.

    `lost` is the reason if the role was lost, and `unstarted` is the reason if the command was not started.
    `may_run_on` means that some of the command's processes may still be running. `has_detached` means that
    the command of a service exited but left background processes.

    If the command did not exit by itself, `stopped_by` is the signal that stopped the run, `unhealthy` is the
    health check failure, or `timed_out_s` is the time limit that was reached.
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
    """True for a Python block that is a service, which can be stopped but never counts as finished."""
    stop_cause: str = ""
    """A more specific reason for the stop than `stopped_by`."""
    has_cut_children: bool = False
    """Whether polity had to stop daemons that a job's command left behind."""
    is_unfinished: bool = False
    """Whether the command exited with 0, but polity had to stop other processes, and has changed `code`."""

    @property
    def reason(self) -> str:
        """The reason to record when the role is released."""
        if self.unstarted:
            return endings.NOT_STARTED
        if self.unhealthy:
            return reasons.unhealthy(self.unhealthy)
        if self.timed_out_s:
            return reasons.timed_out(self.timed_out_s)
        if self.is_unfinished:
            return self.lost or endings.DETACHED
        # After the role is lost, exit status 0 does not prove success.
        if self.stopped_by and (self.code or not self.lost):
            return self.stop_cause or reasons.stopped(self.stopped_by, self.code)
        if self.lost:
            return self.lost
        if self.code == 0 and self.has_detached:
            return endings.DETACHED
        if self.code == 0 and self.is_endless:
            return reasons.CLOSED
        return reasons.ended_with(self.code)

    @property
    def ending(self) -> endings.Ending:
        """What the readers of the log will conclude from `reason`."""
        return endings.ending_of(self.reason)

    @property
    def has_failed(self) -> bool:
        return bool(self.code or self.lost or self.unhealthy)

    @property
    def calls_for_retry(self) -> bool:
        """Whether a job needs another attempt. Unfinished processes do not prove that its work is undone."""
        return self.has_failed and self.ending.cause is not endings.Cause.DETACHED

    @property
    def has_lost_quorum(self) -> bool:
        """Whether the work was stopped because no quorum has confirmed its role, or its work lock."""
        return self.lost.removeprefix(endings.LOCK_LOST).startswith(endings.UNCONFIRMED)

    @property
    def own_failure(self) -> str:
        """The full reason why the work itself failed. It is empty if the work succeeded or was stopped."""
        if self.unhealthy:
            return self.unhealthy
        if self.lost or self.stopped_by or self.timed_out_s:
            return ""
        if self.unstarted:
            return self.unstarted if self.code < _SIGNAL_EXIT_BASE else ""
        if self.code or self.has_detached:
            return self.reason
        return ""

    @property
    def own_code(self) -> int | None:
        """The exit code if the command ended by itself or timed out; otherwise None."""
        ending = self.ending
        if ending.cause in (endings.Cause.ENDED, endings.Cause.TIMED_OUT):
            return ending.code
        return None


class RunWork:
    """The work that a run performs while it holds the role.

    A Python block uses this base class unchanged, because the application runs the code itself.
    """

    def check_eligible(self, session: Session, spec: RunSpec) -> None:
        """Raise NotFit if the work cannot be done on this node now. Raises PolityError."""

    def check_may_request(self, session: Session, spec: RunSpec) -> None:
        """Raise Busy if the run should not request the run's seat yet. Raises PolityError."""

    def prepare(self, spec: RunSpec, node: str, lock: RunLock) -> None:
        """Get ready during the election, so that the work can start right after it."""

    def dismiss(self) -> None:
        """Undo `prepare`, because the work will not start for now."""

    def run(self, held: Confirmed) -> Ended:
        """Run the work for as long as a quorum confirms the role."""
        raise NotImplementedError

    def close(self) -> None:
        """Clean up after `run`, once the role has been released or is to be kept."""
