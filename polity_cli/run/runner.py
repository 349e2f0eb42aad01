"""Runs a command for as long as a quorum confirms that this node holds the role.

While the command runs, the confirmer asks a quorum again and again who holds the role. A positive answer
confirms the role as of the moment of the query. The command is stopped in two cases:

- at once, if the role is vacant, held by another node, or held in another term;
- when no quorum has confirmed the role for `grace_s` seconds, because then this node cannot know.

The command gets its stop signal first, and KILL `kill_grace_s` seconds later. So none of its processes runs
later than `grace_s + kill_grace_s` after the last confirmation, and the next holder waits that long
(`handover.py`). The watchdog enforces the deadline, because it can outlive this process (`process/`).

The command is stopped in the same way when it is unhealthy (`health.py`), or has reached its time limit. The
confirmations then go on until it has ended.
"""

import errno
import os
import select
import signal
from collections.abc import Callable
from contextlib import closing, suppress
from math import inf

from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.uses import Kind
from polity_cli.errors import PolityError
from polity_cli.run.confirmer import Confirmer
from polity_cli.run.health import Health
from polity_cli.run.held_role import HeldRole
from polity_cli.run.job import Job
from polity_cli.run.lifecycle import Ended, Work
from polity_cli.run.process.checker import Checker
from polity_cli.run.process.command import KILL_TAKES_S, exit_code_of
from polity_cli.run.process.orphans import Orphans
from polity_cli.run.process.watchdog import POLL_S, cannot_end
from polity_cli.run.process.watchdog_link import WatchdogLink, environment_of
from polity_cli.run.reasons import TIMED_OUT_CODE
from polity_cli.run.use import use_of
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.signals import STOP_SIGNALS
from polity_cli.system.timers import Alarm
from polity_cli.voter.run_locks import RunLock

ROLE_LOST = 122
"""The exit code of a run that has lost its role."""
UNHEALTHY = 123
"""The exit code of a run whose command has failed its health checks."""
_START_FAILURES = {errno.ENOENT: 127, errno.EAGAIN: 125, errno.ENOMEM: 125}
_INSPECT_EVERY_S = 0.5
"""How often the runner reaps unrelated orphans, if it may adopt any, or retries to start the confirmer."""
_ANSWERED = b"\0"
"""Signal numbers arrive through the same pipe, and no signal has the number 0."""
_WATCHDOG_LATE_S = 0.25
"""How late the command may end before the runner kills it in place of the watchdog."""
_WATCHDOG_LATE_SHARE = 0.05
"""The same as a share of the lease. The shortest leases have only a tenth to spare if the clocks differ."""
_WATCHDOG_READS_S = 1.0
"""How long the watchdog may take to read `stop` on a busy machine. The kill grace starts after that."""
_OBEYS_S = 5.0
"""Servers reload at HUP, and Java lists its threads at QUIT. So these signals count as requests to stop only
if the command ends this soon."""
_SIGNALS = (*STOP_SIGNALS, signal.SIGUSR1, signal.SIGUSR2)
"""These signals are passed on to the command."""


class SupervisedCommand(Work):
    """The `Work` of `polity run`: the job's command under a watchdog, in a process without other threads.

    `cancelled_by` returns the number of a signal that has asked the run to stop, or 0. If this process is
    killed before `close`, the watchdog gives the role back.
    """

    def __init__(self, cancelled_by: Callable[[], int]) -> None:
        self._cancelled_by = cancelled_by
        self._watchdog = WatchdogLink()

    def prepare(self, job: Job, node: str, lock: RunLock) -> None:
        with suppress(OSError):  # the runner tries again, and reports the error
            self._watchdog.prepare(job, node, lock)

    def dismiss(self) -> None:
        self._watchdog.dismiss()

    def run(self, held: HeldRole) -> Ended:
        runner = Runner(held, self._watchdog)
        runner.start(self._cancelled_by)
        return runner.wait()

    def close(self) -> None:
        self._watchdog.close()


