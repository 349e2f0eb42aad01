"""Releases the role of a run, and records whether its work is known to have stopped."""

import signal
from contextlib import suppress

from polity_cli.core.consensus.endings import NOT_STARTED, WATCHDOG_KILLED
from polity_cli.core.consensus.tenure import usable_reason
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.wire.report import Halt
from polity_cli.errors import BadConfiguration, PolityError
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holder import TOO_OLD
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import RunSpec, run_title, slot_name
from polity_cli.roles.run.stages import RunProgress
from polity_cli.roles.run.work import Ended
from polity_cli.system.log import logger
from polity_cli.system.shell import shell_word

_RESOURCE_ERRORS = (OSError, MemoryError)
"""Raised when open files or memory run out. Such an error must not hide the command's exit code."""


class Releaser:
    """Releases the roles that one run wins. With `released`, the next holder does not wait for the lease."""

    def __init__(self, spec: RunSpec, frontend: Frontend, reporter: Reporter, progress: RunProgress) -> None:
        self._spec = spec
        self._frontend = frontend
        self._reporter = reporter
        self._progress = progress

    def before_work(self, held: HeldRole) -> None:
        """With --keep-on-failure, make sure that not even a crash releases the role. Raises PolityError."""
        if self._spec.releases_on_success:
            held.lock.note_start(held.spec.role, held.tenure.term, held.voter_list.polity)

    def after_work(self, held: HeldRole, ended: Ended) -> None:
        """Release the role, unless --keep or --keep-on-failure applies."""
        if ended.has_cut_children:
            self._reporter.describe(children_ended_in=slot_name(self._spec.slot))
        self._reporter.on_end(ended.own_failure, has_succeeded=ended.own_code == 0)
        if ended.has_lost_quorum:
            self._reporter.on_lost_quorum(held.tenure.term)
            if ended.code == 128 + signal.SIGKILL:
                self._reporter.on_kill()
        if self._spec.releases_on_success:
            if why := self._why_halted(held, ended):
                self._halt(held, why, has_ended=not ended.may_run_on)
                self._report_halt(held, ended, why)
                return
            held.lock.note_release(held.spec.role, held.tenure.term)
        if ended.may_run_on:
            held.note_survivors()
            if held.tenure.kind.forbids_take_over and not _was_taken_away(ended):
                # A release would let the next holder start. The agent watches the remaining processes.
                self._frontend.report(
                    f"{held.node} keeps {held.spec.role}, because its command may still be running",
                    hint="stop its processes as root. polity releases the role once they have exited, but "
                    "does not wait for any that have started a session of their own",
                    is_urgent=True,
                )
                return
        if self._keeps_role(ended):
            logger.debug("%s: keeping the role after exit, as requested: %s", held.spec.role, ended.reason)
            if not ended.may_run_on:
                held.note_end()
            held.lock.clear()
            return
        self._release(
            held,
            ended.reason,
            released=not ended.may_run_on,
            leaves_slot_free=bool(ended.unstarted),
            exit_code=self._code_to_record(ended),
        )

    def before_start(self, held: HeldRole, reason: str, *, released: bool) -> None:
        """Release a role whose work never started. `released` means that all earlier work has ended."""
        if held.lock.earlier_halt is not None:
            self._halt(held, held.lock.earlier_halt.why, has_ended=released)
        else:
            self._release(held, reason, released=released, leaves_slot_free=True)

    def release_unused(self) -> None:
        """Release the role, if it was won, because the run is giving up before its work starts."""
        if (held := self._progress.held) is not None:
            self.before_start(held, NOT_STARTED, released=self._progress.is_free)

    def _keeps_role(self, ended: Ended) -> bool:
        """Return whether --keep applies. The command must have run, stayed healthy, and not lost the role."""
        has_keep = self._spec.keep and not self._spec.releases_on_success
        return has_keep and not (ended.unstarted or ended.lost or ended.unhealthy)

    def _why_halted(self, held: HeldRole, ended: Ended) -> str:
        """Return why --keep-on-failure keeps the role, or "" if it does not."""
        if ended.unstarted:
            return held.lock.earlier_halt.why if held.lock.earlier_halt else ""
        if ended.own_code != 0:
            return ended.reason
        return "the command left processes that could not be killed" if ended.may_run_on else ""

    def _halt(self, held: HeldRole, why: str, *, has_ended: bool) -> None:
        """Keep the role, and record why. This needs no quorum."""
        logger.debug("%s: keeping the role after a failure: %s", held.spec.role, why)
        with suppress(BadConfiguration, *_RESOURCE_ERRORS):  # the file then still has the mark that keeps it
            if has_ended:
                held.note_end()
            held.lock.note_halt(Halt(held.spec.role, held.tenure.term, usable_reason(why)))

    def _report_halt(self, held: HeldRole, ended: Ended, why: str) -> None:
        if _was_taken_away(ended):
            return
        role = held.spec.role
        self._frontend.report(
            f"{held.node} keeps {role}, because the command failed or was interrupted: {why}",
            hint=f"repeat the command on {held.node}, or let other nodes continue with `polity resign "
            f"{shell_word(role)}`",
        )

    def _code_to_record(self, ended: Ended) -> int | None:
        """Return the exit code to store with the vacancy.

        A plain lock stores none, so that it cannot make a service look finished or a failed job look
        successful.
        """
        return None if self._spec.kind is Kind.LOCK else ended.own_code

    def _release(
        self,
        held: HeldRole,
        reason: str,
        *,
        released: bool,
        leaves_slot_free: bool,
        exit_code: int | None = None,
    ) -> None:
        """Release the role. Errors are only reported, because the agent or the hook retries."""
        work = "has stopped" if released else "may still be running, here or on another node"
        logger.debug("%s: releasing term %d: %s; the work %s", held.spec.role, held.tenure.term, reason, work)
        try:
            if released and held.lock.invocation:
                held.lock.note_idle()  # if this process dies now, those left running must not keep the role
            with self._frontend.releasing_role(held) as stop:
                self._progress.was_released = held.release(
                    released=released,
                    leaves_slot_free=leaves_slot_free,
                    exit_code=exit_code,
                    reason=reason,
                    stop=stop,
                )
        except (PolityError, *_RESOURCE_ERRORS) as error:
            if released:
                with suppress(*_RESOURCE_ERRORS):
                    held.note_end()
                    held.lock.note_idle(exit_code if self._spec.is_job else None)
            self._frontend.report(
                f"could not {_release_text(held)}: {error}",
                hint="polity keeps retrying on this node; to do it manually, run `polity resign "
                f"{shell_word(held.spec.role)}`",
                is_urgent=True,
            )


def _release_text(held: HeldRole) -> str:
    if slot := held.spec.slot:
        return f"record the end of {run_title(held.spec.role, slot.name)}"
    return f"release {held.spec.role} (term {held.tenure.term})"


def _was_taken_away(ended: Ended) -> bool:
    """Return whether the work was stopped because someone has released or moved its role."""
    return ended.lost not in ("", WATCHDOG_KILLED, TOO_OLD) and not ended.has_lost_quorum
