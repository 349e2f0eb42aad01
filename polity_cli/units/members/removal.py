"""Stops the members of a tie in reverse order, and keeps trying until each of them was seen to be gone.

One thread looks and decides. Each command that may take long has a thread of its own.
"""

import os
import signal
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import NamedTuple, assert_never

from polity_cli.errors import Unfit
from polity_cli.system import processes, systemd
from polity_cli.system.clock import backoff_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop, Wakeup
from polity_cli.system.systemd import State, is_down
from polity_cli.system.threads import run_in_thread
from polity_cli.units.definition import UnitKind, is_mount, kind_of
from polity_cli.units.members import stop_commands
from polity_cli.units.members.containers import Container
from polity_cli.units.members.members import UNCHECKED, Members
from polity_cli.units.members.observer import pause_since
from polity_cli.units.members.states import was_main_killed

BLOCKED_S = 5.0
"""A stop that takes longer is reported, unless systemd is still at it."""
_FIRST_RETRY_S = 0.1
"""Killed processes need a moment to let go of a mount."""
_LONGEST_RETRY_S = 5.0
"""A blocked role goes on soon after a repair."""
_BUSY_LOOK_S = 0.2
"""The longest pause while a stop is under way, which each planned move and each race with a reset pays."""
_STUCK_S = 2 * _LONGEST_RETRY_S
"""Within this time without any change, each remedy has had its turn, also KILL."""
_TERM_S = 0.5
"""From TERM to KILL, for processes that keep a mount busy. A shell ignores TERM, and a move waits for it."""


class _Attempt(NamedTuple):
    task: Future[object]
    number: int
    retry_at_s: float


