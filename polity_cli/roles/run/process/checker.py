"""Runs the health check of `polity run` periodically, in a separate process.

This way a misbehaving check cannot delay the runner or the watchdog. For each check, the process writes one
line to a pipe: the reason for the failure, or an empty line. When the runner closes the pipe or dies, the
checker kills the check and exits. If the checker is killed, the kernel kills the check's process group
(`parent_death.py`).
"""

import os
import re
import select
import shlex
import signal
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial
from itertools import groupby
from math import ceil
from os.path import basename
from typing import NoReturn
from warnings import catch_warnings

from polity_cli.roles.run.process.command import KILL_TAKES_S, RunningCommand, exit_code_of
from polity_cli.roles.run.process.forking import Mask, fork
from polity_cli.roles.run.process.launch import launch
from polity_cli.roles.run.process.watchdog import POLL_S
from polity_cli.roles.run.spec import HealthCheck
from polity_cli.system import processes
from polity_cli.system.clock import boottime_s, sleep
from polity_cli.system.output import KEPT_BYTES, PIPE_BYTES, last_line
from polity_cli.system.signals import STOP_SIGNALS

PROBE_PREFIX = "probe:"
"""Marks the result of a *probe*: an extra check that notices early when a starting service is ready."""
PROBE_INTERVAL_S = 1.0
_LONG_FLAGS = {"--full": "f", "--exact": "x"}
"""The options of pgrep(1) that `matches_own_command_line` knows."""


class Checker:
    """Starts a checker process. The descriptor `results` is readable when it has results. Raises OSError.

    With `probes`, the check also runs between its regular times, until it has passed once.
    These extra checks do not count towards a failover, and do not end the start period.
    """

    def __init__(self, check: HealthCheck, environment: Mapping[str, str], *, probes: bool = False) -> None:
        self.results, write_end = os.pipe()
        try:
            self.pid = fork(
                partial(_serve, check, environment, write_end, probes), {write_end}, drop=self.results
            )
        except OSError:
            os.close(self.results)
            raise
        finally:
            os.close(write_end)

    def read(self) -> list[str] | None:
        """Return one string per new result: the reason for a failure, or an empty string for a pass.

        Return None if the checker has died.
        """
        return os.read(self.results, PIPE_BYTES).decode().splitlines() or None

    def close(self) -> None:
        """Have the checker kill its check and exit. A run does not wait for that."""
        os.close(self.results)


def check_once(check: HealthCheck, environment: Mapping[str, str]) -> str:
    """Run the check once in the root directory, with only the variables in `environment`.

    Return the reason for a failure, or an empty string. Raises OSError.
    """
    results, write_end = os.pipe()
    with open(results, "rb") as answers:
        try:
            pid = fork(partial(_serve_once, check, environment, write_end), {write_end}, drop=results)
        finally:
            os.close(write_end)
        answer = answers.readline().decode()
    with suppress(ChildProcessError):  # SIGCHLD may be ignored
        os.waitpid(pid, 0)
    return answer.removesuffix("\n") if answer else "the checker was killed"


def _serve(
    check: HealthCheck, environment: Mapping[str, str], results: int, probes: bool, mask: Mask
) -> NoReturn:
    """Run the check periodically until the runner is gone. This runs in the checker process."""
    _set_up_process(environment, mask)
    runner = select.poll()
    runner.register(results, 0)  # a pipe without a reader reports an error
    with suppress(BrokenPipeError):
        due_s = boottime_s() + check.interval_s
        delay_s = 0.0 if probes else check.interval_s
        while not runner.poll(ceil(delay_s * 1000)):
            is_probe = probes and boottime_s() < due_s
            if _run_and_report(check, results, PROBE_PREFIX if is_probe else ""):
                probes = False
            if not is_probe:
                due_s = boottime_s() + check.interval_s
            delay_s = max(0.0, due_s - boottime_s())
            if probes:
                delay_s = min(delay_s, PROBE_INTERVAL_S)
    os._exit(0)


def _serve_once(check: HealthCheck, environment: Mapping[str, str], results: int, mask: Mask) -> NoReturn:
    os.environ.clear()
    os.chdir("/")
    _set_up_process(environment, mask)
    with suppress(BrokenPipeError):
        _run_and_report(check, results)
    os._exit(0)