class Runner:
    """Has the watchdog start the command, and relays signals and confirmations to the watchdog."""

    def __init__(self, held: HeldRole, watchdog: WatchdogLink) -> None:
        self._held = held
        self._bounds = held.job.bounds
        self._deadline_s = held.confirmed_s + self._bounds.grace_s
        self._watchdog = watchdog
        self._confirmer = Confirmer(held, self._pass_answer)
        self._answers: list[tuple[float, Tenure | PolityError]] = []
        self._wake = self._waker = -1
        """A pipe that receives the number of each signal, and a byte for each answer of the confirmer."""
        self._ignored: list[int] = []
        self._pid = 0
        self._ended: Ended | None = None
        self._lost = ""
        self._has_survivors = self._has_detached = False
        self._is_doubtful = False
        """No quorum answered the last query."""
        self._doubts = 0
        """How often the role has become doubtful."""
        self._ready = select.poll()
        self._checks: tuple[Checker, Health] | None = None
        self._limit_s = inf
        """When the command reaches its time limit."""
        self._end_by_s = inf
        """When the watchdog must have read `end`."""
        self._failure = ""
        """The failed health check for which `end` was ordered. Without one, the cause is the time limit."""
        self._is_ending = False
        """The watchdog has answered `end`."""
        self._stopped_by = 0
        self._maybe_stopped = 0, -inf
        """The latest HUP or QUIT, and its time."""

    def start(self, cancelled_by: Callable[[], int]) -> None:
        """Start the command. From now on signals are passed on to it.

        If `cancelled_by` returns the number of an earlier signal, nothing is started.
        """
        try:
            self._wake, self._waker = os.pipe()
            for fd in (self._wake, self._waker):
                os.set_blocking(fd, False)
            _pass_signals_to(self._waker)
            self._watchdog.prepare(self._held.job, self._held.node, self._held.lock)
            self._orphans, self._alarm = Orphans(self._watchdog.pid), Alarm()
            self._start_checks()
        except OSError as error:  # too little memory, or too many processes or open files
            self._ended = self._unstarted(error.errno or 0)
            return
        # Ctrl-Z would stop only this process, while the command runs on. So would writing to the terminal
        # while the command has it and `stty tostop` is set.
        for number in (signal.SIGTSTP, signal.SIGTTOU):
            if signal.signal(number, signal.SIG_IGN) is signal.SIG_DFL:
                self._ignored.append(number)
        self._watchdog.order(f"until {self._deadline_s}")
        if cancelling := cancelled_by():
            self._watchdog.order(f"signal {cancelling}")
        self._forward_signals()  # before `go`, so that a stop signal cancels the start
        self._watchdog.order(f"go {self._held.tenure.term}")

    def wait(self) -> Ended:
        """Wait until the command has ended, and stop it if the role is lost."""
        if self._ended is None:
            for source in (self._watchdog.events, self._wake, self._alarm.fileno()):
                self._ready.register(source, select.POLLIN)
            with closing(self._alarm):
                while self._ended is None:
                    self._wait_for_events(self._orphans)
        self._stop_checks()
        self._confirmer.stop()
        signal.set_wakeup_fd(-1)
        for number in self._ignored if self._held.job.retries else ():
            signal.signal(number, signal.SIG_DFL)  # or the command of the next attempt would ignore them
        assert self._ended is not None
        return self._ended

    def _wait_for_events(self, orphans: Orphans) -> None:
        has_confirmer = self._start_confirmer()
        left_s = min(self._latest_end_s(), self._limit_s) - boottime_s()
        if not has_confirmer or orphans.may_be_unrelated:
            left_s = min(left_s, _INSPECT_EVERY_S)
        self._alarm.set(boottime_s() + (left_s if left_s > 0 else POLL_S))
        ready = dict(self._ready.poll())
        self._forward_signals()  # first, because the same signal may have ended the command or a check
        if self._watchdog.events in ready:
            if events := os.read(self._watchdog.events, 4096):
                for event in events.decode().splitlines():
                    self._handle_event(*event.split())
            else:
                self._end_without_watchdog(orphans)
        while self._answers:
            self._apply(*self._answers.pop(0))
        if self._checks is not None and self._checks[0].results in ready:
            self._judge_health(*self._checks)
        if boottime_s() >= self._limit_s:
            self._end()
        if self._ended is None:
            self._check_watchdog(orphans)

    def _start_checks(self) -> None:
        held, job = self._held, self._held.job
        if job.health is not None:
            environment = environment_of(job, held.node) | {"POLITY_TERM": str(held.tenure.term)}
            checker = Checker(job.health, environment)
            self._checks = checker, Health(job.role, job.health)
            self._ready.register(checker.results, select.POLLIN)

    def _stop_checks(self) -> None:
        if self._checks is not None:
            (checker, _), self._checks = self._checks, None
            self._ready.unregister(checker.results)
            checker.close()

    def _judge_health(self, checker: Checker, health: Health) -> None:
        results = checker.read()
        if results is None:
            self._end("the process that runs the checks was killed")
        elif failure := next(filter(health.is_lost_by, results), ""):
            self._end(failure)

    def _end(self, failure: str = "") -> None:
        """Have the command stopped for a failed health check, or else for its time limit."""
        self._watchdog.order("end")
        self._failure, self._limit_s, self._end_by_s = failure, inf, boottime_s() + _WATCHDOG_READS_S
        self._stop_checks()

    def _report_ending(self) -> None:
        job = self._held.job
        if self._failure:
            why = f"is unhealthy on {self._held.node}: {self._failure}"
        else:
            why = f"has run for its --max-runtime of {job.max_runtime_s:.10g} s"
        logger.error("%s %s. The command is being stopped", job.role, why)

    def _start_confirmer(self) -> bool:
        """Returns False if this user has reached the limit of threads."""
        with suppress(RuntimeError):
            if not self._confirmer.is_started:
                self._confirmer.start()
        return self._confirmer.is_started

    def _pass_answer(self, asked_s: float, answer: Tenure | PolityError) -> None:
        """Called in the confirmer's threads."""
        self._answers.append((asked_s, answer))
        with suppress(OSError):
            os.write(self._waker, _ANSWERED)

    def _forward_signals(self) -> None:
        with suppress(BlockingIOError):
            for number in os.read(self._wake, 4096):
                if number != _ANSWERED[0]:
                    self._watchdog.order(f"signal {number}")
                    self._note_signal(number)

    def _note_signal(self, number: int) -> None:
        if number in (signal.SIGHUP, signal.SIGQUIT) and number != self._held.job.stop_signal:
            self._maybe_stopped = number, boottime_s()
        elif number in STOP_SIGNALS:
            self._stopped_by = self._stopped_by or number
            self._stop_checks()  # a server that shuts down may fail them

    def _handle_event(self, word: str, *rest: str) -> None:
        """Handle an event of the watchdog."""
        match word:
            case "started":
                self._pid = int(rest[0])
                self._limit_s = boottime_s() + self._held.job.max_runtime_s
            case "failed":
                self._ended = self._unstarted(int(rest[0]))
            case "cancelled":
                why = "interrupted; nothing was started"
                logger.info(why)
                self._ended = Ended(128 + int(rest[0]), unstarted=why)
            case "late":
                self._lose("its last confirmation is too old", "The command was not started")
                self._ended = Ended(ROLE_LOST, self._lost, unstarted=self._lost)
            case "refused":
                name = signal.Signals(int(rest[0])).name
                logger.warning(
                    "cannot pass %s on, because the command runs as another user. To end it: "
                    "`sudo kill -- -%d`",
                    name,
                    self._pid,
                )
            case "stopping":
                self._lose(f"no quorum has confirmed it for {self._bounds.grace_s:g} s")
            case "ending":
                self._is_ending = True
                self._report_ending()
            case "left":
                use = use_of(self._held.job)
                self._has_detached = use is not None and use.kind is Kind.SERVICE
                logger.warning(
                    "%s has ended, and polity stops the processes that it has left behind: %s. "
                    "Run servers in the foreground, such as `nginx -g 'daemon off;'`",
                    self._held.job.argv[0],
                    " ".join(rest),
                )
            case "survivors":
                self._has_survivors = True
                logger.error("%s", cannot_end(map(int, rest)))
            case "ended":
                self._ended = self._ended_with(exit_code_of(int(rest[0])))

    def _ended_with(self, code: int) -> Ended:
        ended = Ended(
            code,
            self._lost,
            may_run_on=self._has_survivors,
            has_detached=self._has_detached,
            stopped_by=self._stopped_by,
        )
        if self._is_ending and self._failure:
            return ended._replace(unhealthy=self._failure)
        if self._is_ending:
            return ended._replace(code=TIMED_OUT_CODE, timed_out_s=self._held.job.max_runtime_s)
        number, sent_s = self._maybe_stopped
        if not (self._stopped_by or self._lost) and boottime_s() < sent_s + _OBEYS_S:
            return ended._replace(stopped_by=number)
        return ended

    def _unstarted(self, number: int) -> Ended:
        """Report a command that could not be started for this errno; the exit code is that of env(1)."""
        why = f"{self._held.job.argv[0]} cannot be started: {os.strerror(number)}"
        logger.error("%s", why)
        return Ended(_START_FAILURES.get(number, 126), unstarted=why)

    def _apply(self, asked_s: float, answer: Tenure | PolityError) -> None:
        """Extend the deadline, or stop the command, according to what a quorum answered."""
        held, role = self._held, self._held.job.role
        if self._lost or self._ended is not None:
            return  # a late answer does not change that
        if isinstance(answer, PolityError):
            left_s = max(0.0, self._deadline_s - boottime_s())
            if not self._is_doubtful:
                self._doubts += 1
                logger.warning(
                    "no quorum confirms that %s still holds %s: %s. "
                    "Without a confirmation the command will be stopped in %g s",
                    held.node,
                    role,
                    answer,
                    round(left_s, 1 if left_s < 2 else 0),
                    extra=occurrence(self._doubts),
                )
            self._is_doubtful = True
        elif held.is_held_in(answer):
            self._deadline_s = max(self._deadline_s, asked_s + self._bounds.grace_s)
            self._watchdog.order(f"until {self._deadline_s}")
            if self._is_doubtful:
                logger.info(
                    "a quorum confirms again that %s holds %s",
                    held.node,
                    role,
                    extra=occurrence(self._doubts),
                )
            self._is_doubtful = False
        else:
            self._watchdog.order("stop")  # before the message, because writing that may block
            self._deadline_s = min(self._deadline_s, boottime_s() + _WATCHDOG_READS_S)
            holder = f"{answer.holder} holds it" if answer.holder else "it is vacant"
            self._lose(f"{holder} (term {answer.term})")

    def _lose(self, why: str, consequence: str = "The command is being stopped") -> None:
        self._confirmer.stop()  # another query would extend the lease for which the next holder waits
        self._limit_s = inf
        self._stop_checks()
        if not self._lost:
            held, self._lost = self._held, why
            logger.error(
                "%s has lost %s (term %d): %s. %s",
                held.node,
                held.job.role,
                held.tenure.term,
                why,
                consequence,
            )

    def _latest_end_s(self) -> float:
        """When a working watchdog has killed the command at the latest."""
        late_s = min(_WATCHDOG_LATE_S, _WATCHDOG_LATE_SHARE * self._bounds.lease_s)
        return min(self._deadline_s, self._end_by_s) + self._bounds.kill_grace_s + late_s

    def _check_watchdog(self, orphans: Orphans) -> None:
        """Kill the command if the watchdog has missed the deadline, and the watchdog too if it is frozen."""
        pid = self._watchdog.pid
        if orphans.may_be_unrelated and processes.state_of(pid) not in ("", "Z"):
            orphans.note_unrelated()
        late_s = boottime_s() - self._latest_end_s()
        if late_s < 0:
            return
        # A working watchdog may still wait for killed processes to disappear.
        is_frozen = processes.state_of(pid) == "T" or late_s >= KILL_TAKES_S
        command = [member for member in processes.family(pid) if member != pid] if self._pid else []
        processes.signal_all([pid, *command] if is_frozen else command, signal.SIGKILL)
        if self._deadline_s <= self._end_by_s:
            self._lose(f"no quorum has confirmed it for {self._bounds.grace_s:g} s")
        if is_frozen:
            self._end_without_watchdog(orphans)

    def _end_without_watchdog(self, orphans: Orphans) -> None:
        """The kernel killed the command with its watchdog, but nothing confirms that all of it has ended."""
        self._watchdog.wait()  # only then this process adopts the watchdog's children
        self._lose("the watchdog of its command was killed")
        left = orphans.kill()
        if left:
            logger.error("%s", cannot_end(left))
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
