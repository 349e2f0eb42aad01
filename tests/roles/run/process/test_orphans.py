"""Which children of the runner count as processes of its command when the watchdog is dead."""

import os
import signal
import subprocess

from polity_cli.roles.run.process.orphans import Orphans
from polity_cli.system import processes
from polity_cli.system.processes import is_running
from tests.support.ledgers import Child


def daemon():
    """Start a process that loses its parent, and return its ID."""
    return int(subprocess.check_output(["sh", "-c", "setsid sleep 60 >&- & echo $!"]))


def test_only_orphans_that_appear_after_the_watchdog_was_last_seen_alive_are_killed():
    def work(pipe):  # in a child, because it adopts orphans for good
        orphans = Orphans(watchdog=0)
        unrelated = daemon()
        orphans.note_unrelated()
        pipe.send(orphans.kill())
        of_command = daemon()
        pipe.send((orphans.kill(), is_running(of_command), is_running(unrelated)))
        os.kill(unrelated, signal.SIGKILL)

    with Child(work) as child:
        assert child.receive_rest() == [None, ([], False, True)]


def test_an_orphan_that_appears_while_the_watchdog_is_exiting_is_killed(monkeypatch):
    """The kernel marks the watchdog as exiting, and stops giving it orphans, before it becomes a zombie."""

    def work(pipe):
        watchdog = subprocess.Popen(["true"])
        orphans = Orphans(watchdog.pid)
        os.waitid(os.P_PID, watchdog.pid, os.WEXITED | os.WNOWAIT)
        of_command = daemon()
        with monkeypatch.context() as patch:
            patch.setattr(processes, "state_of", lambda _: "R")
            orphans.note_unrelated()
        watchdog.wait()
        pipe.send((orphans.kill(), is_running(of_command)))

    with Child(work) as child:
        assert child.receive() == ([], False)


def test_an_earlier_child_keeps_its_exit_status_for_the_code_that_started_it():
    def work(pipe):
        earlier = subprocess.Popen(["sh", "-c", "exit 3"])
        os.waitid(os.P_PID, earlier.pid, os.WEXITED | os.WNOWAIT)
        Orphans(watchdog=0).note_unrelated()
        pipe.send(earlier.wait())

    with Child(work) as child:
        assert child.receive() == 3
