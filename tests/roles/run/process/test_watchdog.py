"""The watchdog terminates the command in time, even if processes are killed, stopped or asleep."""

import fcntl
import os
import resource
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import Mock

import pytest

from polity_cli.roles.run.process import watchdog
from polity_cli.roles.run.process.command import RunningCommand
from polity_cli.roles.run.process.watchdog import _wait_for
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import is_running
from tests.proofs.simulator.source import replace_source
from tests.roles.run.process.watchdogs import (
    TIMEOUT_S,
    WITHOUT_TERMINAL,
    Runner,
    Start,
    shell,
    wait_until_gone,
    written,
)
from tests.support.privileges import AS_NOBODY


@pytest.mark.parametrize(("text", "code"), [("exit 0", 0), ("exit 7", 7), ("kill -9 $$", -9)])
def test_the_exit_status_is_reported(start: Start, text: str, code: int) -> None:
    runner = start(*shell(text))
    runner.go()
    assert runner.ended() == code
    runner.order("done")
    runner.watchdog.wait(TIMEOUT_S)
    assert not runner.was_released.exists(), "before `done` the runner has given it back"


def test_nothing_starts_without_a_start_request(start: Start, tmp_path: Path) -> None:
    runner = start(*shell(f"touch {tmp_path}/started"))
    runner.order(f"until {boottime_s() + 60}")
    runner.order("done")
    runner.watchdog.wait(TIMEOUT_S)
    assert not (tmp_path / "started").exists()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT])
@pytest.mark.parametrize("is_first", [True, False])
def test_a_signal_before_the_start_cancels_it(
    start: Start, tmp_path: Path, number: signal.Signals, is_first: bool
) -> None:
    """The orders may wait in the pipe until the watchdog reads them."""
    runner = start("touch", str(tmp_path / "started"))
    orders = [f"signal {number.value}", "go 7"]
    for line in (f"until {boottime_s() + 60}", *(orders if is_first else reversed(orders))):
        runner.order(line)
    assert runner.next("cancelled") == str(number.value)
    runner.order("done")
    assert runner.watchdog.wait(TIMEOUT_S) == 0
    assert not (tmp_path / "started").exists()


def test_the_command_is_terminated_at_the_most_recent_deadline(start: Start) -> None:
    runner = start("/bin/sleep", "60")
    pid = runner.go()
    until_s = boottime_s() + 1.0
    runner.order(f"until {until_s}")
    assert runner.next("stopping") == ""
    assert until_s <= boottime_s()
    assert runner.ended() == -signal.SIGTERM
    assert not is_running(pid)


def test_a_command_that_ignores_sigterm_is_killed_with_its_descendants(start: Start, tmp_path: Path) -> None:
    text = f"trap '' TERM; (trap '' TERM; sleep 60) & echo $! >{tmp_path}/child; wait; sleep 60"
    runner = start(*shell(text), kill_grace_s=0.5)
    runner.go()
    child = int(written(tmp_path / "child"))
    began_s = boottime_s()
    runner.order("stop")
    assert runner.ended() == -signal.SIGKILL
    assert boottime_s() >= began_s + 0.5
    wait_until_gone(child)


def test_after_a_sleep_past_deadline_and_grace_the_watchdog_kills_at_once(
    start: Start, tmp_path: Path
) -> None:
    """When a suspended machine wakes up, the command gets no time to do any harm."""
    text = f"trap 'echo heard >{tmp_path}/heard' TERM; echo up >{tmp_path}/up; while :; do sleep 0.02; done"
    runner = start(*shell(text), kill_grace_s=600.0)
    pid = runner.go()
    written(tmp_path / "up")
    for process in (runner.watchdog.pid, pid):
        os.kill(process, signal.SIGSTOP)
    runner.order(f"until {boottime_s() - 600}")
    runner.watchdog.send_signal(signal.SIGCONT)
    assert runner.next("stopping") == ""
    assert runner.ended() == -signal.SIGKILL
    assert not (tmp_path / "heard").exists(), "a stopped command is not continued to handle TERM"


