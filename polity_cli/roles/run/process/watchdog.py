"""Implements the watchdog of `polity run`, a process that starts the command and stops it at a deadline.

`polity run` (the runner) forks the watchdog (`watchdog_link.py`). They exchange lines through two pipes:

    runner                      watchdog
    until SECONDS    ────►                         sets the deadline, by CLOCK_BOOTTIME
    go TERM          ────►                         starts the command
                     ◄────      started PID        or `failed ERRNO`
                     ◄────      cancelled NUMBER   not started: a stop signal came first
                     ◄────      late               not started: the deadline has passed
    signal NUMBER    ────►                         sends the signal to the command's processes in its group
                     ◄────      refused NUMBER     not sent: all of them belong to other users
                     ◄────      interrupted        SIGINT came too late for the command to handle it
    stop             ────►                         stops the command: TERM to all of its processes, and KILL
                                                   to any that still run after the kill grace
    end              ────►                         like `stop`, but the role is still held
                     ◄────      ending             the command still ran, and so does not end by itself
                     ◄────      stopping           the deadline has passed: stops the command as for `stop`
                     ◄────      left PROCESSES     the command has ended by itself; stops its other processes
                     ◄────      cut PROCESSES      the same, with `linger_s`, for processes other than daemons
                     ◄────      stopped PROCESSES  it has stopped these despite `leaves_running`
                     ◄────      spared PROCESSES   these daemons keep running because of `leaves_daemons`
                     ◄────      stuck PID...       these could not be killed, so `awaits_survivors` applies
                     ◄────      survivors PID...   these processes could not be killed
                     ◄────      ended STATUS       all is over; the status is that of waitpid(2)
    done             ────►                         the watchdog may exit

Wherever the command would get TERM, it gets the run's stop signal. Background processes may keep running
for `linger_s` after the command exits, under the same deadline and the same orders. `leaves_daemons` and
`leaves_running` exempt some of them from the stop, but after `stop`, `end` or the deadline only with
`ignores_daemons`.

The watchdog enforces the deadline, so the command cannot overrun it even if the runner hangs, is frozen or
was killed. If the pipe closes without `done`, the runner is dead: the watchdog stops the command, and then
releases the role, unless some processes could not be killed or the run halts. If the runner dies before `go`,
the watchdog knows no term to release, and just exits. If the watchdog itself is killed, the kernel kills the
command's process group, or on a terminal its first process (`parent_death.py`, `run/releasing/survivors.py`).

Without a terminal, the command leads a new process group. With one, it stays in the caller's group, which the
watchdog leaves and never signals. There are then more lines (`terminal.py`):

    delivered NUMBER ────►                         the caller's whole group has received this signal
    broadcast NUMBER ────►                         the terminal has sent this signal to the runner only
                     ◄────      exited             the first process has exited, possibly because of a key
    synced           ────►                         all signals from before `exited` have been reported
"""

import os
import select
import signal
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from math import ceil, inf
from typing import NamedTuple, NoReturn

from polity_cli.roles.run.process.command import KILL_TAKES_S, RunningCommand, SharedGroupCommand, first_names
from polity_cli.roles.run.process.launch import GroupSharing, launch, restore_signals
from polity_cli.roles.run.process.suspension import Suspension
from polity_cli.roles.run.run_locks import RunLock, showing_command
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import EXIT_POLL_S
from polity_cli.system.signals import STOP_SIGNALS

POLL_S = 0.05
"""The polling interval for processes whose exit causes no event: a twentieth of the shortest lease."""
_CHECK_STOPPED_S = 0.5
"""The maximum sleep, because a stopped command or a resume from suspend does not wake the watchdog."""
_MAX_LISTED_PROCESSES = 5
"""The maximum number of processes to list in a message."""
_LEFTOVER_EXIT_WAIT_S = 0.3
"""How long processes that outlive the command, such as a `tee`, may take to end by themselves.

They get half of the kill grace at most, so that the stop signal reaches them before KILL.
"""
_QUIET_LINGER_S = 2.0
"""How long a user at a terminal may wait for background processes without an explanation."""
_RUNNER_REPLY_S = 1.0
"""How long the runner may take to reply on a busy machine."""


