"""How a command starts: its errors, its signals and its descriptors."""

from __future__ import annotations

import signal
import sys
from pathlib import Path

import pytest

from polity_cli.system.clock import boottime_s
from tests.run.process.watchdogs import Runner, Start, shell, written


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


def test_the_command_has_its_own_signals_and_descriptors(start: Start, tmp_path: Path) -> None:
    program = (
        "import os, signal, sys; n = signal.getsignal; "
        "fds = sorted(map(int, os.listdir('/proc/self/fd')))[:4]; "
        f"open({str(tmp_path / 'seen')!r}, 'w').write(repr((fds, "
        "n(signal.SIGTERM) == n(signal.SIGHUP) == signal.SIG_DFL, os.getpgid(0) == os.getpid())) + '\\n')"
    )
    runner = start(sys.executable, "-S", "-c", program)
    runner.go()
    assert runner.ended() == 0
    # The last descriptor is that of the folder itself, or of the file.
    assert written(tmp_path / "seen") == "([0, 1, 2, 3], True, True)"
