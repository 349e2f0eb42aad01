"""How a command starts: its errors, its signals and its descriptors."""

import os
import signal
import sys
from pathlib import Path

import pytest

from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import state_of
from tests.roles.run.process.watchdogs import ON_TERMINAL, Runner, Start, shell, written


@pytest.mark.parametrize(("program", "number"), [("/none/such", 2), ("/etc/passwd", 13)])
def test_a_failed_start_is_reported(start: Start, program: str, number: int) -> None:
    runner = start(program)
    runner.order(f"until {boottime_s() + 60}")
    runner.order("go 7")
    assert int(runner.next("failed")) == number
    runner.order("done")


def test_a_script_without_an_interpreter_line_is_run_by_the_shell(start: Start, tmp_path: Path) -> None:
    script = tmp_path / "script"
    script.write_text("exit $1\n")
    script.chmod(0o755)
    runner = start(str(script), "7")
    runner.go()
    assert runner.ended() == 7


def test_ignored_signals_stay_ignored(tmp_path: Path) -> None:
    show = f"grep -E '^SigIgn' /proc/self/status >{tmp_path}/seen"
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        runner = Runner(tmp_path, list(shell(show)))
    finally:
        signal.signal(signal.SIGHUP, before)
    runner.go()
    assert runner.ended() == 0
    runner.close()
    ignored = int((tmp_path / "seen").read_text().split()[1], 16)
    assert ignored & 1 << (signal.SIGHUP - 1)
    assert not ignored & 1 << (signal.SIGTERM - 1)


def test_the_command_has_its_own_signals_and_descriptors(
    start: Start, tmp_path: Path, callers_group: int
) -> None:
    program = (
        "import os, signal, sys; n = signal.getsignal; "
        "fds = sorted(map(int, os.listdir('/proc/self/fd')))[:4]; "
        f"open({str(tmp_path / 'seen')!r}, 'w').write(repr((fds, "
        "n(signal.SIGTERM) == n(signal.SIGHUP) == signal.SIG_DFL, os.getpgrp())) + '\\n')"
    )
    runner = start(sys.executable, "-S", "-c", program)
    pid = runner.go()
    assert runner.ended() == 0
    # The last descriptor is that of the folder itself, or of the file.
    assert written(tmp_path / "seen") == f"([0, 1, 2, 3], True, {callers_group or pid})"


def start_with_hook(start: Start, hook: str, *argv: str) -> Runner:
    """Start a watchdog that passes the arguments in `hook` to `os.register_at_fork`."""
    program = (
        f"import os, runpy, signal, sys; os.register_at_fork({hook}); del sys.argv[:3]; "
        "runpy.run_module('tests.roles.run.process.watchdog_process', run_name='__main__')"
    )
    return start(*argv, user=("env", "--default-signal", sys.executable, "-c", program))


@ON_TERMINAL
def test_a_key_just_before_the_fork_is_not_lost(start: Start) -> None:
    runner = start_with_hook(start, "before=lambda: signal.raise_signal(signal.SIGINT)", "true")
    runner.go()
    assert runner.ended() == -signal.SIGINT


@ON_TERMINAL
def test_a_command_that_is_suspended_before_exec_is_stopped_at_the_deadline(start: Start) -> None:
    runner = start_with_hook(start, "after_in_child=lambda: signal.raise_signal(signal.SIGTSTP)", "true")
    runner.go(for_s=5)
    runner.next("stopping")
    assert runner.ended() == -signal.SIGTERM


@ON_TERMINAL
def test_ctrl_z_just_before_the_fork_suspends_the_command_under_its_lock(start: Start) -> None:
    runner = start_with_hook(start, "before=lambda: signal.raise_signal(signal.SIGTSTP)", "true")
    pid = runner.go(for_s=600)
    assert state_of(pid) == "T"
    os.kill(pid, signal.SIGCONT)
    assert runner.ended() == 0