class Removal:
    """One stop of all members, which begins at once. The permit must be gone, or a member could start again.

    `left` says what is still here, and the future `gone` becomes True when nothing is.
    `wait_for_starts` returns once no other thread can ask for a start. For `is_sick`, see `debt_of`.
    """

    def __init__(
        self, members: Members, wait_for_starts: Callable[[], object] = lambda: None, *, is_sick: bool = False
    ) -> None:
        self._is_sick = is_sick
        self.left = f"{UNCHECKED} anything yet"
        self._members = members
        self._role = members.definition.role
        self._is_hurried = False
        self._is_killed = False
        self._is_forgiven = False
        self.is_stopping = True
        """Whether a stop is under way, so that waiting may help."""
        self._changed_s = monotonic()
        self._debts: dict[str, stop_commands.Debt] = {}
        """These stay if somebody runs `systemctl reset-failed`."""
        self._attempts: dict[tuple[str, str], _Attempt] = {}
        """The latest, by unit and action."""
        self._termed_s: dict[str, float] = {}
        self._killed: set[str] = set()
        """The services that got KILL from polity."""
        self._within_time: set[str] = set()
        """The units that were seen before any time-out, so that a later one belongs to this stop."""
        self._has_systemd_killed = False
        self._closed = Stop()
        self._wakeup = Wakeup()
        self.gone = run_in_thread("polity stop", partial(self._run, wait_for_starts))

    @property
    def is_stuck(self) -> bool:
        """Whether all that was tried has failed, so that waiting does not help."""
        return not self.is_stopping and monotonic() > self._changed_s + _STUCK_S

    @property
    def has_killed(self) -> bool:
        """Whether the work got KILL during this stop, from polity or after systemd's TimeoutStopSec=."""
        return bool(self._killed) or self._has_systemd_killed

    def hurry(self) -> None:
        """Wait no longer for units that depend on a member, and stop all services at once."""
        if not self._is_hurried:
            logger.debug("%s: stops all at once, because time is short and %s", self._role, self.left)
            self._is_hurried = True
            self._wakeup.wake()

    def kill(self) -> None:
        """Kill the work and drop its addresses now. This needs no answer of systemd."""
        if not self._is_killed:
            self._is_hurried = True
            self._is_killed = True
            self._members.address_keeper.drop()
            self._killed.update(self._members.kill())
            self._wakeup.wake()
            if self._killed:
                logger.warning("%s did not stop in time, and was killed", self._members.definition.text)

    def forgive(self) -> None:
        """Take a person's word in place of the stop commands. All that can be seen is still checked."""
        self._is_forgiven = True
        self._wakeup.wake()

    def close(self) -> None:
        self._closed.set()

    def _run(self, wait_for_starts: Callable[[], object]) -> bool:
        wait_for_starts()
        while not self._closed.is_set():
            with suppress(FileNotFoundError):
                os.unlink(self._members.tie.unblock_file)
                self._is_forgiven = True
            try:
                left = self._sweep(self._members.look())
            except (Unfit, OSError) as error:
                left = f"{UNCHECKED} the units: {error}"
                self.is_stopping = False
            if not left:
                return True
            if left != self.left:
                logger.debug("%s: the stop goes on, because %s", self._role, left)
                self._changed_s = monotonic()
                self.left = left
            pause_s = pause_since(self._changed_s)
            self._wakeup.sleep(pause_s if self.is_stuck else min(pause_s, _BUSY_LOOK_S))
        return False

    def _sweep(self, states: dict[str, State]) -> str:
        """Take the next step for each member whose turn it is. Returns what is left."""
        members = self._members
        self._note_timeouts(states)
        if self._is_killed:
            self._killed.update(members.kill())
        left = self._remove_units(states)
        self.is_stopping = self._is_under_way(states)
        if left:
            return left[0]
        members.address_keeper.remove()
        return members.address_keeper.presence()

    def _remove_units(self, states: dict[str, State]) -> list[str]:
        """Go through the stages from the last, as far as their order allows. Returns what is left."""
        left: list[str] = []
        for stage in reversed(self._members.stages):
            unit = stage[0]
            if left and not self._may_stop_early(unit):
                break
            if self._is_killed and unit in self._members.definition.before_mounts:
                self._killed.update(self._members.kill(stage))
            answers = [self._remove(name, states[name]) for name in reversed(stage) if name in states]
            left += [answer for answer in answers if answer]
            if is_mount(unit) and any(answers):
                break
        return left

    def _may_stop_early(self, unit: str) -> bool:
        """Return whether a named unit may stop although something of a later one is left."""
        if unit in self._members.definition.before_mounts:
            return False
        return self._is_killed if is_mount(unit) else self._is_hurried

    def _is_under_way(self, states: dict[str, State]) -> bool:
        """Return whether systemd, or the first attempt of a step, is still at work."""
        if any(attempt.number == 1 and not attempt.task.done() for attempt in self._attempts.values()):
            return True
        return any(_is_stopping(name, state) for name, state in states.items())

    def _remove(self, name: str, state: State) -> str:
        """Take the next step towards the end of a unit. Returns what is left of it."""
        match kind_of(name):
            case UnitKind.MOUNT:
                return self._remove_mount(name, state)
            case UnitKind.SERVICE:
                return self._remove_service(name, state)
            case unknown:
                assert_never(unknown)

    def _remove_mount(self, name: str, state: State) -> str:
        left = self._members.presence(name, state)  # first, because it notes what is mounted
        self._ask_systemd(name, state)
        if left and name in self._members.definition.mounts:
            self._evict(name, state)
        elif left and is_down(state):  # a follower, whose users are not signalled
            self._try(name, "unmount", partial(self._members.mount(name).evict, signal_number=None))
        return left

    def _remove_service(self, name: str, state: State) -> str:
        """Take the next step for a service, a socket, or a follower of another type."""
        self._ask_systemd(name, state)
        left = self._members.presence(name, state)
        if not left:
            return self._settle_debt(name, state) if name.endswith(".service") else ""
        if container := Container.of(state):
            self._end_container(name, state, container)
        if is_down(state):
            self._end_remains(name)
        return left

    def _end_container(self, name: str, state: State, container: Container) -> None:
        if self._is_killed:
            self._killed.add(name)
            self._try(name, "engine kill", partial(container.end, kills=True))
        elif is_down(state):
            self._try(name, "engine stop", partial(container.end, kills=False))

    def _end_remains(self, name: str) -> None:
        """Send TERM, and later KILL, to the processes that KillMode= has spared."""
        remains = self._members.processes_of(name)
        if name not in self._termed_s:
            self._termed_s[name] = monotonic()
            processes.signal_all(remains, signal.SIGTERM)
        elif remains and monotonic() > self._termed_s[name] + _LONGEST_RETRY_S:
            self._killed.add(name)
            processes.signal_all(remains, signal.SIGKILL)

    def _note_timeouts(self, states: dict[str, State]) -> None:
        for name, state in states.items():
            if state["Result"] != "timeout":
                self._within_time.add(name)
            elif name in self._within_time and _was_killed_after_timeout(state):
                self._has_systemd_killed = True

    def _ask_systemd(self, name: str, state: State) -> None:
        """Queue a stop. This is repeated, because a start cancels a stop that still waits for other units."""
        # A second stop would cancel a restart, whose caller then fails. Without a permit that starts nothing.
        if is_down(state) or state["ActiveState"] == "deactivating":
            return
        stop = partial(systemd.systemctl, "stop", "--no-block")
        task = self._try(name, "stop", partial(stop, "--", name))
        if task.done() and (self._is_hurried or name in self._members.definition.before_mounts):
            self._try(name, "stop now", partial(stop, "--job-mode=ignore-dependencies", "--", name))

    def _evict(self, name: str, state: State) -> None:
        """Free a mount by force. systemd tries first, because it stops the users in their own way."""
        stop = self._attempts.get((name, "stop"))
        was_repeated = stop is not None and stop.number > 1
        has_failed = is_down(state) or (was_repeated and state["Result"] != "success")
        if has_failed or self._is_hurried:
            number = self._signal_for_users(name)
            self._try(name, f"evict {number}", partial(self._members.mount(name).evict, number))

    def _signal_for_users(self, mount: str) -> signal.Signals:
        """Return TERM at first, and KILL once the users of a mount have had their time."""
        if self._is_killed:
            return signal.SIGKILL
        termed_s = self._termed_s.setdefault(mount, monotonic())
        return signal.SIGKILL if monotonic() > termed_s + _TERM_S else signal.SIGTERM

    def _settle_debt(self, name: str, state: State) -> str:
        """Repeat the stop commands that have not succeeded. Returns what is still owed."""
        debt = stop_commands.debt_of(state, is_sick=self._is_sick, was_killed=name in self._killed)
        debt = debt or self._debts.get(name)
        if debt is None:
            return ""
        if name not in self._debts:
            logger.debug("%s: owes %s=, because its result is %s", name, debt.keys[0], state["Result"])
        self._debts[name] = debt
        attempt = self._attempts.get((name, "undo"))
        if not self._is_forgiven:
            owed = f"{debt.keys[0]}= of {name} has not succeeded"
            if attempt is not None and not attempt.task.done():
                return owed
            if attempt is None or (debt.must_succeed and attempt.task.exception()):
                self._try(name, "undo", partial(stop_commands.run, state, debt))
                return owed
        if state["Result"] != "success":  # or the next supervisor would find the same debt
            systemd.systemctl("reset-failed", "--", name)
        return ""

    def _try(self, name: str, action: str, work: Callable[[], object]) -> Future[object]:
        """Start `work`, unless its last attempt still runs or was too recent. Returns the latest attempt."""
        last = self._attempts.get((name, action))
        if last is not None and not (last.task.done() and monotonic() >= last.retry_at_s):
            return last.task
        number = 1 if last is None else last.number + 1
        logger.debug("%s: attempt %d of the step %r", name, number, action)
        task = run_in_thread(f"polity {action}", work)
        task.add_done_callback(self._wakeup.wake)
        retry_at_s = monotonic() + backoff_s(number, _FIRST_RETRY_S, _LONGEST_RETRY_S)
        self._attempts[name, action] = _Attempt(task, number, retry_at_s)
        return task


def _was_killed_after_timeout(state: State) -> bool:
    """Return whether a time-out has led to KILL. After that of a stop command, TERM may have sufficed."""
    if not state["Id"].endswith(".service"):
        return False
    if was_main_killed(state) or state["SubState"].endswith("sigkill"):
        return True
    commands = systemd.commands_in(f"{state['ExecStop']} {state['ExecStopPost']}")
    return is_down(state) and all(command.has_succeeded for command in commands)


def _is_stopping(name: str, state: State) -> bool:
    """Return whether systemd works on a stop. At a shutdown, a mount's job only waits for the supervisor."""
    is_queued = bool(state["Job"]) and not (is_down(state) or is_mount(name))
    return is_queued or state["ActiveState"] == "deactivating"
