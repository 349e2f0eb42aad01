"""Health checks, time limits and requests to stop, with real processes and without a cluster."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.roles.run.holding import runner as runner_module
from polity_cli.roles.run.spec import Bounds, HealthCheck
from polity_cli.roles.run.work import Ended
from polity_cli.system import processes
from polity_cli.system.processes import children, is_running
from tests.roles.run.process.watchdogs import shell, written
from tests.roles.run.specs import make_runner, run

TERM = 128 + signal.SIGTERM
SLEEP = ("sleep", "60")


@pytest.fixture(autouse=True)
def _checkers_exit() -> Iterator[None]:
    """A run leaves it to init to reap its checker."""
    earlier = set(children(os.getpid()))
    yield
    wait_for(lambda: not any(map(is_running, set(children(os.getpid())) - earlier)), 20, "checkers to exit")
    for child in set(children(os.getpid())) - earlier:
        with suppress(ChildProcessError):
            os.waitpid(child, 0)


def quick(command: str, **options: float) -> HealthCheck:
    return HealthCheck(command, interval_s=0.01)._replace(**options)


def counted(folder: Path, *failing: int) -> str:
    """A check that fails at these of its runs."""
    numbers = "|".join(map(str, failing))
    return f"cd {folder}; echo >>runs; n=$(wc -l <runs); case $n in {numbers}) echo run $n; exit 1;; esac"


def hanging(folder: Path) -> str:
    """A check that hangs in two processes, of which one has left its process group."""
    return f"cd {folder}; setsid sleep 60 & echo $$ $! >new; mv new pids; echo connecting; exec sleep 60"


def wait_until_gone(pids: list[str]) -> None:
    wait_for(lambda: not any(is_running(int(pid)) for pid in pids), 20, "the check to be killed")


def test_only_failures_in_a_row_stop_the_command(caplog, tmp_path: Path) -> None:
    ended = run(make_runner(tmp_path, *SLEEP, health=quick(counted(tmp_path, 1, 2, 4, 5, 6, 7))))
    assert ended == Ended(TERM, unhealthy="the check ended with 1: run 6")
    warning = (
        "job failed a health check, and will be stopped after 3 failures in a row: the check ended with 1"
    )
    assert [text for text in caplog.messages if "health" in text] == [
        f"{warning}: run 1",
        "job passes its health check again",
        f"{warning}: run 4",
        "job is unhealthy on n1: the check ended with 1: run 6. The command is being stopped",
    ]


def test_the_start_period_lasts_until_the_first_success(tmp_path: Path) -> None:
    check = quick(counted(tmp_path, 1, 2, 4), retries=1, start_period_s=600)
    assert run(make_runner(tmp_path, *SLEEP, health=check)).unhealthy.endswith("run 4")


@pytest.mark.parametrize(
    ("command", "why"),
    [
        ("exit 3", "ended with 3"),
        ("kill -9 $$", "ended with 137"),
        (r"seq 100000; printf 'a\033[0m \377\n\n' >&2; false", "ended with 1: a [0m \ufffd"),
        ("cat; echo $POLITY_ROLE $POLITY_TERM $POLITY_NODE; false", "ended with 1: job 7 n1"),
        ("sleep 60 & echo left; false", "ended with 1: left"),
    ],
)
@pytest.mark.slow
def test_the_reason_has_the_last_line_of_the_check(capfd, tmp_path: Path, command: str, why: str) -> None:
    check = quick(command, retries=1, start_period_s=0.05)
    assert run(make_runner(tmp_path, *SLEEP, health=check)).unhealthy == f"the check {why}"
    assert capfd.readouterr().out == ""


def test_a_hung_check_fails_and_is_killed_with_its_children(tmp_path: Path) -> None:
    check = quick(hanging(tmp_path), retries=1, timeout_s=1)
    assert run(make_runner(tmp_path, *SLEEP, health=check)).unhealthy == "the check took over 1 s: connecting"
    assert not any(is_running(int(pid)) for pid in written(tmp_path / "pids").split())


def test_a_check_that_hangs_does_not_delay_the_end(tmp_path: Path) -> None:
    command = shell(f"until [ -e {tmp_path}/pids ]; do sleep 0.02; done; exit 4")
    assert run(make_runner(tmp_path, *command, health=quick(hanging(tmp_path), timeout_s=600))) == Ended(4)
    wait_until_gone(written(tmp_path / "pids").split())


def test_a_check_dies_with_polity(tmp_path: Path) -> None:
    program = (
        "import sys; from polity_cli.roles.run.spec import HealthCheck\n"
        "from polity_cli.roles.run.process.checker import Checker\n"
        "Checker(HealthCheck(sys.argv[1], 0.01, 600), {}).read()"
    )
    with subprocess.Popen([sys.executable, "-c", program, hanging(tmp_path)]) as polity:
        pids = written(tmp_path / "pids").split()
        polity.kill()
    wait_until_gone(pids)


def test_a_command_does_not_keep_running_without_its_health_check(tmp_path: Path) -> None:
    check = quick(f"sleep 60 & echo $$ $! >{tmp_path}/pids; kill -9 $PPID; wait")
    ended = run(make_runner(tmp_path, *SLEEP, health=check))
    assert ended.unhealthy == "the process that runs the checks was killed"
    wait_until_gone(written(tmp_path / "pids").split())


@pytest.mark.parametrize("trap", ["exit 0", ""], ids=["it ends well", "it needs KILL"])
def test_a_command_that_reaches_its_time_limit_exits_with_124(tmp_path: Path, trap: str) -> None:
    command = shell(f"trap '{trap}' TERM; sleep 60")
    ended = run(make_runner(tmp_path, *command, bounds=Bounds(600, 1200, 0.2), max_runtime_s=0.3))
    assert ended == Ended(124, timed_out_s=0.3)


@pytest.mark.slow
def test_a_command_that_has_ended_in_time_keeps_its_exit_code(tmp_path: Path) -> None:
    """The limit passes, and checks fail, while polity stops what the command has left behind."""
    left = f"trap 'echo >{tmp_path}/over; sleep 1.2; exit' TERM; echo >{tmp_path}/up; sleep 60 & wait"
    command = shell(f"({left}) & until [ -e {tmp_path}/up ]; do sleep 0.01; done")
    runner = make_runner(tmp_path, *command, max_runtime_s=0.01, health=quick("false", retries=1))
    runner.start(lambda: 0)
    wait_for((tmp_path / "over").exists, 20, "the command to end")
    assert runner.wait() == Ended(0)
    runner._watchdog.close()


@pytest.mark.slow
def test_a_stopped_watchdog_does_not_keep_an_unhealthy_command_running(tmp_path: Path) -> None:
    command = shell(f"kill -STOP $PPID; echo $$ >{tmp_path}/pid; exec sleep 600")
    check = quick(f"test ! -s {tmp_path}/pid", retries=1)
    ended = run(make_runner(tmp_path, *command, bounds=Bounds(5, 600, 0.1), health=check))
    assert ended.lost == "the watchdog of its command was killed"
    wait_until_gone([written(tmp_path / "pid")])


@pytest.mark.parametrize("code", [0, 1])
def test_a_command_that_shuts_down_is_stopped_and_not_unhealthy(tmp_path: Path, code: int) -> None:
    slowly = f"touch {tmp_path}/down; sleep 0.3; exit {code}"
    command = shell(f"trap '{slowly}' TERM; kill {os.getpid()}; while :; do sleep 0.02; done")
    check = quick(f"test ! -e {tmp_path}/down", retries=1)
    assert run(make_runner(tmp_path, *command, health=check)) == Ended(code, stopped_by=signal.SIGTERM)


def test_a_stop_signal_is_recorded_even_if_the_command_is_already_being_stopped(tmp_path: Path) -> None:
    """Otherwise a job with --retries would start again."""
    trap = f'trap "" TERM; kill {os.getpid()}; exit'
    command = shell(f"trap '{trap}' TERM; echo >{tmp_path}/up; while :; do sleep 0.02; done")
    check = quick(f"test ! -e {tmp_path}/up", retries=1)
    ended = run(make_runner(tmp_path, *command, health=check))
    assert (ended.stopped_by, ended.reason) == (signal.SIGTERM, "unhealthy: the check ended with 1")


@pytest.mark.parametrize(("soon_s", "stopped_by"), [(60, signal.SIGHUP), (0, 0)], ids=["soon", "much later"])
def test_a_crash_long_after_a_reload_is_not_treated_as_a_stop(
    tmp_path: Path, monkeypatch, soon_s, stopped_by
) -> None:
    monkeypatch.setattr(runner_module, "EXIT_AFTER_SIGNAL_S", soon_s)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # nohup(1) may have started the tests
    command = shell(f"trap 'exit 1' HUP; kill -HUP {os.getpid()}; while :; do sleep 0.02; done")
    assert run(make_runner(tmp_path, *command)) == Ended(1, stopped_by=stopped_by)


def test_a_shell_that_was_left_behind_gets_its_signal_before_its_child_ends(tmp_path, monkeypatch) -> None:
    """Otherwise its `wait` returns, and it exits without its trap."""
    shipped = processes.signal_all

    def youngest_first(pids, number):
        for pid in sorted(pids, reverse=True):
            shipped([pid], number)
            time.sleep(0.1)

    monkeypatch.setattr(processes, "signal_all", youngest_first)
    child = f'sh -c "echo >{tmp_path}/up; exec sleep 60"'
    left = f"trap 'echo >{tmp_path}/over; exit' TERM; {child} & wait; :"
    command = shell(f"({left}) & until [ -e {tmp_path}/up ]; do sleep 0.01; done")
    assert run(make_runner(tmp_path, *command)) == Ended(0)
    assert (tmp_path / "over").exists()
