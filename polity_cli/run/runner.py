"""Runs a command for as long as a quorum confirms that this node holds the role.

While the command runs, a thread asks a quorum every `check_s` seconds who holds the role. A positive answer
confirms the role as of the moment of the question. The command is ended in two cases:

- at once, if the role is vacant, held by another node, or held in another term;
- when no quorum has confirmed the role for `grace_s` seconds, because then this node cannot know.

It gets TERM first, and KILL `kill_grace_s` seconds later. So nothing of it runs later than
`grace_s + kill_grace_s` after the last confirmation, and the next holder waits that long (`handover.py`). The
watchdog keeps the deadline, because it can outlive this process (`watchdog.py`).
"""

import errno
import os
import select
import signal
from collections.abc import Callable
from contextlib import suppress
from signal import Signals
from typing import NamedTuple

from polity_cli.consensus.tenure import Tenure
from polity_cli.errors import PolityError
from polity_cli.run.command import KILL_TAKES_S
from polity_cli.run.confirmer import ANSWERED, Confirmer
from polity_cli.run.held_role import HeldRole
from polity_cli.run.orphans import Orphans
from polity_cli.run.watchdog import cannot_end
from polity_cli.run.watchdog_link import WatchdogLink
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s

_START_FAILURES = {errno.ENOENT: 127, errno.EAGAIN: 125, errno.ENOMEM: 125}
_LOOK_S = 0.5
"""After this time without an event, the runner checks the watchdog, and starts the confirmer."""
_POLL_S = 0.05
_WATCHDOG_LATE_S = 0.25
"""How late the command may end before the runner assumes that the watchdog does not work."""
_WATCHDOG_READS_S = 1.0
"""How long the watchdog may take to read `stop` on a busy machine. The kill grace begins after that."""
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
"""These are passed on to the command."""


class Ended(NamedTuple):
    """How a run ended. `code` is the command's exit code, or the one that env(1) would give in its place.

    `lost` says why the role was lost, and `unstarted` why the command was not started, each if that happened.
    If `may_run_on`, some processes of the command may still run.
    """

    code: int
    lost: str = ""
    unstarted: str = ""
    may_run_on: bool = False


