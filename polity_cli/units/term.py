"""Runs a unit for one term: for as long as a quorum confirms that this node holds the role.

The limits are those of a command (`run/runner.py`): the stop begins `grace_s` after the last confirmation at
the latest, and KILL follows `kill_grace_s` after that time. A stop that begins earlier has the rest of the
grace too, because a database needs it. systemd takes the place of the watchdog process (`tie.py`).
"""

import os
import re
import signal
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial

from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.run.confirmer import Confirmer
from polity_cli.run.health import Health
from polity_cli.run.held_role import HeldRole
from polity_cli.run.lifecycle import Ended
from polity_cli.run.process.checker import Checker
from polity_cli.run.runner import ROLE_LOST, UNHEALTHY
from polity_cli.system import files
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from polity_cli.units.group import Group
from polity_cli.units.waker import Waker

SHORTEST_LEASE_S = 3
"""systemd's timers may be a quarter of a second late, and its kill takes a shell and `systemctl`."""
STOPPED = Ended(0, stopped_by=signal.SIGTERM)
"""The end of a unit that a user or a shutdown has stopped. Its work is not finished."""
_WATCHDOG_LATE_SHARE = 0.05
"""For this share of the lease, systemd waits for polity to act on a deadline."""


class Term:
    """`notify` sends a state to systemd, and raises OSError. `stop` asks the supervisor to end."""

    def __init__(self, held: HeldRole, group: Group, notify: Callable[[str], None], stop: Stop) -> None:
        self._held = held
        self._group = group
        self._notify = notify
        self._stop = stop
        self._bounds = held.job.bounds
        self._deadline_s = held.confirmed_s + self._bounds.grace_s
        self._answers: list[tuple[float, Tenure | PolityError]] = []
        self._doubt = ""
        """Why the last query has not confirmed the role."""
        self.has_ended = True
        """Whether no process of the unit is left after `run`."""

    def run(self) -> Ended:
        """Start the unit, and end it. Any exception must end this process, so that systemd ends the unit."""
        held, tie = self._held, self._group.tie
        # The unit may outlive this process for a moment, so the next run here must not take it for ended.
        held.note_survivors()
        if boottime_s() >= self._deadline_s:
            why = "its last confirmation is too old"
            return Ended(ROLE_LOST, lost=why, unstarted=why)
        self._set_watchdog(self._deadline_s)
        self._group.list_members()
        with ExitStack() as undo:
            files.replace(tie.permit, _environment_file(self._environment()), 0o644)
            logger.info("%s holds %s (term %d), and starts %s", *self._names, tie.unit)
            ended = self._hold(undo)
        os.unlink(tie.permit)
        kill_at_s = self._deadline_s + self._bounds.kill_grace_s
        with suppress(OSError):  # the earlier time stands
            self._set_watchdog(kill_at_s)
        if ended.lost:
            logger.warning("%s has lost %s (term %d): %s. Stopping %s", *self._names, ended.lost, tie.unit)
        elif ended.unhealthy:
            logger.error("%s gives %s (term %d) back: %s", *self._names, ended.unhealthy)
        self.has_ended = self._group.end(kill_at_s, on_kill=self._stop_watchdog)
        self._stop_watchdog()
        if not self.has_ended:
            return ended._replace(may_run_on=True)
        with suppress(FileNotFoundError):
            os.unlink(tie.members_file)
        unclean = self._group.unclean()
        for name in unclean:
            logger.error("%s did not end cleanly: what it set up may remain on %s", name, held.node)
        return ended._replace(may_run_on=bool(unclean))

    def _hold(self, undo: ExitStack) -> Ended:
        """Returns when the unit must end, or has ended."""
        job, over = self._held.job, Stop()
        waker = undo.enter_context(closing(Waker()))
        undo.enter_context(self._stop.waking(waker.wake))
        checker = health = None
        if job.health is not None:
            checker, health = Checker(job.health, self._environment()), Health(job.role, job.health)
            undo.callback(run_in_thread, "polity checker", partial(os.waitpid, checker.pid, 0))
            undo.callback(checker.close)
        confirmer = Confirmer(self._held, partial(self._pass_answer, waker))
        confirmer.start()
        undo.callback(confirmer.stop)
        undo.callback(over.set)
        unit = run_in_thread("polity unit", partial(self._group.run, over))
        unit.add_done_callback(waker.wake)
        while not self._stop.is_set():
            has_results = waker.sleep_until(self._deadline_s, *([checker.results] if checker else []))
            if lost := self._why_lost():
                return Ended(ROLE_LOST, lost=lost)
            if unit.done():
                return Ended(UNHEALTHY, unhealthy=unit.result()) if unit.result() else STOPPED
            if checker and health and has_results:
                if (results := checker.read()) is None:
                    return Ended(UNHEALTHY, unhealthy="the process that runs the checks was killed")
                if failure := next(filter(health.is_lost_by, results), ""):
                    return Ended(UNHEALTHY, unhealthy=failure)
        return STOPPED

    def _pass_answer(self, waker: Waker, asked_s: float, answer: Tenure | PolityError) -> None:
        """Called in the confirmer's threads."""
        self._answers.append((asked_s, answer))
        waker.wake()

    def _why_lost(self) -> str:
        """Extend the deadline by the latest answers. Returns "" while the role is held."""
        while self._answers:
            asked_s, answer = self._answers.pop(0)
            if isinstance(answer, PolityError):
                self._doubt = f" ({answer})"
            elif self._held.is_held_in(answer):
                self._deadline_s, self._doubt = max(self._deadline_s, asked_s + self._bounds.grace_s), ""
                with suppress(OSError):  # the earlier time stands
                    self._set_watchdog(self._deadline_s)
            else:
                holder = f"{answer.holder} holds it" if answer.holder else "it is vacant"
                return f"{holder} (term {answer.term})"
        if boottime_s() >= self._deadline_s:
            return f"no quorum has confirmed it for {self._bounds.grace_s:g} s{self._doubt}"
        return ""

    def _set_watchdog(self, at_s: float) -> None:
        """Have systemd kill this process soon after this time. Raises OSError."""
        left_s = at_s + _WATCHDOG_LATE_SHARE * self._bounds.lease_s - boottime_s()
        self._notify(f"WATCHDOG_USEC={max(1, int(left_s * 1e6))}")

    def _stop_watchdog(self) -> None:
        with suppress(OSError):  # systemd then restarts the supervisor
            self._notify("WATCHDOG_USEC=0")

    @property
    def _names(self) -> tuple[str, str, int]:
        return self._held.node, self._held.job.role, self._held.tenure.term

    def _environment(self) -> dict[str, str]:
        node, role, term = self._names
        seat = self._held.job.seat
        return {"POLITY_ROLE": role, "POLITY_NODE": node, "POLITY_TERM": str(term), "POLITY_SEAT": str(seat)}


def _environment_file(variables: dict[str, str]) -> bytes:
    """The content for EnvironmentFile=, see systemd.exec(5)."""
    escaped = partial(re.sub, r'["\\`$]', r"\\\g<0>")
    return "".join(f'{name}="{escaped(value)}"\n' for name, value in variables.items()).encode()
