"""Runs a command for as long as a quorum confirms that this node holds the role.

The runner drives a `Holder`, and passes its orders on to the watchdog. The command gets its stop signal
first, and KILL `kill_grace_s` seconds later. The watchdog also knows the deadline, because it can outlive
this process (`process/`).
"""

import errno
import os
import select
import signal
from collections.abc import Callable
from contextlib import closing, suppress
from math import inf
from typing import override

from polity_cli.core.consensus.endings import WATCHDOG_KILLED
from polity_cli.core.wire.report import Phase
from polity_cli.roles.run.holder import TOO_OLD, HolderOrder
from polity_cli.roles.run.holding.renewals import Renewals, log_notices
from polity_cli.roles.run.process.checker import Checker
from polity_cli.roles.run.process.command import EXIT_AFTER_SIGNAL_S, KILL_TAKES_S, exit_code_of
from polity_cli.roles.run.process.orphans import Orphans
from polity_cli.roles.run.process.terminal import FORWARDED_SIGNALS, SharedTerminal
from polity_cli.roles.run.process.watchdog import (
    POLL_S,
    WatchdogEvent,
    WatchdogOrder,
    cannot_kill_message,
    unspared_message,
)
from polity_cli.roles.run.process.watchdog_link import WatchdogLink, environment_of
from polity_cli.roles.run.reasons import TIMED_OUT_CODE
from polity_cli.roles.run.run_locks import RunLock
from polity_cli.roles.run.shutdown import with_stop_cause
from polity_cli.roles.run.spec import RunSpec, run_title
from polity_cli.roles.run.stages import Confirmed
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger
from polity_cli.system.process_exit import process_exit
from polity_cli.system.signals import STOP_SIGNALS, SUSPEND_SIGNALS, handle_stop_signals
from polity_cli.system.timers import Alarm

UNFINISHED = 121
"""The exit code in place of 0, if polity had to stop background processes other than daemons."""
ROLE_LOST = 122
"""The exit code of a run that has lost its role."""
UNHEALTHY = 123
"""The exit code of a run whose command has failed its health checks."""
_EXIT_CODE_BY_ERRNO = {errno.ENOENT: 127, errno.EAGAIN: 125, errno.ENOMEM: 125}
_INSPECT_EVERY_S = 0.5
"""How often to reap unrelated orphans, and to retry starting the confirmer."""
_WAKE_BYTE = b"\0"
"""The wake-up byte for other threads. Signal numbers use the same pipe, but no signal has the number 0."""
_WATCHDOG_LATE_S = 0.25
"""How late the watchdog may be in stopping the command before the runner kills the command itself."""
_WATCHDOG_LATE_SHARE = 0.05
"""The same limit as a fraction of the lease. With clock drift, the shortest leases have only 10% to spare."""
_WATCHDOG_READS_S = 1.0
"""How long the watchdog may take to read `stop` on a busy machine. The kill grace starts after that."""
_LEAVE_RUNNING_ADVICE = (
    ". For a server that should keep running without the lock, use --leave-running instead of --linger"
)


class SupervisedCommand(RunWork):
    """The `RunWork` of `polity run`: the run's command under a watchdog.

    `cancelled_by` returns the number of a signal that has asked the run to stop, or 0. If this process is
    killed before `close`, the watchdog releases the role.
    """

    def __init__(self, cancelled_by: Callable[[], int]) -> None:
        self._cancelled_by = cancelled_by
        self._watchdog = WatchdogLink()
        self._runner: Runner | None = None

    @override
    def prepare(self, spec: RunSpec, node: str, lock: RunLock) -> None:
        with suppress(OSError):  # the runner tries again, and reports the error
            self._watchdog.prepare(spec, node, lock)

    @override
    def dismiss(self) -> None:
        self._watchdog.dismiss()

    @override
    def run(self, held: Confirmed) -> Ended:
        runner = Runner(held, self._watchdog)
        runner.start(self._cancelled_by)
        self._runner = runner
        return runner.wait()

    def fail(self, why: str) -> None:
        """Stop the command as unhealthy, if it has started. Any thread may call this."""
        if self._runner is not None:
            self._runner.fail(why)

    @override
    def close(self) -> None:
        self._watchdog.close()