class WatchdogOrder(StrEnum):
    """The first word of a line from the runner."""

    UNTIL = "until"
    GO = "go"
    SIGNAL = "signal"
    DELIVERED = "delivered"
    BROADCAST = "broadcast"
    SYNCED = "synced"
    STOP = "stop"
    END = "end"
    DONE = "done"


_TERMINAL_ORDERS = (WatchdogOrder.DELIVERED, WatchdogOrder.BROADCAST)


class WatchdogEvent(StrEnum):
    """The first word of a line from the watchdog."""

    STARTED = "started"
    FAILED = "failed"
    CANCELLED = "cancelled"
    LATE = "late"
    REFUSED = "refused"
    INTERRUPTED = "interrupted"
    EXITED = "exited"
    ENDING = "ending"
    STOPPING = "stopping"
    LEFT = "left"
    CUT = "cut"
    STOPPED = "stopped"
    SPARED = "spared"
    STUCK = "stuck"
    SURVIVORS = "survivors"
    ENDED = "ended"


class Assignment(NamedTuple):
    """The command that a watchdog supervises, and how to release its role."""

    role: str
    argv: Sequence[str]
    environment: Mapping[str, str]
    """Variables for the command and for `release_command`, added to those of the runner."""
    kill_grace_s: float
    locks: Sequence[int]
    """The descriptors of the run's lock, starting with its file. The watchdog keeps them while it lives."""
    resign: Sequence[str]
    """The leading arguments of the command line that `release_command` returns."""
    stop_signal: int = signal.SIGTERM
    lock_name: str = ""
    linger_s: float = 0.0
    """How long background processes may keep running after the command exits, while the role is held."""
    leaves_daemons: bool = False
    """Whether daemons (`daemons.py`) are spared if the command exits by itself."""
    leaves_running: bool = False
    """Whether all background processes are spared then, and daemons even after an interruption."""
    is_on_terminal: bool = False
    invocation_id: str = ""
    is_job: bool = False
    """Whether `linger_s` also applies to daemons, and after a crash. Both may involve a job's mailer."""
    ignores_daemons: bool = False
    """Whether daemons no longer matter once the command has exited by itself, whatever happens then."""
    awaits_survivors: bool = False
    """Whether the command lasts while one of its processes cannot be killed, until `stop` or the deadline."""
    halts: bool = False
    """Whether the node keeps the role if the runner dies (`run/halts.py`)."""

    def release_command(self, term: str) -> list[str]:
        """Return the command line that releases the role if the runner has died."""
        return [*self.resign, "--term", term, "--", self.role]


def serve(assignment: Assignment, orders: int, events: int, mask: Collection[int] = ()) -> NoReturn:
    """Supervise the command of the runner, which is the parent of this process, and exit.

    `mask` are the signals that were blocked when polity was started.
    """
    ignored = {
        number for number in (*STOP_SIGNALS, signal.SIGCHLD) if signal.getsignal(number) is signal.SIG_IGN
    }
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, waitpid(2) would not return the exit status
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    # On a terminal, this process is in the caller's group until the command starts.
    signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals() if assignment.is_on_terminal else mask)
    os.environ.update(assignment.environment)
    processes.adopt_orphans()
    watchdog = _CommandWatchdog(assignment, orders, events, ignored, mask)
    watchdog.serve()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    if watchdog.is_runner_dead and watchdog.survivors:
        _warn(cannot_kill_message(watchdog.survivors))
    elif watchdog.is_runner_dead and watchdog.term:
        if note_runner_death(assignment):
            _release_role(assignment, watchdog.term, ignored)
        _warn(f"this node keeps {assignment.role}, because `polity run --keep-on-failure` was killed")
    os._exit(0)


