"""Commands on a system other than Linux."""

import subprocess
import sys

import pytest

from polity_cli.cli import main


@pytest.mark.parametrize(("command", "is_tried"), [("agent", False), ("run", False), ("elect", True)])
def test_a_command_that_needs_linux_says_so(monkeypatch, capfd, command, is_tried):
    calls = []

    def use_linux_feature(**options):
        calls.append(options)
        raise AttributeError("module 'os' has no attribute 'O_PATH'")

    monkeypatch.setattr(main, "wake_main_thread_on_signals", lambda: None)
    monkeypatch.setattr(main.cli, "main", use_linux_feature)
    monkeypatch.setattr(sys, "argv", ["polity", command])
    monkeypatch.setattr(sys, "platform", "darwin")
    assert main._run_command() == 8
    main.terminal.flush()
    assert f"`polity {command}` needs Linux, but this system is macOS" in capfd.readouterr().err
    assert bool(calls) == is_tried


def test_windows_is_refused_before_any_import_fails():
    program = "import sys, polity_cli; sys.platform = 'win32'; import polity_cli.cli.main"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.returncode, "needs Linux" in done.stderr) == (8, True)