class Runner:
    """Runs the command of a job once, in a process without other threads. `say` prints a message.

    Call `close` when the role was given back or is to be kept. If this process is killed before that, the
    watchdog gives the role back.
    """

    def __init__(self, held: HeldRole, say: Callable[[str], None], watchdog: WatchdogLink) -> None:
        self._held = held
        self._bounds = held.job.bounds
        self._say = say
        self._deadline_s = held.confirmed_s + self._bounds.grace_s
        self._watchdog = watchdog
        self._confirmer = Confirmer(held)
        self._wake = -1
        """A pipe with the numbers of signals, and with what the confirmer writes."""
        self._pid = 0
        self._ended: Ended | None = None
        self._lost = ""
        self._has_survivors = False
        self._is_doubtful = False
        """No quorum answered the last question."""

    def start(self, cancelled_by: Callable[[], int]) -> None:
        """Start the command. From now on signals are passed on to it.

        `cancelled_by` returns the number of a signal that came before, or 0. Then nothing is started.
        """
        try:
            self._wake, self._confirmer.wake = os.pipe()
            for fd in (self._wake, self._confirmer.wake):
                os.set_blocking(fd, False)
            _pass_signals_to(self._confirmer.wake)
            self._watchdog.prepare(self._held.job, self._held.node, self._held.lock)
        except OSError as error:  # too little memory, or too many processes or open files
            self._ended = self._unstarted(error.errno or 0)
            return
        # Ctrl-Z would stop only this process, while the command runs on. So would writing to the terminal
        # while the command has it and `stty tostop` is set.
        for number in (signal.SIGTSTP, signal.SIGTTOU):
            signal.signal(number, signal.SIG_IGN)
        self._watchdog.order(f"until {self._deadline_s}")
        if cancelling := cancelled_by():
            self._watchdog.order(f"signal {cancelling}")
        self._forward_signals()  # before `go`, so that a signal that asks for the end cancels the start
        self._watchdog.order(f"go {self._held.tenure.term}")

    def wait(self) -> Ended:
        """Wait until the command has ended, and end it if the role is lost."""
        if self._ended is None:
            orphans = Orphans(self._watchdog.pid)
            ready = select.poll()
            ready.register(self._watchdog.events, select.POLLIN)
            ready.register(self._wake, select.POLLIN)
            while self._ended is None:
                self._wait_for_events(ready, orphans)
        self._confirmer.stop()
        signal.set_wakeup_fd(-1)
        assert self._ended is not None
        return self._ended

    def _wait_for_events(self, ready: select.poll, orphans: Orphans) -> None:
        left_s = self._latest_end_s() - boottime_s()
        found = ready.poll(1000 * min(_LOOK_S, max(_POLL_S, left_s)))
        for fd, _ in found:
            if fd == self._wake:
                self._forward_signals()
            elif events := os.read(fd, 4096):
                for event in events.decode().splitlines():
                    self._take_event(*event.split())
            else:
                self._end_without_watchdog(orphans)
        while self._confirmer.answers:
            self._apply(*self._confirmer.answers.pop(0))
        if not found:
            self._check_watchdog(orphans)
            if not self._confirmer.is_alive():  # short commands need none
                with suppress(RuntimeError):  # this user may have no more threads now
                    self._confirmer.start()

    def close(self) -> None:
        """Let the watchdog exit."""
        self._watchdog.close()

    def _forward_signals(self) -> None:
        with suppress(BlockingIOError):
            for number in os.read(self._wake, 4096):
                if number != ANSWERED[0]:
                    self._watchdog.order(f"signal {number}")

    def _take_event(self, word: str, *rest: str) -> None:
        """Take an event of the watchdog."""
        match word:
            case "started":
                self._pid = int(rest[0])
            case "failed":
                self._ended = self._unstarted(int(rest[0]))
            case "cancelled":
                why = "interrupted; nothing was started"
                self._say(why)
                self._ended = Ended(128 + int(rest[0]), unstarted=why)
            case "late":
                self._lose("its last confirmation is too old", "The command was not started")
                self._ended = Ended(122, self._lost, unstarted=self._lost)
            case "refused":
                name = Signals(int(rest[0])).name
                self._say(
                    f"cannot pass {name} on, because the command runs as another user. To end it: "
                    f"`sudo kill -- -{self._pid}`"
                )
            case "stopping":
                self._lose(f"no quorum has confirmed it for {self._bounds.grace_s:g} s")
            case "left":
                self._say(
                    f"{self._held.job.argv[0]} has ended, and polity ends what it has left behind: "
                    f"{' '.join(rest)}. Run servers in the foreground, such as `nginx -g 'daemon off;'`"
                )
            case "survivors":
                self._has_survivors = True
                self._say(cannot_end(map(int, rest)))
            case "ended":
                code = os.waitstatus_to_exitcode(int(rest[0]))
                self._ended = Ended(
                    128 - code if code < 0 else code, self._lost, may_run_on=self._has_survivors
                )

    def _unstarted(self, number: int) -> Ended:
        """Report a command that could not be started for this errno; the exit code is that of env(1)."""
        why = f"{self._held.job.argv[0]} cannot be started: {os.strerror(number)}"
        self._say(why)
        return Ended(_START_FAILURES.get(number, 126), unstarted=why)

    def _apply(self, asked_s: float, answer: Tenure | PolityError) -> None:
        """Extend the deadline, or end the command, according to what a quorum answered."""
        held, role = self._held, self._held.job.role
        if self._lost or self._ended is not None:
            return  # a late answer does not change that
        if isinstance(answer, PolityError):
            left_s = self._deadline_s - boottime_s()
            if not self._is_doubtful:
                self._say(
                    f"no quorum confirms that {held.node} still holds {role}: {answer}. "
                    f"The command will be ended in {max(0.0, left_s):.0f} s unless one does"
                )
            self._is_doubtful = True
        elif held.is_held_in(answer):
            self._deadline_s = asked_s + self._bounds.grace_s
            self._watchdog.order(f"until {self._deadline_s}")
            if self._is_doubtful:
                self._say(f"a quorum confirms again that {held.node} holds {role}")
            self._is_doubtful = False
        else:
            self._watchdog.order("stop")  # before the message, because writing that may block
            self._deadline_s = min(self._deadline_s, boottime_s() + _WATCHDOG_READS_S)
            holder = f"{answer.holder} holds it" if answer.holder else "it is vacant"
            self._lose(f"{holder} (term {answer.term})")

    def _lose(self, why: str, consequence: str = "The command is being ended") -> None:
        self._confirmer.stop()  # another question would extend the lease for which the next holder waits
        if not self._lost:
            held, self._lost = self._held, why
            self._say(f"{held.node} has lost {held.job.role} (term {held.tenure.term}): {why}. {consequence}")

    def _latest_end_s(self) -> float:
        """When a working watchdog has killed the command at the latest."""
        return self._deadline_s + self._bounds.kill_grace_s + _WATCHDOG_LATE_S

    def _check_watchdog(self, orphans: Orphans) -> None:
        """Kill the watchdog and the command if the watchdog was stopped, and so did not end the command."""
        pid = self._watchdog.pid
        state = processes.state_of(pid)
        if state not in ("", "Z"):
            orphans.note_unrelated()
        # A working watchdog may still wait for killed processes to disappear.
        late_s = boottime_s() - self._latest_end_s()
        if late_s >= (0 if state == "T" else KILL_TAKES_S):
            command = list(processes.family(self._pid)) if self._pid else []
            processes.signal_all([pid, *command], signal.SIGKILL)
            self._lose(f"no quorum has confirmed it for {self._bounds.grace_s:g} s")
            self._end_without_watchdog(orphans)

    def _end_without_watchdog(self, orphans: Orphans) -> None:
        """The kernel killed the command with its watchdog, but nothing confirms that all of it has ended."""
        self._watchdog.wait()  # only then this process adopts the watchdog's children
        self._lose("the watchdog of its command was killed")
        left = orphans.kill()
        if left:
            self._say(cannot_end(left))
        # The watchdog may have been killed before it could report the start.
        has_run = self._pid != 0 or left is not None
        self._ended = Ended(128 + signal.SIGKILL, self._lost, may_run_on=has_run)


def _pass_signals_to(pipe: int) -> None:
    """Write the number of each signal to a pipe, in place of its earlier handler."""
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.set_wakeup_fd(pipe, warn_on_full_buffer=False)
    for number in _SIGNALS:
        # A signal that is ignored stays so, as nohup(1) needs it.
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, lambda *_: None)