def note_runner_death(assignment: Assignment) -> bool:
    """Record that the command has ended, and return whether to release its role.

    Later processes in its session are then not taken for the command, and a repetition need not wait.
    """
    if not (assignment.invocation_id or assignment.halts):
        return True
    run_file = RunLock("", assignment.locks[0])
    record = None
    with suppress(OSError):
        record = run_file.record()
        if record and not record.is_idle:  # an idle record may have a job's result
            run_file.note_idle()
    return not assignment.halts or (record is not None and not record.halts)


def _release_role(assignment: Assignment, term: str, ignored: Collection[int]) -> NoReturn:
    """Replace this process with the command that releases the role.

    It inherits the locks, so that no other run of the role starts on this node until it has finished.
    """
    for lock in assignment.locks:
        os.set_inheritable(lock, True)
    with suppress(OSError):  # stdout or stderr may be closed
        os.close(1)  # stdout belongs to the command
        os.dup2(2, 1)
    restore_signals(ignored)
    os.execv(assignment.resign[0], assignment.release_command(term))


class _ProcessSearch(NamedTuple):
    """The running processes of a command that is ending, and how long it took to find them."""

    to_stop: list[int]
    spared: set[int]
    took_s: float


class _CommandWatchdog:
    """Serves one runner and starts one command, which inherits neither `orders` nor `events`."""

    def __init__(
        self,
        assignment: Assignment,
        orders: int,
        events: int,
        ignored: Collection[int],
        mask: Collection[int] = (),
    ) -> None:
        self._assignment = assignment
        self._orders = orders
        self._events = events
        self._ignored = ignored
        self._mask = mask
        self._runner = os.getppid()
        self._buffer = b""
        self._deadline_s = 0.0
        self._suspension: Suspension | None = None
        self._must_stop = False
        self._must_stop_all = False
        """Whether polity itself stops the command, because of a lost role, a time limit or a failed check."""
        self._is_role_lost = False
        self._may_spare_daemons = assignment.leaves_running
        self._is_done = False
        self._is_exit_seen = False
        """Whether the first process had exited before any key that is reported from now on."""
        self._unspared: dict[int, str] = {}
        """With `leaves_running`: the names of background processes that were signalled, by their IDs."""
        self.term = ""
        """The term in which the runner holds the role; empty until `go`."""
        self.is_runner_dead = False
        """Whether the runner has died."""
        self.survivors: list[int] = []
        """Processes of the command that could not be killed."""

    def serve(self) -> None:
        """Start the command, let it run, stop its remaining processes, and wait until the runner is done."""
        if self._may_start():
            with showing_command(self._assignment.lock_name, int(self.term)):
                status = self._supervise()
            if status is not None:
                self._report(WatchdogEvent.ENDED, status)
        while not (self._is_done or self.is_runner_dead):
            self._follow_orders()

    def _stop_now(self) -> None:
        self._must_stop = True
        self._must_stop_all = True

    def _supervise(self) -> int | None:
        """Return the command's status once no process needs the role; None if it cannot be started."""
        command = self._start()
        if command is None:
            return None
        if isinstance(command, SharedGroupCommand):
            self._suspension = Suspension(self._runner, command, self._assignment.invocation_id)
        self._wait_while_running(command)
        if self._assignment.is_on_terminal and command.has_ended():
            self._collect_keys(command)
        ended_by_itself = command.has_ended() and not command.got_stop_signal
        if self._assignment.leaves_daemons and command.has_exited_by_itself():
            self._may_spare_daemons = True
            command.trusts_hidden_daemons = self._assignment.ignores_daemons
        if self._assignment.leaves_running and not self._must_stop and command.has_exited_by_itself():
            self._end_suspension()
            command.disown()
        elif ended_by_itself and self._may_linger(command):
            exited_s = boottime_s()
            was_cut_short = self._let_children_finish(command)
            self._end(command, exited_s=None if was_cut_short else exited_s)
        elif ended_by_itself:
            self._end(command, exited_s=boottime_s())
        else:
            self._end(command, reports_cut=bool(self._assignment.linger_s))
        self._report_unspared()
        return command.reap()

    def _may_linger(self, command: RunningCommand) -> bool:
        return self._assignment.linger_s > 0 and (self._assignment.is_job or not command.killed_by())

    def _spares_daemons(self) -> bool:
        return self._may_spare_daemons and (self._assignment.ignores_daemons or not self._must_stop_all)

    def _waits_for_daemons(self) -> bool:
        return self._assignment.is_job and not (self._assignment.ignores_daemons and self._spares_daemons())

    def _find_processes(self, command: RunningCommand) -> _ProcessSearch:
        started_s = boottime_s()
        command.reap_orphans()
        running = command.running()
        to_stop = command.unfinished(running) if running and self._spares_daemons() else running
        return _ProcessSearch(to_stop, set(running).difference(to_stop), boottime_s() - started_s)

    def _leave_daemons(self, command: RunningCommand, daemons: Collection[int]) -> None:
        """Let these processes outlive the watchdog. A daemon's proxy is still in the command's group."""
        if daemons:
            command.disown()
            if not (self._assignment.leaves_running or self._assignment.ignores_daemons):
                self._report(WatchdogEvent.SPARED, _names(sorted(daemons)))

    def _note_unspared(self, command: RunningCommand) -> None:
        """Remember the processes that `leaves_running` would have spared, before a signal ends them."""
        if self._assignment.leaves_running:
            self._unspared |= first_names(os.getpid(), excluded={command.pid})

    def _note_su_sessions(self, command: RunningCommand) -> None:
        """Keep `leaves_running` from sparing a step under su(1), which later looks like a daemon."""
        if self._assignment.leaves_running:
            command.note_su_sessions()

    def _report_unspared(self) -> None:
        """Report the processes that were stopped despite `leaves_running`. This must not delay their stop."""
        names = [name for pid, name in self._unspared.items() if not processes.is_running(pid)]
        if names and self.is_runner_dead:
            _warn(unspared_message(", ".join(names)))
        elif names:
            self._report(WatchdogEvent.STOPPED, ", ".join(names))

    def _end_suspension(self) -> None:
        if self._suspension is not None:
            self._suspension.end()

    def _collect_keys(self, command: RunningCommand) -> None:
        """Wait for the runner to report any key that has made the command exit."""
        self._report(WatchdogEvent.EXITED)
        until_s = min(boottime_s() + _RUNNER_REPLY_S, self._deadline_s)
        while not (self._is_exit_seen or self._must_stop) and (left_s := until_s - boottime_s()) > 0:
            self._follow_orders(command, left_s)

    def _may_start(self) -> bool:
        """Wait for `go`. Return False if a signal cancels the start, or `go` is late or never arrives."""
        cancelled_by = ""
        while not self.term:
            # Also read the orders that follow `go` in the pipe.
            for order, *rest in self._next_orders():
                if order == WatchdogOrder.GO:
                    self.term = rest[0]
                    os.environ["POLITY_TERM"] = self.term
                elif order in (WatchdogOrder.SIGNAL, *_TERMINAL_ORDERS) and int(rest[0]) in STOP_SIGNALS:
                    cancelled_by = rest[0]
            if self._is_done or self.is_runner_dead:
                return False
        if cancelled_by:
            self._report(WatchdogEvent.CANCELLED, cancelled_by)
            return False
        if boottime_s() >= self._deadline_s:
            self._report(WatchdogEvent.LATE)
            return False
        return True

    def _start(self) -> RunningCommand | None:
        sharing = GroupSharing(self._mask, self._deadline_s) if self._assignment.is_on_terminal else None
        try:
            command = launch(self._assignment.argv, self._ignored, self._assignment.stop_signal, sharing)
        except OSError as error:
            self._report(WatchdogEvent.FAILED, error.errno)
            return None
        self._report(WatchdogEvent.STARTED, command.pid)
        return command

    def _wait_while_running(self, command: RunningCommand) -> None:
        """Wait until the command exits or has to be stopped."""
        while not (command.has_ended() or self._must_stop or self._is_done):
            left_s = self._deadline_s - boottime_s()
            if left_s <= 0:
                self._report(WatchdogEvent.STOPPING)
                self._stop_now()
                return
            command.reap_orphans()
            if not self._assignment.is_on_terminal:
                command.resume_after_tstp()
            delay_s = POLL_S if command.exit_pidfd is None else _CHECK_STOPPED_S
            self._follow_orders(command, min(left_s, delay_s), command.exit_pidfd)

    def _let_children_finish(self, command: RunningCommand) -> bool:
        """Wait for the command's background processes. Return whether the wait was cut short."""
        assignment = self._assignment
        started_s = boottime_s()
        until_s = started_s + assignment.linger_s
        explain_at_s = started_s + _QUIET_LINGER_S if assignment.is_on_terminal and os.isatty(2) else inf
        command.reap_orphans()
        while running := command.running():
            unfinished = command.unfinished(running)
            if not (unfinished or self._waits_for_daemons()):
                break
            names = _names(unfinished or running)  # before a signal ends them
            now_s = boottime_s()
            if now_s >= self._deadline_s:
                self._report(WatchdogEvent.STOPPING)
                self._stop_now()
            elif now_s >= until_s:
                self._must_stop = True
            elif not self._must_stop:
                if now_s >= explain_at_s:
                    explain_at_s = inf
                    _warn(f"waiting up to {assignment.linger_s:.10g} s for background processes: {names}")
                delay_s = min(max(EXIT_POLL_S, now_s - started_s), _CHECK_STOPPED_S)
                self._follow_orders(command, min(delay_s, until_s - now_s, self._deadline_s - now_s))
            if self._must_stop or self._is_done or command.got_stop_signal:
                if unfinished or not self._spares_daemons():
                    self._report(WatchdogEvent.CUT if unfinished else WatchdogEvent.LEFT, names)
                return True
            command.reap_orphans()
        return False

    def _end(
        self, command: RunningCommand, *, exited_s: float | None = None, reports_cut: bool = False
    ) -> None:
        """Stop the command's processes, except spared daemons, because the role is about to be released.

        If the command has exited by itself at `exited_s`, they first get a moment to exit, and those that
        remain are reported. After a hang-up or a key, they get up to half of the kill grace, unless polity
        itself must stop them. `reports_cut` is for an interrupted command, which may still exit with 0.
        """
        self._end_suspension()
        # The kill grace starts now, or at the deadline if that has passed. So if the machine was suspended
        # until after the kill grace, the command gets KILL at once, with no TERM or CONT before it.
        started_s = boottime_s()
        kill_at_s = min(started_s, self._deadline_s) + self._assignment.kill_grace_s
        signal_at_s = 0.0
        if exited_s is not None:
            signal_at_s = exited_s + min(_LEFTOVER_EXIT_WAIT_S, self._assignment.kill_grace_s / 2)
        cleaned_up_at_s = started_s + self._assignment.kill_grace_s / 2
        was_signalled = False
        passed_over: set[int] = set()
        self._note_su_sessions(command)
        while not self._is_done:
            found = self._find_processes(command)
            running, spared, search_s = found
            now_s = boottime_s()
            if not running and (not spared or now_s >= signal_at_s):
                self._leave_daemons(command, spared)
                break
            may_cut = reports_cut and command.has_ended()
            if now_s >= kill_at_s:
                if may_cut and (unfinished := command.unfinished(running)):
                    self._report(WatchdogEvent.CUT, _names(unfinished))
                self._kill(command, found)
                break
            delay_s = min(_poll_interval_s(now_s - started_s, search_s), kill_at_s - now_s)
            if now_s < signal_at_s:
                delay_s = min(delay_s, signal_at_s - now_s)
            elif spared and not any(map(processes.is_running, running)):
                pass  # these have just exited, and may have been a daemon's workers
            elif not was_signalled and now_s < cleaned_up_at_s and self._lets_clean_up(command):
                delay_s = min(delay_s, cleaned_up_at_s - now_s, self._deadline_s - now_s)
            elif not was_signalled:
                self._note_unspared(command)
                if exited_s is not None and not self._assignment.leaves_running:
                    self._report(WatchdogEvent.LEFT, _names(running))
                self._send_stop_signal(command, found, command.unfinished(running) if may_cut else [])
                was_signalled = True
                passed_over = spared
            else:  # a step in another session looks like a daemon until the session's leader has exited
                processes.signal_all(passed_over.intersection(running), self._assignment.stop_signal)
                passed_over.difference_update(running)
            self._wait_for_end(command, delay_s)

    def _send_stop_signal(
        self, command: RunningCommand, found: _ProcessSearch, unfinished: list[int]
    ) -> None:
        """Send the stop signal, and report if any `unfinished` process has not had it from the user."""
        names = _names(unfinished)  # before the signal ends them
        signalled = command.send_stop_signal(self._assignment.kill_grace_s, found.to_stop, found.spared)
        if signalled.intersection(unfinished):
            self._report(WatchdogEvent.CUT, names)

    def _lets_clean_up(self, command: RunningCommand) -> bool:
        """Return whether the stop signal can wait, because it would repeat the user's request to stop.

        That holds even if the runner is dead: Python's `subprocess.run` kills its child just after Ctrl-C.
        """
        if self._must_stop_all or boottime_s() >= self._deadline_s:
            return False
        return command.may_be_cleaning_up(self._assignment.kill_grace_s)

    def _kill(self, command: RunningCommand, found: _ProcessSearch) -> None:
        """Send SIGKILL until only spared processes are left, and report any others that survive."""
        self._note_unspared(command)
        give_up_at_s = boottime_s() + KILL_TAKES_S
        is_stuck = False
        while found.to_stop:
            if found.spared:
                processes.signal_all(found.to_stop, signal.SIGKILL)
            else:
                command.kill()
            self._wait_for_end(command, max(_CHECK_STOPPED_S if is_stuck else EXIT_POLL_S, found.took_s))
            if self._is_done:
                return
            found = self._find_processes(command)
            if not found.to_stop or boottime_s() < give_up_at_s:
                continue
            awaited = self._awaited_survivors(command, found.to_stop)
            if not awaited:
                self.survivors = found.to_stop
                self._report(WatchdogEvent.SURVIVORS, *found.to_stop)
                break
            if not is_stuck:
                self._report(WatchdogEvent.STUCK, *awaited[:_MAX_LISTED_PROCESSES])
            is_stuck = True
        self._leave_daemons(command, found.spared)

    def _awaited_survivors(self, command: RunningCommand, survivors: Collection[int]) -> list[int]:
        """Return the survivors for which the run keeps its role. A possible daemon might never exit."""
        if not self._assignment.awaits_survivors or self._is_role_lost or self.is_runner_dead:
            return []
        if boottime_s() >= self._deadline_s:
            self._report(WatchdogEvent.STOPPING)
            return []
        return command.in_own_sessions(survivors)

    def _wait_for_end(self, command: RunningCommand, limit_s: float) -> None:
        """Process orders for up to `limit_s`, returning early if the command's first process exits."""
        exit_pidfd = None if command.has_ended() else command.exit_pidfd
        self._follow_orders(command, limit_s, exit_pidfd)

    def _follow_orders(
        self,
        command: RunningCommand | None = None,
        limit_s: float | None = None,
        exit_pidfd: int | None = None,
    ) -> None:
        """Carry out the next orders. Waits for `limit_s` at most, or until `exit_pidfd` is readable."""
        if self._suspension is not None and limit_s is not None:
            until_s = boottime_s() + limit_s
            self._suspension.step()
            now_s = boottime_s()
            # Even with the shortest lease, a stopped runner must be continued in time to renew it.
            next_step_s = max(POLL_S, (self._deadline_s - now_s) / 4)
            limit_s = min(max(0.0, until_s - now_s), next_step_s)
        for order, *rest in list(self._next_orders(limit_s, exit_pidfd)):
            if order == WatchdogOrder.STOP:
                self._is_role_lost = True
                self._stop_now()
            elif order == WatchdogOrder.END and command is not None:
                self._stop_now()
                if not command.has_ended():
                    self._report(WatchdogEvent.ENDING)
            elif order == WatchdogOrder.SIGNAL and command is not None:
                self._forward(command, int(rest[0]))
            elif order == WatchdogOrder.SYNCED:
                self._is_exit_seen = True
            elif order in _TERMINAL_ORDERS and isinstance(command, SharedGroupCommand):
                self._note_su_sessions(command)
                command.on_terminal_signal(int(rest[0]), is_delivered=order == WatchdogOrder.DELIVERED)
                if int(rest[0]) == signal.SIGINT and self._is_exit_seen:
                    self._report(WatchdogEvent.INTERRUPTED)

    def _forward(self, command: RunningCommand, number: int) -> None:
        if number == signal.SIGINT and command.has_ended():
            self._report(WatchdogEvent.INTERRUPTED)
        if number in STOP_SIGNALS:
            self._note_su_sessions(command)
            self._note_unspared(command)
        if not command.signal(number):
            self._report(WatchdogEvent.REFUSED, number)

    def _next_orders(
        self, limit_s: float | None = None, exit_pidfd: int | None = None
    ) -> Iterator[list[str]]:
        """Wait for orders, and yield each as a list of words.

        This method also handles `until`, `done` and the death of the runner.
        """
        wake = [] if self.is_runner_dead else [self._orders]
        if exit_pidfd is not None:
            wake.append(exit_pidfd)
        if self._orders not in _wait_for(wake, limit_s):
            return
        data = os.read(self._orders, 4096)
        if not data:
            self.is_runner_dead = True
            self._must_stop = True
        *lines, self._buffer = (self._buffer + data).split(b"\n")
        for line in lines:
            order = line.decode().split()
            if order[0] == WatchdogOrder.UNTIL:
                self._deadline_s = float(order[1])
            elif order[0] == WatchdogOrder.DONE:
                self._is_done = True
            yield order

    def _report(self, event: WatchdogEvent, *details: object) -> None:
        line = " ".join(map(str, (event, *details)))
        with suppress(BrokenPipeError):
            os.write(self._events, line.encode() + b"\n")