def _set_up_process(environment: Mapping[str, str], mask: Mask) -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if ignored, waitpid(2) would not return the exit status
    for number in STOP_SIGNALS:  # systemd may send them to all processes of a unit
        signal.signal(number, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    os.environ.update(environment)
    processes.adopt_orphans()
    _redirect(os.open(os.devnull, os.O_RDWR), 0, 1, 2)


def _run_and_report(check: HealthCheck, results: int, prefix: str = "") -> bool:
    """Run the check, write its result, and return whether it has passed."""
    try:
        failure = _run(check, results)
    except OSError as error:
        failure = f"the check cannot be started: {error.strerror}"
    os.write(results, f"{prefix}{failure}\n".encode())
    return not failure


def _run(check: HealthCheck, results: int) -> str:
    """Run the check once, and kill any remaining processes. Return why it failed, or an empty string."""
    with ExitStack() as cleanup:
        output, write_end = os.pipe()
        cleanup.callback(os.close, output)
        os.set_blocking(output, False)
        _redirect(write_end, 1, 2)  # stays open until the next check, so the pipe never reports EOF
        command = launch(("/bin/sh", "-c", check.command), ignored=())
        try:
            text = _wait_for_check(command, output, results, boottime_s() + check.timeout_s)
            has_ended = command.has_ended()
        finally:
            _kill(command)
            code = exit_code_of(command.reap())
        with suppress(BlockingIOError):
            text += os.read(output, PIPE_BYTES)
    if has_ended and not code:
        return ""
    how = f"ended with {code}" if has_ended else f"took over {check.timeout_s:g} s"
    if line := last_line(text):
        return f"the check {how}: {line}"
    return f"the check {how}"


def _wait_for_check(command: RunningCommand, output: int, results: int, until_s: float) -> bytes:
    """Wait until the check exits, times out, or the runner is gone. Return the tail of its output."""
    text = b""
    ready = select.poll()
    ready.register(results, 0)
    for fd in (output, command.exit_pidfd):
        if fd is not None:
            ready.register(fd, select.POLLIN)
    while not command.has_ended() and (left_s := until_s - boottime_s()) > 0:
        delay_s = min(left_s, POLL_S) if command.exit_pidfd is None else left_s
        events = dict(ready.poll(ceil(1000 * delay_s)))
        if results in events:
            break
        if output in events:
            text = (text + os.read(output, PIPE_BYTES))[-KEPT_BYTES:]
    return text


def _kill(command: RunningCommand) -> None:
    until_s = boottime_s() + KILL_TAKES_S
    while command.running() and boottime_s() < until_s:
        command.kill()
        sleep(processes.EXIT_POLL_S)


def _redirect(source: int, *targets: int) -> None:
    for target in targets:
        os.dup2(source, target)
        os.set_inheritable(target, True)
    if source not in targets:  # it is one of them if polity was started with that stream closed
        os.close(source)


# Checks that never fail


def matches_own_command_line(command: str) -> bool:
    """Return whether a check searches command lines for a pattern that its own text matches."""
    if "grep -v grep" in command:
        return False
    own_command = f"polity --health-cmd {command} --"
    with suppress(ValueError, re.error), catch_warnings(action="ignore"):
        steps = _simple_commands(command)
        has_ps = any(basename(args[0]) == "ps" for args in steps)
        for args in steps:
            if _searches_command_lines(args, has_ps=has_ps) and re.search(_pattern_in(args), own_command):
                return True
    return False


def _simple_commands(line: str) -> list[list[str]]:
    """Split a shell command line at its operators, and each part into words. Raises ValueError."""
    tokens = shlex.shlex(line, posix=True, punctuation_chars=True)
    tokens.whitespace_split = True
    parts = groupby(tokens, lambda token: not token.strip("();<>|&"))
    return [list(args) for is_operator, args in parts if not is_operator]


def _searches_command_lines(args: list[str], *, has_ps: bool) -> bool:
    """Return whether a command matches substrings of command lines: `pgrep -f`, or `ps` with `grep`."""
    flags = ""
    for arg in args:
        if arg.startswith("--"):
            flags += _LONG_FLAGS.get(arg, "")
        elif arg.startswith("-"):
            flags += arg
    if "x" in flags:
        return False
    names = set(map(basename, args))
    if names & {"pgrep", "pkill"} and "f" in flags:
        return True
    return has_ps and bool(names & {"grep", "egrep"})


def _pattern_in(args: list[str]) -> str:
    """Return the last word that is neither an option nor a number."""
    for arg in reversed(args):
        if not arg.startswith("-") and not arg.isdigit():
            return arg
    return ""