@pytest.mark.parametrize(
    ("order", "wakes_s", "expected"),
    [
        pytest.param("", 1, {"TERM": 10, "KILL": 13}, id="the deadline"),
        pytest.param("until 20.2", 1, {"TERM": 20.2, "KILL": 23.2}, id="a later deadline"),
        pytest.param("stop", 1, {"TERM": 1, "KILL": 4}, id="an order"),
        pytest.param(None, 1, {"TERM": 1, "KILL": 4}, id="a dead runner"),
        pytest.param("", 12, {"TERM": 12, "KILL": 13}, id="a sleep into the grace"),
        pytest.param("", 14, {"KILL": 14}, id="a sleep past the grace"),
    ],
)
def test_each_signal_is_sent_on_time(monkeypatch, order, wakes_s, expected) -> None:
    """On a simulated clock. The deadline is at 10 s, the kill grace is 3 s, and the command ignores TERM."""
    now_s, sent = 0.0, {}
    ours, theirs = socket.socketpair()

    def wait(fds, limit_s):
        nonlocal now_s
        if ready := _wait_for(fds, 0):
            return ready
        if limit_s is None:
            ours.sendall(b"done\n")
        elif now_s:
            now_s += limit_s
        else:
            now_s = wakes_s
            if order is None:
                ours.shutdown(socket.SHUT_WR)
            elif order:
                ours.sendall(f"{order}\n".encode())
        return []

    def send_stop_signal(*_: object) -> set[int]:
        sent.setdefault("TERM", now_s)
        return {77}

    command = Mock(
        exit_pidfd=None,
        has_ended=lambda: "KILL" in sent,
        running=lambda: [] if "KILL" in sent else [77],
        may_be_cleaning_up=lambda _: False,
        send_stop_signal=send_stop_signal,
        kill=lambda: sent.setdefault("KILL", now_s),
    )
    monkeypatch.setenv("POLITY_TERM", "")  # the watchdog sets it
    replace_source(monkeypatch, boottime_s=lambda: now_s)
    monkeypatch.setattr(watchdog, "_wait_for", wait)
    monkeypatch.setattr(watchdog, "launch", lambda *_: command)
    with ours, theirs:
        ours.sendall(b"until 10\ngo 7\n")
        assignment = watchdog.Assignment("job", (), {}, 3.0, (), [])
        watchdog._CommandWatchdog(assignment, theirs.fileno(), theirs.fileno(), set()).serve()
    assert sent == pytest.approx(expected)


def test_background_processes_end_with_the_command(start: Start, tmp_path: Path) -> None:
    runner = start(*shell(f"sleep 60 & echo $! >{tmp_path}/child"))
    runner.go()
    child = int(written(tmp_path / "child"))
    assert runner.ended(left=f"sleep (process {child})") == 0
    wait_until_gone(child)


def test_an_ignored_sigchld_does_not_hide_the_exit_status(tmp_path: Path) -> None:
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        runner = Runner(tmp_path, list(shell("exit 5")))
    finally:
        signal.signal(signal.SIGCHLD, before)
    runner.go()
    assert runner.ended() == 5
    runner.close()


def test_a_child_that_exits_soon_after_the_command_may_finish(start: Start, tmp_path: Path) -> None:
    runner = start(*shell(f"(sleep 0.1; echo all >{tmp_path}/written) &"))
    runner.go()
    assert runner.ended() == 0
    assert written(tmp_path / "written").strip() == "all"


def test_an_exit_needs_no_polling_if_python_lacks_pidfd_open(monkeypatch: pytest.MonkeyPatch) -> None:
    """Polling would delay each release, and attribute a Ctrl-C just after the exit to the command."""
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        pidfd = RunningCommand(process.pid, Mock(), signal.SIGTERM, os.getsid(0)).exit_pidfd
        assert not _wait_for([pidfd], 0)
        process.stdin.close()
        assert _wait_for([pidfd], TIMEOUT_S)
        os.close(pidfd)


