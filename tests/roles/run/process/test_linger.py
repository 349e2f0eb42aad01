"""The processes that a command leaves behind get time, but never outlast the role."""

import fcntl
import signal
import sys
import termios
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import is_running
from tests.roles.run.process.watchdogs import TIMEOUT_S, Runner, Start, shell, wait_until_gone, written


def with_child(start: Start, tmp_path: Path, linger_s: float) -> tuple[Runner, int]:
    """Start a command that leaves an endless child, and wait until the command itself has ended."""
    runner = start(*shell(f"sleep 600 & echo $! >{tmp_path}/child"), linger_s=linger_s)
    wait_until_gone(runner.go(for_s=600))
    return runner, int(written(tmp_path / "child"))


def test_a_child_finishes_before_the_run_ends(start: Start, tmp_path: Path) -> None:
    runner = start(*shell(f"sh -c 'sleep 0.6; touch {tmp_path}/sent' & exit 3"), linger_s=600)
    runner.go()
    assert runner.ended() == 3
    assert (tmp_path / "sent").exists()


def test_a_child_that_takes_too_long_is_reported_and_terminated(start: Start, tmp_path: Path) -> None:
    runner, child = with_child(start, tmp_path, linger_s=0.1)
    assert f"(process {child})" in runner.next("cut")
    assert runner.ended() == 0
    assert not is_running(child)


@pytest.mark.parametrize("order", ["stop", "end", f"signal {signal.SIGTERM:d}"])
def test_a_stop_request_ends_the_wait_for_a_child(
    start: Start, tmp_path: Path, order: str, callers_group: int
) -> None:
    runner, child = with_child(start, tmp_path, linger_s=600)
    if callers_group:
        runner.next("exited")
        runner.order("synced")
    runner.order(f"until {boottime_s() + 600}")
    wait_until_lingering(runner)
    runner.order(order)
    assert f"(process {child})" in runner.next("cut")
    assert runner.ended() == 0
    assert not is_running(child)


def wait_until_lingering(runner: Runner) -> None:
    """After reading an order that was sent after the command's end, the watchdog sees that end first."""
    wait_for(lambda: not unread_bytes(runner.orders), TIMEOUT_S, "the watchdog to read its orders")


def unread_bytes(pipe: int) -> int:
    return int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder)


def test_a_child_is_terminated_at_the_deadline_of_the_role(start: Start, tmp_path: Path) -> None:
    runner, child = with_child(start, tmp_path, linger_s=600)
    runner.order(f"until {boottime_s()}")
    runner.next("stopping")
    assert f"(process {child})" in runner.next("cut")
    assert runner.ended() == 0
    assert not is_running(child)


def test_a_child_is_terminated_with_the_runner(start: Start, tmp_path: Path) -> None:
    runner, child = with_child(start, tmp_path, linger_s=600)
    runner.vanish()
    wait_until_gone(child)
    assert runner.watchdog.wait(TIMEOUT_S) == 0
    assert runner.was_released.exists()


def test_a_daemon_does_not_delay_a_lock_but_runs_until_the_others_finish(
    start: Start, tmp_path: Path
) -> None:
    daemon = f"setsid sleep 600 & echo $! >{tmp_path}/daemon"
    runner = start(*shell(f"{daemon}; (sleep 1; kill -0 $! && touch {tmp_path}/served) &"), linger_s=600)
    runner.go(for_s=600)
    assert f"(process {written(tmp_path / 'daemon').strip()})" in runner.next("left")
    assert runner.ended() == 0
    assert (tmp_path / "served").exists()


def test_a_child_whose_input_a_daemon_has_inherited_is_no_daemon(start: Start) -> None:
    runner = start(*shell("(setsid sleep 600 &) | sleep 600 &"), linger_s=1)
    runner.go(for_s=600)
    assert runner.next("cut").count("(process") == 1
    assert runner.ended() == 0


def test_a_child_that_detaches_after_the_exit_is_a_daemon(start: Start) -> None:
    runner = start(*shell("(sleep 0.5; exec setsid sleep 600) &"), linger_s=600)
    runner.go(for_s=600)
    runner.next("left")
    assert runner.ended() == 0


def test_a_lock_does_not_wait_for_the_children_of_a_killed_command(start: Start) -> None:
    runner = start(*shell("sleep 600 & kill -9 $$"), linger_s=600)
    runner.go(for_s=600)
    runner.next("left")
    assert runner.ended() != 0