class Runner:
    """Has the watchdog start the command, and relays signals and confirmations to the watchdog."""

    def __init__(self, held: Confirmed, watchdog: WatchdogLink) -> None:
        self._held = held
        self._command = held.spec.command
        self._bounds = held.spec.bounds
        self._watchdog = watchdog
        self._holder = held.new_holder(self._bounds.kill_grace_s + _WATCHDOG_READS_S)
        self._renewals = Renewals(held, self._holder, self._wake_up)
        self._orders: dict[str, str] = {}
        """The latest order of each kind that was sent to the watchdog, keyed by its first word."""
        self._wake_read_fd = -1
        """A pipe that receives the number of each signal, and a byte for each answer of the confirmer."""
        self._wake_write_fd = -1
        """The write end of the `_wake_read_fd` pipe."""
        self._previous_wakeup_fd = -1
        self._ignored_signals: list[int] = []
        """The signals that this runner has begun to ignore."""
        self._terminal: SharedTerminal | None = None
        self._pid = 0
        """The command's first process, or 0 before its start."""
        self._ended: Ended | None = None
        self._has_survivors = False
        self._stuck_until_s = -inf
        """The latest time at which the watchdog was waiting, by right, for a process that it cannot kill."""
        self._has_detached = False
        self._has_stopped_children = False
        self._has_cut_unfinished = False
        self._failure = ""
        """Why another thread wants the command stopped."""
        self._poller = select.poll()
        self._checker: Checker | None = None
        self._is_ending = False
        """Whether the watchdog has replied to `end`, meaning that the command was still running."""
        self._stopped_by = 0
        """The first signal that has asked the run to stop, or 0."""
        self._unclear_signal = 0
        """The latest HUP, QUIT or Ctrl-C, which may or may not be a request to stop."""
        self._unclear_signal_s = -inf

    def start(self, cancelled_by: Callable[[], int]) -> None:
        """Start the command. From now on signals are passed on to it.

        If `cancelled_by` returns the number of an earlier signal, nothing is started.
        """
        try:
            self._wake_read_fd, self._wake_write_fd = os.pipe()
            for fd in (self._wake_read_fd, self._wake_write_fd):
                os.set_blocking(fd, False)
            self._previous_wakeup_fd = _pass_signals_to(self._wake_write_fd, self._on_signal)
            signal.signal(signal.SIGCONT, lambda *_: self._holder.on_resume(boottime_s()))
            self._watchdog.prepare(self._held.spec, self._held.node, self._held.lock)
            self._orphans = Orphans(self._watchdog.pid)
            self._alarm = Alarm()
            self._start_checks()
            if self._held.lock.is_on_terminal:  # after the forks, which would inherit the blocked signals
                self._terminal = SharedTerminal()
                self._poller.register(self._terminal.signals.fd, select.POLLIN)
        except OSError as error:  # too little memory, or too many processes or open files
            self._ended = self._report_start_failure(error.errno or 0)
            return
        # A suspended runner could not renew the lease. On a terminal, the shell sees the proxy stop instead.
        for number in SUSPEND_SIGNALS if self._terminal else (signal.SIGTSTP, signal.SIGTTOU):
            if signal.signal(number, signal.SIG_IGN) is signal.SIG_DFL:
                self._ignored_signals.append(number)
        self._order(f"{WatchdogOrder.UNTIL} {self._holder.deadline_s}")
        if cancelling := cancelled_by():
            self._watchdog.order(f"{WatchdogOrder.SIGNAL} {cancelling}")
        self._forward_signals()  # before `go`, so that a stop signal cancels the start
        self._watchdog.order(f"{WatchdogOrder.GO} {self._held.tenure.term}")

    def wait(self) -> Ended:
        """Wait until the command has ended, and stop it if the role is lost."""
        if self._ended is None:
            for source in (self._watchdog.events, self._wake_read_fd, self._alarm.fileno()):
                self._poller.register(source, select.POLLIN)
            with closing(self._alarm):
                while self._ended is None:
                    self._wait_for_events(self._orphans)
        self._stop_checks()
        self._renewals.confirmer.stop()
        if self._terminal is not None:
            self._terminal.close()
        signal.set_wakeup_fd(self._previous_wakeup_fd, warn_on_full_buffer=False)
        if self._held.spec.has_retries:  # the command of the next attempt would ignore them too
            for number in self._ignored_signals:
                signal.signal(number, signal.SIG_DFL)
        assert self._ended is not None
        return with_stop_cause(self._ended)

    def fail(self, why: str) -> None:
        """Stop the command as unhealthy. Any thread may call this."""
        self._failure = why
        self._wake_up()

    def _wait_for_events(self, orphans: Orphans) -> None:
        """Sleep until something happens, and act on it."""
        sleep_s = self._sleep_s(orphans, has_confirmer=self._start_confirmer())
        self._alarm.set(boottime_s() + sleep_s)
        ready = dict(self._poller.poll())
        self._forward_signals()  # first, because the same signal may have ended the command or a check
        if self._stuck_until_s > -inf and not self._holder.lost:
            self._stuck_until_s = boottime_s()
        if self._watchdog.events in ready:
            self._read_events(orphans)
        if self._checker is not None and self._checker.results in ready:
            self._holder.on_checks(self._checker.read(), boottime_s())
        if self._failure:
            self._holder.fail(self._failure, boottime_s())
        if self._ended is None and self._obey() is HolderOrder.KILL:
            self._check_watchdog(orphans)
        elif orphans.may_be_unrelated and processes.state_of(self._watchdog.pid) not in ("", "Z"):
            orphans.note_unrelated()

    def _sleep_s(self, orphans: Orphans, *, has_confirmer: bool) -> float:
        """Return how long the runner can sleep if no event occurs."""
        wake_s = self._kill_deadline_s() if self._holder.is_stopping else self._holder.wake_s
        left_s = wake_s - boottime_s()
        if left_s <= 0:
            return POLL_S
        if not has_confirmer or orphans.may_be_unrelated:
            return min(left_s, _INSPECT_EVERY_S)
        return left_s

    def _read_events(self, orphans: Orphans) -> None:
        events = os.read(self._watchdog.events, 4096)
        if not events:
            self._end_without_watchdog(orphans)
        for event in events.decode().splitlines():
            self._handle_event(*event.split())

    def _obey(self) -> HolderOrder:
        """Pass the holder's order on to the watchdog."""
        holder = self._holder
        order = self._renewals.step()
        is_new_loss = False
        if holder.lost:
            is_new_loss = self._order(WatchdogOrder.STOP)
        else:
            self._order(f"{WatchdogOrder.UNTIL} {holder.deadline_s}")
            if order is not HolderOrder.GO_ON and self._pid:
                self._order(WatchdogOrder.END)
        if order is not HolderOrder.GO_ON:
            self._stop_checks()
        if holder.is_stopping or self._stopped_by:
            self._held.on_phase(Phase.STOPPING)
        elif holder.has_come_up:
            self._held.on_phase(Phase.UP)
        log_notices(holder)
        if is_new_loss:
            self._report_loss()
        return order

    def _order(self, line: str) -> bool:
        """Send an order to the watchdog. Returns False if the watchdog has that order already."""
        order_kind = line.partition(" ")[0]
        if self._orders.get(order_kind) == line:
            return False
        self._watchdog.order(line)
        self._orders[order_kind] = line
        return True

    def _start_checks(self) -> None:
        held = self._held
        spec = held.spec
        if spec.health is not None:
            environment = environment_of(spec, held.node) | {"POLITY_TERM": str(held.tenure.term)}
            self._checker = Checker(spec.health, environment)
            self._poller.register(self._checker.results, select.POLLIN)

    def _stop_checks(self) -> None:
        checker = self._checker
        if checker is not None:
            self._checker = None
            self._poller.unregister(checker.results)
            checker.close()

    def _report_ending(self) -> None:
        spec = self._held.spec
        if self._holder.unhealthy:
            why = f"is unhealthy on {self._held.node}: {self._holder.unhealthy}"
        else:
            why = f"has reached its --max-runtime of {spec.max_runtime_s:.10g} s"
        logger.error("%s %s. The command is being stopped", spec.role, why)

    def _start_confirmer(self) -> bool:
        """Start the confirmer if necessary. Return False if this user's thread limit has been reached."""
        with suppress(RuntimeError):
            if not self._renewals.confirmer.is_started:
                self._renewals.confirmer.start()
        return self._renewals.confirmer.is_started

    def _wake_up(self) -> None:
        with suppress(OSError):
            os.write(self._wake_write_fd, _WAKE_BYTE)

    def _on_signal(self, number: int, _: object) -> None:
        # A command that polity is already stopping does not decide the exit code.
        is_command_in_charge = self._ended is None and not self._holder.is_stopping
        process_exit.note_signal(number, is_forwarded=is_command_in_charge)

    def _forward_signals(self) -> None:
        with suppress(BlockingIOError):
            for number in os.read(self._wake_read_fd, 4096):
                if number in FORWARDED_SIGNALS:
                    self._watchdog.order(f"{WatchdogOrder.SIGNAL} {number}")
                    self._note_signal(number)
        if self._terminal is not None:
            for order, number in self._terminal.new_signals():
                self._watchdog.order(f"{order} {number}")
                self._on_signal(number, None)
                self._note_signal(number, is_from_terminal=order is not WatchdogOrder.SIGNAL)

    def _note_signal(self, number: int, *, is_from_terminal: bool = False) -> None:
        # A job must not be retried after Ctrl-C, however long its clean-up takes.
        may_go_on = is_from_terminal and not self._held.spec.is_job
        if (may_go_on or number in (signal.SIGHUP, signal.SIGQUIT)) and number != self._command.stop_signal:
            self._unclear_signal = number
            self._unclear_signal_s = boottime_s()
        elif number in STOP_SIGNALS:
            self._stopped_by = self._stopped_by or number
            self._stop_checks()  # a server that shuts down may fail them

    def _handle_event(self, event: str, *rest: str) -> None:
        """Handle an event of the watchdog."""
        match event:
            case WatchdogEvent.STARTED:
                self._pid = int(rest[0])
                self._holder.on_start(boottime_s())
            case WatchdogEvent.FAILED:
                self._ended = self._report_start_failure(int(rest[0]))
            case WatchdogEvent.CANCELLED:
                why = "interrupted; nothing was started"
                logger.info(why)
                self._ended = Ended(128 + int(rest[0]), unstarted=why)
            case WatchdogEvent.LATE:
                self._ended = Ended(ROLE_LOST, TOO_OLD, unstarted=TOO_OLD)
                self._lose(TOO_OLD)
            case WatchdogEvent.REFUSED:
                name = signal.Signals(int(rest[0])).name
                logger.warning(
                    "cannot forward %s, because the command runs as another user. To stop it, run `sudo "
                    "kill -- %d`",
                    name,
                    -self._pid if self._terminal is None else self._pid,
                )
            case WatchdogEvent.INTERRUPTED:
                process_exit.note_signal(signal.SIGINT)
            case WatchdogEvent.EXITED:
                self._forward_signals()
                self._watchdog.order(WatchdogOrder.SYNCED)
            case WatchdogEvent.STOPPING:
                self._holder.on_deadline(boottime_s())
                self._obey()
            case WatchdogEvent.ENDING:
                self._is_ending = True
                self._report_ending()
            case WatchdogEvent.LEFT:
                self._on_left_behind(" ".join(rest))
            case WatchdogEvent.CUT:
                self._on_cut(" ".join(rest))
            case WatchdogEvent.STOPPED:
                logger.warning("%s", unspared_message(" ".join(rest)))
            case WatchdogEvent.SPARED:
                logger.warning(
                    "the command of %s left a daemon, which keeps running without the lock: %s. A server "
                    "that may run only once needs --service, and must stay in the foreground",
                    self._held.spec.role,
                    " ".join(rest),
                )
            case WatchdogEvent.STUCK:
                self._on_stuck(list(map(int, rest)))
            case WatchdogEvent.SURVIVORS:
                self._has_survivors = True
                logger.error("%s", cannot_kill_message(map(int, rest)))
            case WatchdogEvent.ENDED:
                self._ended = self._ended_with(exit_code_of(int(rest[0])))

    def _on_stuck(self, pids: list[int]) -> None:
        """Keep the role for processes that cannot be killed, so that the next run cannot overlap them."""
        self._stuck_until_s = boottime_s()
        self._held.on_stuck()
        logger.error(
            "cannot kill %s, so this run of %s lasts until that has exited. To stop it, run `sudo kill %s`",
            processes.describe(pids),
            self._held.spec.role,
            " ".join(map(str, pids)),
        )

    def _on_left_behind(self, names: str) -> None:
        """Note that the watchdog stops these processes, which have outlived the command."""
        spec = self._held.spec
        if spec.is_job:
            self._has_stopped_children = self._command.linger_s > 0
            advice = "To keep a server running, start it through systemd"
            if self._command.leaves_daemons:
                advice = (
                    f"Use --linger (currently {self._command.linger_s:.10g} s) to give them more time; "
                    "--max-runtime and stop requests still apply"
                )
            logger.warning(
                "the command of %s exited but left background processes, which polity is stopping: %s. %s",
                spec.role,
                names,
                advice,
            )
            return
        self._has_detached = spec.is_service
        advice = "Run servers in the foreground, for example `nginx -g 'daemon off;'`"
        if not (self._has_detached or self._command.linger_s):  # otherwise a signal has killed the command
            advice += _LEAVE_RUNNING_ADVICE
        logger.warning(
            "%s exited but left background processes, which polity is stopping: %s. %s",
            self._command.argv[0],
            names,
            advice,
        )

    def _on_cut(self, names: str) -> None:
        """Note that the watchdog stops these unfinished processes, so the command has not succeeded."""
        if self._has_cut_unfinished:  # they have ignored the stop signal, and are now killed
            return
        self._has_cut_unfinished = True
        spec = self._held.spec
        advice = ""
        if not (self._holder.is_stopping or self._stopped_by or self._unclear_signal):
            advice = (
                f". Use --linger (currently {self._command.linger_s:.10g} s) to give them more time, or "
                "--linger 0 if they do not matter"
            )
            if not (spec.slot and (spec.slot.line or spec.has_retries)):  # these refuse the option
                advice += _LEAVE_RUNNING_ADVICE
        logger.warning(
            "the command of %s may be incomplete: it exited but left background processes, which polity is "
            "stopping: %s%s",
            spec.role,
            names,
            advice,
        )

    def _ended_with(self, code: int) -> Ended:
        """Combine the command's exit code with the reason for which it was stopped, if it was."""
        ended = Ended(
            code,
            self._holder.lost,
            may_run_on=self._has_survivors,
            has_detached=self._has_detached,
            stopped_by=self._stopped_by,
            has_cut_children=self._has_stopped_children,
        )
        if self._is_ending and self._holder.unhealthy:
            return ended._replace(unhealthy=self._holder.unhealthy)
        if self._is_ending:
            return ended._replace(code=TIMED_OUT_CODE, timed_out_s=self._held.spec.max_runtime_s)
        if code == 0 and self._has_cut_unfinished:
            ended = ended._replace(code=UNFINISHED, is_unfinished=True)
        exited_after_signal = boottime_s() < self._unclear_signal_s + EXIT_AFTER_SIGNAL_S
        if exited_after_signal and not self._stopped_by and not self._holder.lost:
            return ended._replace(stopped_by=self._unclear_signal)
        return ended

    def _report_start_failure(self, number: int) -> Ended:
        """Report that the command failed to start with errno `number`. The exit code follows env(1)."""
        why = f"{self._command.argv[0]} cannot be started: {os.strerror(number)}"
        logger.error("%s", why)
        return Ended(_EXIT_CODE_BY_ERRNO.get(number, 126), unstarted=why)

    def _lose(self, why: str) -> None:
        self._holder.lose(why, boottime_s())
        self._obey()

    def _report_loss(self) -> None:
        held = self._held
        consequence = "is being stopped" if self._ended is None else "was not started"
        if slot := held.spec.slot:
            title = run_title(held.spec.role, slot.name, held.node)
            logger.error("%s %s: %s", title, consequence, self._holder.lost)
            return
        logger.error(
            "%s has lost %s (term %d): %s. The command %s",
            held.node,
            held.spec.role,
            held.tenure.term,
            self._holder.lost,
            consequence,
        )

    def _kill_deadline_s(self) -> float:
        """Return the time by which a working watchdog must have killed the command."""
        late_s = min(_WATCHDOG_LATE_S, _WATCHDOG_LATE_SHARE * self._bounds.lease_s)
        return max(self._holder.kill_at_s, self._stuck_until_s + KILL_TAKES_S) + late_s

    def _check_watchdog(self, orphans: Orphans) -> None:
        """Kill the command if the watchdog has missed the deadline, and the watchdog too if it is frozen."""
        pid = self._watchdog.pid
        late_s = boottime_s() - self._kill_deadline_s()
        if late_s < 0:
            return
        # A working watchdog may still wait for killed processes to disappear.
        is_frozen = processes.state_of(pid) == "T" or late_s >= KILL_TAKES_S
        if self._pid:
            processes.kill_descendants(pid)
        if is_frozen:
            processes.signal_all([pid], signal.SIGKILL)
            self._end_without_watchdog(orphans)

    def _end_without_watchdog(self, orphans: Orphans) -> None:
        """Give up the role, and kill what is left of the command, because the watchdog is dead.

        The kernel has killed the command's group or first process, but nothing confirms that all has ended.
        """
        self._watchdog.wait()  # This process adopts the watchdog's children only after it has exited.
        self._lose(WATCHDOG_KILLED)
        unspared = orphans.names() if self._command.leaves_running else ""
        survivors = orphans.kill()
        if survivors:
            logger.error("%s", cannot_kill_message(survivors))
        elif unspared:
            logger.warning("%s", unspared_message(unspared))
        # The watchdog may have been killed before it could report the start.
        has_run = self._pid != 0 or survivors is not None
        self._ended = Ended(128 + signal.SIGKILL, self._holder.lost, may_run_on=has_run)


def _pass_signals_to(pipe: int, handler: Callable[[int, object], None]) -> int:
    """Write the number of each signal to a pipe, and replace its handler. Returns the previous pipe."""
    signal.setitimer(signal.ITIMER_REAL, 0)
    previous = signal.set_wakeup_fd(pipe, warn_on_full_buffer=False)
    handle_stop_signals(handler, FORWARDED_SIGNALS)
    return previous