def test_without_pidfd_open_the_watchdog_polls(start: Start) -> None:
    """Some containers forbid pidfd_open(2)."""
    forbid = (
        "import runpy, sys; from polity_cli.system import processes; processes._SYS_PIDFD_OPEN = -1; "
        "sys.argv = sys.argv[3:]; "
        "runpy.run_module('tests.roles.run.process.watchdog_process', run_name='__main__')"
    )
    runner = start(*shell("timeout 60 sleep 50 & exit 7"), user=(sys.executable, "-c", forbid))
    runner.go()
    assert runner.ended() == 7, "it does not wait for an order"


def test_a_command_that_ends_just_before_the_wait_is_noticed_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a run of `true` would often take half a second longer."""
    waited: list[Sequence[int]] = []
    monkeypatch.setattr(watchdog, "_wait_for", lambda fds, _: waited.append(fds) or [])
    has_ended = iter((False, True))
    command = Mock(exit_pidfd=77, has_ended=lambda: next(has_ended, True))
    one = watchdog._CommandWatchdog(watchdog.Assignment("job", (), {}, 1.0, (), []), 5, 6, set())
    one._deadline_s = boottime_s() + 60
    one._wait_while_running(command)
    assert waited == [[5, 77]]


def test_high_descriptors_work() -> None:
    """select(2) accepts none above 1,023, and polity may be started with that many open files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 2048)), hard))
    there, back = os.pipe()
    high = fcntl.fcntl(there, fcntl.F_DUPFD_CLOEXEC, 1500)
    try:
        assert _wait_for([high], 0.01) == []
        os.write(back, b".")
        assert _wait_for([high], None) == [high]
    finally:
        for fd in (there, back, high):
            os.close(fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.slow
def test_a_process_of_another_user_is_reported_and_the_role_is_not_released(
    start: Start, tmp_path: Path, sudo: str, capfd: pytest.CaptureFixture[str]
) -> None:
    left = tmp_path / "left"
    text = f"sleep 60 & {sudo} sh -c 'echo $$ >{left}; exec sleep 60' & until [ -s {left} ]; do :; done"
    runner = start(*shell(text), user=AS_NOBODY)
    runner.go()
    pid = int(runner.next("survivors"))
    assert pid == int(written(left))
    assert runner.ended() == 0
    try:
        runner.vanish()
        runner.watchdog.wait(TIMEOUT_S)
        assert not runner.was_released.exists(), "that would tell other nodes that nothing runs any more"
        assert is_running(pid)
        assert f"polity: cannot kill sleep (process {pid}, user root). " in capfd.readouterr().err
    finally:
        os.kill(pid, signal.SIGKILL)


@pytest.mark.slow
@WITHOUT_TERMINAL
def test_injected_bug_the_role_is_released_despite_survivors(start, tmp_path, sudo, capfd, monkeypatch):
    monkeypatch.setenv("IGNORES_SURVIVORS", "yes")
    with pytest.raises(AssertionError, match="that would tell other nodes"):
        test_a_process_of_another_user_is_reported_and_the_role_is_not_released(start, tmp_path, sudo, capfd)


@pytest.mark.parametrize("closed", ["", "2>&-", ">&- 2>&-"])
def test_when_the_runner_dies_the_command_is_terminated_and_the_role_released(
    start: Start, closed: str
) -> None:
    runner = start("/bin/sleep", "60", user=("sh", "-c", f'exec "$@" {closed}', "-"))
    pid = runner.go()
    runner.vanish()
    wait_until_gone(pid)
    runner.watchdog.wait(TIMEOUT_S)
    assert runner.was_released.exists()


def test_when_the_runner_dies_after_the_command_the_role_is_also_released(start: Start) -> None:
    runner = start("/bin/true")
    runner.go()
    assert runner.ended() == 0
    runner.vanish()
    runner.watchdog.wait(TIMEOUT_S)
    assert runner.was_released.exists()


def test_signals_do_not_terminate_the_watchdog(start: Start) -> None:
    runner = start("/bin/sleep", "60")
    pid = runner.go()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        runner.watchdog.send_signal(number)
    runner.order("stop")
    assert runner.ended() == -signal.SIGTERM, pid


def test_a_short_kill_grace_leaves_time_to_signal_leftover_processes(start: Start) -> None:
    runner = start(*shell("sleep 60 &"), kill_grace_s=0.3)
    runner.go()
    runner.next("left")
    assert runner.ended() == 0