def _names(pids: Sequence[int]) -> str:
    return processes.describe(pids[:_MAX_LISTED_PROCESSES])


def _poll_interval_s(waited_s: float, search_s: float) -> float:
    """Return the time until the next search for the processes of a command that is ending."""
    # Most processes end at once, and the next holder is waiting, so the first pauses are short.
    delay_s = min(POLL_S, max(EXIT_POLL_S, waited_s))
    # If the command has thousands of processes, the search for them is slow, so search less often.
    return max(delay_s, 10 * search_s)


def cannot_kill_message(pids: Iterable[int]) -> str:
    """Return the message about processes of the command that could not be killed."""
    return (
        f"cannot kill {processes.describe(pids)}. If another node acquires the role before they exit, "
        "the command ends up running on two nodes at once"
    )


def unspared_message(names: str) -> str:
    """Return the message about processes that polity has stopped although the run has --leave-running."""
    return (
        f"stopped processes that the command had started: {names}. --leave-running spares only daemons if "
        "the command is interrupted, and nothing if polity has to stop it. If one of them is a server, start "
        "it again"
    )


def _wait_for(fds: Iterable[int], limit_s: float | None) -> list[int]:
    """Wait until any of the descriptors is readable. Unlike select(2), this works for those above 1,023."""
    poll = select.poll()
    for fd in fds:
        poll.register(fd, select.POLLIN)
    return [fd for fd, _ in poll.poll(None if limit_s is None else ceil(limit_s * 1000))]


def _warn(text: str) -> None:
    """Write a line to stderr, unless that would block."""
    poll = select.poll()
    poll.register(2, select.POLLOUT)
    with suppress(OSError):
        if (2, select.POLLOUT) in poll.poll(0):
            os.write(2, f"polity: {text}\n".encode())
