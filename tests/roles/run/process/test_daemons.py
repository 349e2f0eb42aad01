"""Which processes outside the command's session count as daemons."""

import os
import signal
import subprocess

import pytest

from polity_cli.roles.run.process.daemons import without_daemons


@pytest.fixture
def detached():
    """Returns a process whose session has lost its leader, and whose streams are all /dev/null."""
    script = "sh -c 'echo $$; exec sleep 600 >/dev/null' 2>/dev/null &"
    pid = int(subprocess.check_output(["sh", "-c", script], start_new_session=True))
    yield pid
    os.kill(pid, signal.SIGKILL)


def test_a_process_that_cannot_be_inspected_is_no_daemon(detached, monkeypatch):
    """An ordinary user cannot see the streams of what `sudo` has left behind."""
    assert without_daemons([detached], [os.getsid(0)]) == []

    def refuse(path):
        raise PermissionError(path)

    monkeypatch.setattr(os, "readlink", refuse)
    assert without_daemons([detached], [os.getsid(0)]) == [detached]


def test_a_step_is_no_daemon_once_the_leader_of_its_session_has_been_killed():
    command = ["sh", "-c", "exec 3>&1 <&- >&- 2>&-; sleep 600 & echo $! >&3; wait"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as leader:
        try:
            step = int(leader.stdout.readline())
            assert without_daemons([leader.pid, step], [os.getsid(0)]) == []
            os.kill(leader.pid, signal.SIGKILL)  # it keeps its session until it is reaped
            assert step in without_daemons([leader.pid, step], [os.getsid(0)])
            assert without_daemons([step], [os.getsid(0)]) == [step]
        finally:
            os.killpg(leader.pid, signal.SIGKILL)
