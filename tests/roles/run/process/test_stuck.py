"""A scheduled job lasts while one of its processes cannot be killed, but never outlasts its role."""

import os
import signal

import pytest

from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import is_running
from tests.roles.run.process.watchdogs import WITHOUT_TERMINAL, shell, written
from tests.support.privileges import AS_NOBODY

pytestmark = [pytest.mark.slow, WITHOUT_TERMINAL]


@pytest.fixture
def with_root_step(start, tmp_path, sudo, monkeypatch):
    """Starts a command that leaves a process of root, and returns the runner and that process."""
    monkeypatch.setenv("AWAITS_SURVIVORS", "yes")
    pids = []

    def run(prefix=""):
        left = tmp_path / "left"
        text = f"{sudo} {prefix} sh -c 'echo $$ >{left}; exec sleep 600' & until [ -s {left} ]; do :; done"
        runner = start(*shell(text), user=AS_NOBODY, kill_grace_s=0.1)
        runner.go(for_s=600)
        pids.append(int(written(left)))
        return runner, pids[0]

    yield run
    for pid in filter(is_running, pids):
        os.kill(pid, signal.SIGKILL)


def test_the_command_ends_when_the_process_has_exited(with_root_step):
    runner, pid = with_root_step()
    assert runner.next("stuck") == str(pid)
    runner.order("end")  # --max-runtime does not end the wait
    os.kill(pid, signal.SIGKILL)
    assert runner.ended() == 0


def test_a_lost_role_ends_the_wait(with_root_step):
    runner, pid = with_root_step()
    runner.next("stuck")
    runner.order("stop")
    assert runner.next("survivors") == str(pid)


def test_the_deadline_ends_the_wait(with_root_step):
    runner, pid = with_root_step()
    runner.next("stuck")
    runner.order(f"until {boottime_s()}")
    runner.next("stopping")
    assert runner.next("survivors") == str(pid)


def test_a_daemon_is_not_awaited(with_root_step):
    runner, pid = with_root_step("setsid")
    assert runner.next("survivors") == str(pid)
