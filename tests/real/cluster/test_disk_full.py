"""A node with a full disk: its voter stops answering, commands explain why, and no data is lost."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from polity_cli.roles.watch.outbox import pending_changes
from tests.real.cluster.commands import NO_QUORUM, OK, UNFIT, UNKNOWN, VACANT, ask, dump
from tests.real.cluster.runs import TIGHT, clock, end, last_alive, pid_in, running
from tests.real.cluster.watchers import lines, watching
from tests.support.disks import fill, make_room, small_disk
from tests.support.needs import demand

FULL = "No space left on device"

# Runs `polity` so that it fails to write the term into its lock file, as with a disk that just became full.
LATE = """
import errno, os
from polity_cli.cli.main import main
from polity_cli.roles.run import run_locks

shipped = run_locks.RunLock.write

def write(self, role, term):
    if term:
        raise run_locks.unwritable(self.path, OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
    shipped(self, role, term)

run_locks.RunLock.write = write
main()
"""


class Small(NamedTuple):
    """A cluster of three nodes. n1 keeps its state on a small disk."""

    nodes: DevCluster

    def fill(self) -> None:
        fill(self.nodes["n1"].state_dir)

    def make_room(self) -> None:
        make_room(self.nodes["n1"].state_dir)


@pytest.fixture(scope="module")
def disks() -> Iterator[Small]:
    if os.geteuid():
        demand("only root mounts a disk")
    with DevCluster(3, voters="agent") as nodes:
        n1 = nodes["n1"]
        with small_disk(n1):
            answer = ask(n1, "found", "--expect", "3", "--min-votes", "2", "--wait")
            assert (answer.code, answer.data["quorum"]) == (OK, 2), answer
            try:
                yield Small(nodes)
            finally:
                n1.kill()


@pytest.fixture
def small(disks: Small) -> Small:
    """The cluster that these tests share, healed and with free disk space. Use a role of your own."""
    disks.make_room()
    disks.nodes.heal()
    return disks


@pytest.mark.slow
def test_a_voter_does_not_answer_while_its_disk_is_full(small: Small) -> None:
    n1, n2, n3 = small.nodes.nodes
    assert ask(n2, "elect", "held").code == OK
    before = n1.voter_pid
    small.fill()
    # The voter still saves and answers what fits into the blocks that its log already has.
    for number in range(40):
        answer = ask(n2, "elect", f"role-{number}")
        assert answer.code == OK, answer
        if "did not answer a message (1 so far)" in n1.voter_log.read_text():
            break
    assert "the disk is full. free some space on that file system" in n1.voter_log.read_text()
    n3.kill()
    for verb in ("elect", "recall"):
        answer = ask(n2, verb, "held" if verb == "recall" else "another", "--timeout", "2")
        assert answer.code in (NO_QUORUM, UNKNOWN), answer
        assert "n1" in answer.data["silent"], "a voter must not answer before it has saved"
    small.make_room()
    wait_for(lambda: ask(n2, "elect", "yet another", "--timeout", "10").code == OK, 60, "it to vote again")
    assert ask(n1, "who", "yet another").data["holder"] == "n2"
    assert n1.voter_pid == before, "the voter needed no restart"


@pytest.mark.slow
def test_polity_run_starts_nothing_with_a_full_disk(small: Small, tmp_path: Path) -> None:
    n1, n2, _ = small.nodes.nodes
    started = tmp_path / "started"
    command = ("--", "/bin/sh", "-c", f"touch {started}")
    small.fill()
    for wait in ((), ("--wait",)):
        with running(n1, "job", *wait, *command) as run:
            code, _, err = end(run)
        assert (code, FULL in err, "free some space" in err) == (UNFIT, True, True), err
    assert ask(n2, "elect", "job").code == OK, "n1 must not have stood for the role"
    assert ask(n2, "resign", "job").code == OK
    small.make_room()
    words = [sys.executable, "-c", LATE, "run", "job", *command]
    late = subprocess.run(words, env=n1.env, capture_output=True, text=True, timeout=60, check=False)
    assert (late.returncode, FULL in late.stderr) == (UNFIT, True), late
    who = ask(n2, "who", "job")
    assert (who.code, who.data["term"]) == (VACANT, 4), "it was won, and given back"
    assert not started.exists()


@pytest.mark.slow
def test_a_running_command_survives_a_full_disk(small: Small, tmp_path: Path) -> None:
    n1, n2, _ = small.nodes.nodes
    started, report = tmp_path / "started", tmp_path / "report"
    report.symlink_to("/dev/full")
    with running(n1, "work", *TIGHT, "--report", str(report), "--", *clock(started)) as run:
        pid = pid_in(started)
        small.fill()
        went_on(run, seconds=5.0)
        os.kill(pid, signal.SIGKILL)
        code, _, err = end(run)
    assert code == 128 + signal.SIGKILL
    assert f"the report {report} cannot be written: {FULL}" in err
    assert "cannot confirm that" not in err, "its own voter is not asked for that"
    last_alive(started)
    assert ask(n2, "who", "work").code == VACANT


def went_on(run: subprocess.Popen[str], *, seconds: float) -> None:
    """Whether it runs longer than it could without a confirmation by a quorum."""
    with pytest.raises(subprocess.TimeoutExpired):
        run.wait(seconds)


@pytest.mark.slow
def test_a_watcher_with_a_full_disk_loses_no_change(small: Small, tmp_path: Path) -> None:
    n1, n2, _ = small.nodes.nodes
    reported, log = tmp_path / "reported", tmp_path / "log"
    state = f"{n1.state_dir}/watch"
    words = ("watch", "watched", "--every", "0.5", "--state", state)
    command = f"echo $POLITY_TERM $POLITY_HOLDER >>{reported}"
    with watching(n1, log, *words, "--exec", command) as watch:
        assert ask(n2, "elect", "watched").code == OK
        wait_for(lambda: lines(reported) == ["1 n2"], 30, "the first change to be delivered")
        small.fill()
        assert ask(n2, "recall", "watched").code == OK
        wait_for(lambda: "polity: cannot report changes: " in log.read_text(), 30, "the watcher to report it")
        assert FULL in log.read_text()
        assert "free some disk space" in log.read_text()
        assert lines(reported) == ["1 n2"], "a change that is not saved must not be delivered"
        small.make_room()
        wait_for(lambda: lines(reported) == ["1 n2", "2"], 30, "the change to be delivered")
        # One thread delivers the change while the one that saved it is still disconnecting.
        wait_for(lambda: "polity: changes are saved again" in log.read_text(), 30, "the watcher to report it")
        # Only the command's exit confirms a delivery. One that TERM interrupts is rightly repeated.
        wait_for(lambda: pending_changes(state)["exec"] == 0, 30, "the delivery to be confirmed")
        watch.terminate()
        assert watch.wait(30) == 128 + signal.SIGTERM
        assert ask(n2, "elect", "watched").code == OK
    with watching(n1, log, *words, "--exec", command):
        wait_for(lambda: lines(reported)[-1:] == ["3 n2"], 30, "the next change to be delivered")
    assert lines(reported) == ["1 n2", "2", "3 n2"]


@pytest.mark.slow
def test_an_agent_that_starts_on_a_full_disk_votes_once_there_is_room(small: Small) -> None:
    n1, n2, n3 = small.nodes.nodes

    def start_and_wait() -> None:
        n1.voter_log.write_text("")
        n1.start_voter()
        wait_for(lambda: n1.voter_log.read_text().count("the disk is full") >= 2, 60, "a second attempt")

    n1.kill_voter()
    dump(n1)  # closing the ledger deletes its log, as an orderly stop does
    small.fill()
    start_and_wait()
    os.kill(n1.voter_pid, signal.SIGTERM)
    wait_for(lambda: n1.voter_pid is None, 30, "the waiting agent to stop")
    assert n1.voter_log.read_text().endswith("stopped\n")

    start_and_wait()
    assert ask(n1, "elect", "meanwhile").code == OK
    small.make_room()
    wait_for(lambda: "voting as" in n1.voter_log.read_text(), 60, "it to vote")
    n3.kill_voter()
    assert ask(n2, "elect", "afterwards", "--wait", "--timeout", "60").code == OK
