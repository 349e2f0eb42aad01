"""`polity run` on real agents: a command runs only while its node holds the role."""

import json
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from polity_cli.system.process_stat import stat_field
from polity_cli.system.processes import children, is_running
from tests.real.cluster.commands import KINDS, LOST, NO, NO_QUORUM, OK, UNKNOWN, VACANT, ask, bootstrapped
from tests.real.cluster.runs import (
    TIGHT,
    clock,
    end,
    last_alive,
    pid_in,
    running,
    start_in,
    start_of_successor,
    starts,
)
from tests.real.netns.supervised_runs import BEHIND_A_SHELL
from tests.support.clusters import ClusterFactory
from tests.support.privileges import AS_NOBODY
from tests.support.shapes import mismatches
from tests.support.terminals import tty as tty

pytestmark = pytest.mark.slow

USAGE = 2


@pytest.fixture
def nodes(cluster: ClusterFactory) -> DevCluster:
    return bootstrapped(cluster(3, voters="agent"))


@pytest.fixture
def shared(shared_cluster: ClusterFactory) -> DevCluster:
    """For tests that stop no node. Each has a role of its own."""
    return bootstrapped(shared_cluster(3, voters="agent"))


def read_until(fd: int, text: bytes) -> None:
    data = b""
    while text not in data:
        data += os.read(fd, 4096)


def runner_of(run: subprocess.Popen[str]) -> int:
    has_terminal = stat_field(run.pid, 7) != 0
    [runner] = children(run.pid) if has_terminal else [run.pid]
    return runner


def watchdog_of(run: subprocess.Popen[str]) -> int:
    [watchdog] = children(runner_of(run))
    return watchdog


@pytest.mark.release
def test_the_watchdog_is_started_during_an_election_but_not_for_a_standby(nodes: DevCluster) -> None:
    n1, n2, n3 = nodes.nodes
    for node in (n2, n3):
        os.kill(node.voter_pid, signal.SIGSTOP)
    with running(n1, "job", "--keep", "--", "/bin/sh", "-c", "echo $PPID") as run:
        wait_for(
            lambda: any(n1.state_dir.rglob("*.run")), 10, "the lock, which follows the probe of the disk"
        )
        wait_for(lambda: any(children(run.pid)), 10, "the watchdog, before a quorum can answer")
        watchdog = watchdog_of(run)
        for node in (n2, n3):
            os.kill(node.voter_pid, signal.SIGCONT)
        assert end(run)[:2] == (OK, f"{watchdog}\n")
    with running(n2, "job", "--wait", "--", "true") as run:
        assert run.stderr is not None
        read_until(run.stderr.fileno(), b"standing by")
        assert not any(children(run.pid))


def test_a_command_receives_its_term_and_returns_its_exit_code(shared: DevCluster, tmp_path: Path) -> None:
    n1, n2, _ = shared.nodes
    report = tmp_path / "report"
    text = 'echo "$POLITY_ROLE $POLITY_TERM $POLITY_NODE"; exit 7'
    with running(
        n1, "report", "--reason", "nightly", "--report", str(report), "--", "/bin/sh", "-c", text
    ) as run:
        assert end(run) == (7, "report 1 n1\n", "")
    reasons = [row["reason"] for row in ask(n2, "log", "report").data["tenures"]]
    assert reasons == ["nightly", "the command ended with 7"]
    outcome = json.loads(report.read_text())
    assert mismatches(outcome) == []
    assert (outcome["outcome"], outcome["term"], outcome["exit_code"], outcome["given_back"]) == (
        "ran",
        1,
        7,
        True,
    )
    assert ask(n2, "who", "report").code == VACANT
    with running(n2, "report", "--keep", "--", "/bin/sh", "-c", "kill -TERM $$") as run:
        assert end(run)[0] == 128 + signal.SIGTERM
    kept = ask(n1, "who", "report").data
    assert (kept["holder"], kept["term"]) == ("n2", 3)
    with running(n2, "report", "--", "/bin/sh", "-c", "echo $POLITY_TERM") as run:
        assert end(run) == (0, "5\n", ""), "each run must have its own term"
    for program, code in (("none-such", 127), ("/etc/passwd", 126)):
        with running(n1, "report", "--keep", "--report", str(report), "--", program) as run:
            ended, _, err = end(run)
        assert (ended, err.count(program)) == (code, 1)
        outcome = json.loads(report.read_text())
        assert (outcome["outcome"], outcome["given_back"], program in outcome["reason"]) == (
            "not_started",
            False,
            True,
        )
        assert ask(n2, "who", "report").data["term"] == 6, "there must be no new election"
    script = tmp_path / "script"
    script.write_text("#!/etc/passwd")  # only the kernel finds that this is no program
    script.chmod(0o755)
    with running(n1, "report", "--slot-id", "1", "--report", str(report), "--", str(script)) as run:
        ended, _, err = end(run)
    assert (ended, "the run for 1 can still be started" in err) == (126, True)
    assert json.loads(report.read_text())["given_back"]
    with running(n2, "report", "--slot-id", "1", "--", "echo", "ran") as run:
        assert end(run) == (OK, "ran\n", ""), "the slot is free for others"


def test_one_node_runs_the_command_and_others_exit_or_wait(shared: DevCluster, tmp_path: Path) -> None:
    n1, n2, _ = shared.nodes
    started = tmp_path / "started"
    with running(n1, "single", "--", *clock(started)) as first:
        pid_in(started)
        with running(n2, "single", "--", "true") as other:
            code, _, err = end(other)
        assert (code, "n1 holds single (term 1)" in err) == (NO, True)
        with running(n2, "single", "--conflict-exit-code", "0", "--", "false") as other:
            assert end(other) == (0, "", "")
        with running(n2, "single", "--conflict-exit-code", "75", "--", "true") as other:
            assert end(other)[0] == 75
        with running(n1, "single", "--", "true") as twin:
            code, _, err = end(twin)
        assert (code, "another `polity run` of single is already running on n1" in err) == (NO, True)
        with running(n2, "single", "--wait", "--check", "0.5", "--", "/bin/sh", "-c", "echo mine") as waiting:
            assert waiting.stderr is not None
            assert waiting.stderr.readline() == "polity: standing by for single: n1 holds single (term 1)\n"
            # The shell receives INT too, before or after it is killed.
            first.send_signal(signal.SIGINT)
            with suppress(ProcessLookupError):
                os.kill(pid_in(started), signal.SIGKILL)
            assert end(first)[0] in (128 + signal.SIGKILL, 128 + signal.SIGINT)
            code, out, _ = end(waiting)
            assert (code, out) == (0, "mine\n")


def test_the_role_is_released_after_a_second_signal(shared: DevCluster, tmp_path: Path) -> None:
    """Like Ctrl-C pressed twice: the second signal is meant for the command."""
    n1, n2, _ = shared.nodes
    for _ in range(3):
        (tmp_path / "started").unlink(missing_ok=True)
        with running(
            n1, "twice", "--", "/bin/sh", "-c", f"echo $$ >{tmp_path}/started; exec sleep 60"
        ) as run:
            pid = pid_in(tmp_path / "started")
            run.terminate()
            wait_for(lambda pid=pid: not is_running(pid), 20, "the command to end")
            run.terminate()
            assert end(run) == (128 + signal.SIGTERM, "", "")
        assert ask(n2, "who", "twice").code == VACANT


@pytest.mark.release
def test_a_blocked_stderr_does_not_prevent_polity_run_from_exiting(nodes: DevCluster, tmp_path: Path) -> None:
    """Ctrl-S can block a terminal. A run that waited for it would keep the role forever."""
    n1, n2, _ = nodes.nodes
    unread, full = os.pipe()
    os.set_blocking(full, False)
    with suppress(BlockingIOError):
        while True:
            os.write(full, bytes(4096))
    os.set_blocking(full, True)
    words = [sys.executable, "-m", "polity_cli", "run", "job", *TIGHT, "--", *clock(tmp_path / "started")]
    with ExitStack() as stack:
        stack.callback(os.close, unread)
        stack.callback(os.close, full)
        for is_killed in (False, True):
            (tmp_path / "started").unlink(missing_ok=True)
            run = stack.enter_context(subprocess.Popen(words, env=n1.env, stderr=full))
            stack.callback(run.kill)
            pid_in(tmp_path / "started")
            if is_killed:
                run.kill()  # the process that gives the role back writes to stderr too
            else:
                assert ask(n2, "recall", "job").code == OK
                assert run.wait(30) == LOST
        with running(n1, "job", "--wait", "--", "echo", "again") as run_again:
            assert end(run_again)[:2] == (0, "again\n")


def test_a_second_run_on_the_same_node_exits_at_once(shared: DevCluster, tmp_path: Path) -> None:
    """Like on any other node. If it waited, the job would run twice."""
    text = f"echo $$ >{tmp_path}/started; until [ -e {tmp_path}/enough ]; do sleep 0.1; done"
    with running(shared["n1"], "twin", "--", "/bin/sh", "-c", text) as first:
        pid_in(tmp_path / "started")
        elsewhere = ("--state-dir", str(tmp_path / "another user's"))
        with (
            running(shared["n1"], "twin", "--", "true") as twin,
            running(shared["n1"], "twin", *elsewhere, "--", "true") as other,
        ):
            assert (end(twin)[0], end(other)[0]) == (NO, NO)
        (tmp_path / "enough").touch()
        assert end(first)[0] == OK


def test_runs_with_other_settings_on_the_same_node_exclude_each_other(
    shared: DevCluster, tmp_path: Path
) -> None:
    n1 = shared["n1"]
    host, _, port = n1.rpc_addr.partition(":")
    other = ("--state-dir", str(tmp_path / "state"), "--rpc-addr", f"{int(IPv4Address(host))}:{port}")
    with running(n1, "local", "--", *clock(tmp_path / "started")) as first:
        pid_in(tmp_path / "started")
        with running(n1, "local", *other, "--", "true") as twin:
            code, _, err = end(twin)
        assert (code, "another `polity run` of local is already running on n1" in err) == (NO, True)
        assert first.poll() is None


def test_a_recall_stops_the_command_immediately(
    shared: DevCluster, tmp_path: Path, tty: tuple[str, ...]
) -> None:
    n1, n2, _ = shared.nodes
    started, report = tmp_path / "started", tmp_path / "report"
    # The next query comes after the test's time-out, so the run must learn of the recall from its voter.
    bounds = ("--check", "600", "--grace", "1800", "--kill-grace", "1")
    with running(n1, "ousted", *bounds, "--report", str(report), "--", *clock(started), user=tty) as run:
        pid_in(started)
        assert ask(n2, "recall", "ousted").code == OK
        code, _, err = end(run)
    assert code == LOST
    assert re.search(r"n1 has lost ousted \(term \d\): it is vacant \(term \d\). The command is being", err)
    assert not is_running(pid_in(started))
    outcome = json.loads(report.read_text())
    assert (outcome["outcome"], outcome["given_back"]) == ("lost", False)


@pytest.mark.parametrize(
    ("words", "term"),
    [
        pytest.param("recall job", 3, id="recalled"),
        pytest.param("transfer job --to n2", 5, id="transferred", marks=pytest.mark.slow),
    ],
)
def test_the_command_starts_on_another_node_after_the_first_one_ended(
    nodes: DevCluster, tmp_path: Path, words: str, term: int, tty: tuple[str, ...]
) -> None:
    n1, n2, n3 = nodes.nodes
    first, second = tmp_path / "first", tmp_path / "second"
    line = ("job", "--wait", "--check", "0.5", "--grace", "60", "--", *starts(second))
    with ExitStack() as stack:
        run = stack.enter_context(
            running(n1, "job", "--grace", "600", "--kill-grace", "3", "--", *clock(first), user=tty)
        )
        pid_in(first)
        other = stack.enter_context(running(n2, *line))
        assert other.stderr is not None
        assert other.stderr.readline() == "polity: standing by for job: n1 holds job (term 1)\n"
        assert ask(n3, *words.split()).code == OK
        code, _, err = end(other)
        assert (code, end(run)[0]) == (OK, LOST), err
    assert "the command starts once the previous one on n1 has stopped" in err
    started = start_in(second)
    # The first command ignores TERM, so it lives for three seconds. The second does not wait for the lease.
    assert started[0] == term
    assert last_alive(first) < started[1]
    assert ask(n3, "who", "job").code == VACANT


@pytest.mark.release
def test_without_new_privileges_a_command_can_always_be_killed(
    nodes: DevCluster, tmp_path: Path, sudo: str
) -> None:
    n1, n2, _ = nodes.nodes
    first, second = tmp_path / "first", tmp_path / "second"
    shell, option, text = clock(first)
    service = "setpriv --reuid 1"
    line = (
        "job",
        *TIGHT,
        "--no-new-privileges",
        "--",
        shell,
        option,
        f"{sudo} true || {service} true || {{ {text}; }}",
    )
    with ExitStack() as stack:
        run = stack.enter_context(running(n1, *line, user=AS_NOBODY))
        pid_in(first)
        assert ask(n2, "recall", "job").code == OK
        other = stack.enter_context(running(n2, "job", "--", *starts(second)))
        assert end(other)[0] == OK
        assert end(run)[0] == LOST
    assert start_in(second)[1] > last_alive(first)
    capable = Path(sudo.split()[0]).with_name("capable")
    shutil.copy("/bin/true", capable)
    os.setxattr(capable, "security.capability", struct.pack("<5I", 0x02000001, 1, 0, 0, 0))
    for program in (sudo.split()[0], str(capable)):
        with running(n1, "job", "--no-new-privileges", "--", program, user=AS_NOBODY) as run:
            code, _, err = end(run)
        assert (code, "gains privileges" in err, "sudo polity run" in err) == (USAGE, True, True)


@pytest.mark.release
def test_a_command_that_the_user_may_not_kill_is_reported(
    nodes: DevCluster, tmp_path: Path, sudo: str, tty: tuple[str, ...]
) -> None:
    n1, n2, _ = nodes.nodes
    left = tmp_path / "left"
    line = ("job", "--kill-grace", "1", "--", *sudo.split(), *clock(left))
    with running(n1, *line, user=(*tty, *AS_NOBODY)) as run:
        pid = pid_in(left)
        try:
            run.send_signal(signal.SIGTERM)
            assert ask(n2, "recall", "job").code == OK
            assert run.wait(20) == LOST
            assert is_running(pid)
        finally:
            os.kill(pid, signal.SIGKILL)
        _, _, err = end(run)
    assert (
        f"cannot forward SIGTERM, because the command runs as another user. "
        f"To stop it, run `sudo kill -- {pid if tty else -pid}`" in err
    )
    assert re.search(rf"cannot kill .*sh \(process {pid}, user root\).* running on two nodes", err), err


def test_other_nodes_wait_for_processes_that_could_not_be_killed(
    nodes: DevCluster, tmp_path: Path, sudo: str, tty: tuple[str, ...]
) -> None:
    n1, n2, _ = nodes.nodes
    left = tmp_path / "left"
    text = f"{sudo} sh -c 'echo $$ >{left}; exec sleep 60' >&- 2>&- & until [ -s {left} ]; do :; done"
    line = ("job", *TIGHT, "--linger", "0", "--", "/bin/sh", "-c", text)
    with running(n1, *line, user=(*tty, *AS_NOBODY)) as run:
        code, _, err = end(run)
    try:
        assert (code, "cannot kill sleep (process" in err) == (OK, True), err
        with running(n2, "job", "--", "true") as other:
            code, _, err = end(other)
        assert (code, "once the previous one on n1 has stopped" in err) == (OK, True)
    finally:
        os.kill(pid_in(left), signal.SIGKILL)


def test_a_users_next_run_waits_for_root_processes_left_by_a_killed_run(
    cluster: ClusterFactory, tmp_path: Path, sudo: str, tty: tuple[str, ...]
) -> None:
    """sudo(8) removes the run's variables, so only their session shows that they may belong to it."""
    n1, *_ = bootstrapped(
        cluster(3, voters="agent", env={"POLITY_TEND": "0"})
    ).nodes  # no agent gives the role back
    first, second = tmp_path / "first", tmp_path / "second"
    line = ("job", *TIGHT, "--", *sudo.split(), "env", "-i", *clock(first))
    with running(n1, *line, user=(*tty, *AS_NOBODY)) as run:
        pid = pid_in(first)
        try:
            os.kill(watchdog_of(run), signal.SIGKILL)
            run.kill()
            with running(n1, "job", *TIGHT, "--", *starts(second), user=AS_NOBODY) as other:
                code, _, err = end(other)
            assert (code, f"process {pid}," in err, second.exists()) == (NO, True, False), err
        finally:
            os.kill(pid, signal.SIGKILL)


def test_after_a_holder_died_the_next_run_waits_for_its_time_limits(
    cluster: ClusterFactory, tmp_path: Path, tty: tuple[str, ...]
) -> None:
    n1, n2, *_ = bootstrapped(cluster(5, voters="agent")).nodes
    first, second = tmp_path / "first", tmp_path / "second"
    # The lease must outlast the recall and the start of the next run, even on a busy machine.
    with running(n1, "job", "--lease", "19", "--timeout", "4", "--", *clock(first), user=tty) as run:
        pid_in(first)
        n1.kill()
        assert ask(n2, "recall", "job").code == OK
        with running(n2, "job", *TIGHT, "--", *starts(second)) as other:
            code, _, err = end(other)
            assert code == OK
            assert re.search("the previous one on n1 has stopped, in 1?[0-9] s at most", err), err
        assert end(run)[0] == LOST
    assert start_in(second)[1] > last_alive(first)


@pytest.mark.release
def test_a_dead_holder_is_reported_despite_conflict_exit_code_0(
    cluster: ClusterFactory,
) -> None:
    """Otherwise a cron line would stay silent every night although no node runs its command."""
    n1, n2, *_ = bootstrapped(cluster(5, voters="agent")).nodes
    assert ask(n1, "elect", "job").code == OK
    line = ("job", "--slot", "* * * * *", "--conflict-exit-code", "0", "--", "true")
    with running(n2, *line) as run:
        code, _, err = end(run)
    assert (code, err.splitlines()[0].endswith("Z): n1 holds job (term 1)")) == (0, True), err
    n1.kill()
    wait_for(lambda: n2.members()["n1"] == "failed", 30, "Serf to miss the holder")
    with running(n2, *line) as run:
        code, _, err = end(run)
    assert (code, err.splitlines()[0]) == (0, "polity: n1 holds job (term 1), and is failed in Serf")
    assert "`polity recall --holder n1 --term 1 job`" in err
    assert ask(n2, "who", "job").data["holder_status"] == "failed"
    findings = {finding["check"]: finding for finding in ask(n2, "doctor").data["findings"]}
    assert findings["roles"]["text"] == "n1 holds job (term 1), and is failed in Serf"


def test_a_run_interrupted_before_its_start_releases_the_role(shared: DevCluster, tmp_path: Path) -> None:
    n1, n2, n3 = shared.nodes
    before, started = tmp_path / "before", tmp_path / "started"
    with running(n1, "early", "--check", "0.5", "--kill-grace", "120", "--", *clock(before)):
        pid_in(before)
        assert ask(n2, "transfer", "early", "--to", "n2", "--force").code == OK
        with running(n2, "early", "--", *starts(started)) as run:
            assert run.stderr is not None
            assert "n2 holds early (term 5); the command starts once" in run.stderr.readline()
            run.send_signal(signal.SIGTERM)
            code, _, err = end(run)
        assert (code, "interrupted; nothing was started" in err) == (128 + signal.SIGTERM, True), err
        assert not started.exists()
        assert ask(n1, "who", "early").code == VACANT
        # The first command still runs, so the next run has to wait as well.
        with running(n3, "early", "--", *starts(started)) as run:
            assert run.stderr is not None
            assert "n3 holds early (term 7); the command starts once" in run.stderr.readline()
            with pytest.raises(subprocess.TimeoutExpired):
                run.wait(2)
            os.kill(pid_in(before), signal.SIGKILL)
            assert end(run)[0] == OK
    assert start_in(started)[1] > last_alive(before)


def test_without_an_earlier_run_the_command_starts_at_once(shared: DevCluster) -> None:
    n1, n2, _ = shared.nodes
    assert ask(n1, "elect", "fresh").code == OK
    assert ask(n2, "transfer", "fresh", "--to", "n2").code == OK
    with running(n2, "fresh", "--keep", "--", "true") as run:
        assert end(run) == (OK, "", "")


def test_a_term_that_started_no_command_does_not_end_the_wait_for_an_earlier_run(
    shared: DevCluster, tmp_path: Path
) -> None:
    n1, n2, n3 = shared.nodes
    first, second = tmp_path / "first", tmp_path / "second"
    with running(n1, "unused", "--check", "0.5", "--kill-grace", "6", "--", *clock(first)) as run:
        pid_in(first)
        line = ("unused", "--wait", "--check", "0.5", "--grace", "60", "--", *starts(second))
        with running(n2, *line) as other:
            assert other.stderr is not None
            other.stderr.readline()
            assert ask(n3, "transfer", "unused", "--to", "n2").code == OK
            assert "the command starts once the previous one on n1 has stopped" in other.stderr.readline()
            assert ask(n3, "recall", "unused").code == OK
            # n2 wins again. The previous holder is n2 itself, which has started nothing.
            code, _, err = end(other)
        assert (code, end(run)[0]) == (OK, LOST), err
    term, started = start_in(second)
    assert (term, started > last_alive(first)) == (7, True)


def test_the_end_of_one_run_is_not_mistaken_for_the_end_of_the_next(
    shared: DevCluster, tmp_path: Path
) -> None:
    n1, n2, n3 = shared.nodes
    first, second = tmp_path / "first", tmp_path / "second"
    assert ask(n2, "elect", "relay").code == OK
    assert ask(n2, "recall", "relay").code == OK
    with running(n1, "relay", "--keep", "--", "true") as kept:
        assert end(kept)[0] == OK
    with running(n1, "relay", "--check", "0.5", "--kill-grace", "3", "--", *clock(first)) as run:
        pid_in(first)
        with running(
            n2, "relay", "--wait", "--check", "0.5", "--grace", "60", "--", *starts(second)
        ) as other:
            assert other.stderr is not None
            assert "n1 holds relay (term 5)" in other.stderr.readline()
            assert ask(n3, "transfer", "relay", "--to", "n2").code == OK
            code, _, err = end(other)
        assert (code, end(run)[0]) == (OK, LOST), err
    assert start_in(second)[1] > last_alive(first)


def test_without_a_quorum_the_command_is_stopped(
    nodes: DevCluster, tmp_path: Path, tty: tuple[str, ...]
) -> None:
    """`tests/real/netns/test_take_over.py` shows that it ends before a successor starts."""
    n1, n2, n3 = nodes.nodes
    started = tmp_path / "started"
    with running(n1, "job", *TIGHT, "--timeout", "4", "--", *clock(started), user=tty) as run:
        pid_in(started)
        n2.kill()
        n3.kill()
        assert run.stderr is not None
        assert "cannot confirm that n1 still holds job" in run.stderr.readline()
        code, _, err = end(run)
        assert code == LOST
        assert "n1 has lost job (term 1): no quorum has confirmed it for 3 s" in err
        assert "could not release job (term 1): no quorum for job" in err
    assert not is_running(pid_in(started))
    assert ask(n1, "who", "job", "--cached").data["holder"] == "n1", "without a quorum the role cannot change"


def test_the_next_run_releases_a_role_that_the_previous_one_could_not(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    # With this setting, agents do not give the role back.
    nodes = bootstrapped(cluster(3, voters="agent", env={"POLITY_TEND": "0"}))
    n1, n2, n3 = nodes.nodes
    started = tmp_path / "started"
    with running(n1, "job", *TIGHT, "--timeout", "3", "--", *clock(started)) as run:
        pid_in(started)
        n2.kill()
        n3.kill()
        code, _, err = end(run)
    assert (code, "could not release" in err) == (LOST, True), err
    with running(n1, "job", "--timeout", "3", "--", "true") as next_run:
        code, _, err = end(next_run)
    assert code in (NO_QUORUM, UNKNOWN), err
    nodes.heal()
    assert ask(n2, "who", "job").data["holder"] == "n1"
    with running(n1, "job", "--", "/bin/sh", "-c", "echo $POLITY_TERM") as later:
        code, out, err = end(later)
    assert (code, out) == (OK, "3\n"), err
    assert ask(n2, "who", "job").code == VACANT


@pytest.mark.release
def test_a_foreign_cluster_on_the_same_serf_does_not_stop_a_command(
    cluster: ClusterFactory, tmp_path: Path
) -> None:
    nodes, others = (
        bootstrapped(cluster(3, voters="agent")),
        bootstrapped(cluster(3, voters="agent", name_prefix="m")),
    )
    guest = nodes.add_node(voters="none")
    nodes.wait_converged()
    started = tmp_path / "started"
    bounds = ("--check", "0.2", "--grace", "20", "--kill-grace", "0.1")
    with running(guest, "job", *bounds, "--", *clock(started)) as run:
        pid_in(started)
        others["m1"].join([guest.bind_addr])
        wait_for(lambda: len(guest.members()) == 7, 20, "the clusters to be one")

        def questions() -> int:
            return guest.serf_log.read_text(errors="replace").count("query: polity")

        # For each query, the first reply may come from the other polity.
        enough = questions() + 12
        wait_for(lambda: run.poll() or questions() >= enough, 60, "a quorum to be asked often")
        assert run.poll() is None
        run.send_signal(signal.SIGKILL)


@pytest.mark.parametrize("victim", ["runner", pytest.param("runner and watchdog", marks=pytest.mark.slow)])
@pytest.mark.parametrize("voters", KINDS)
def test_killing_the_runner_stops_its_command_and_releases_the_role(
    cluster: ClusterFactory, tmp_path: Path, victim: str, voters: str, tty: tuple[str, ...]
) -> None:
    n1, n2, _ = bootstrapped(cluster(3, voters=voters, env={"POLITY_TEND": "2"})).nodes
    started = tmp_path / "started"
    bounds = ("--grace", "600", "--kill-grace", "1")  # it is not the deadline that ends the command
    with running(n1, "job", *bounds, "--", *BEHIND_A_SHELL, *clock(started), user=tty) as run:
        pid_in(started)
        if victim == "runner and watchdog":
            watchdog = watchdog_of(run)
            os.kill(watchdog, signal.SIGSTOP)  # or, on a terminal, it would continue the runner
            os.kill(runner_of(run), signal.SIGSTOP)  # or it would clean up after the watchdog
            os.kill(watchdog, signal.SIGKILL)
        run.kill()
        killed = time.time()
        if not (tty and (voters, victim) == ("hook", "runner and watchdog")):  # there, the release kills it
            wait_for(lambda: not is_running(pid_in(started)), 30, "the command to end")
        if (voters, victim) == ("hook", "runner and watchdog"):
            # Hooks ignore lock files that were written a moment ago.
            for path in Path(n1.state_dir).glob("*.run"):
                os.utime(path, (killed - 60, killed - 60))
        wait_for(lambda: ask(n2, "who", "job").code == VACANT, 30, "the role to be given back")
        assert not is_running(pid_in(started))
        if voters == "agent":
            folder = Path(n1.state_dir)
            wait_for(lambda: not any(map(Path.read_bytes, folder.glob("*.run"))), 20, "the agent to clear up")


def test_a_signal_ends_the_wait_for_a_quorum_to_release_the_role(nodes: DevCluster, tmp_path: Path) -> None:
    n1, n2, n3 = nodes.nodes
    text = f"touch {tmp_path}/started; until [ -e {tmp_path}/over ]; do sleep 0.05; done; exit 5"
    master, terminal = os.openpty()
    words = ("run", "job", "--timeout", "60", "--", "/bin/sh", "-c", text)
    env = {**n1.env, "TERM": "xterm"}
    with subprocess.Popen([sys.executable, "-m", "polity_cli", *words], env=env, stderr=terminal) as run:
        wait_for((tmp_path / "started").exists, 20, "the command to start")
        n2.kill()
        n3.kill()
        (tmp_path / "over").touch()
        read_until(master, b"still releasing job; press Ctrl-C to let polity on n1 release it later")
        run.send_signal(signal.SIGTERM)
        read_until(master, b"could not release job (term 1)")
        assert run.wait(10) == 5


def test_a_recalled_job_is_reported_without_its_slot_or_term(shared: DevCluster, tmp_path: Path) -> None:
    n1, n2, _ = shared.nodes
    started = tmp_path / "started"
    with running(n1, "dump", "--slot-id", "7", "--", *clock(started)) as run:
        pid_in(started)
        assert ask(n2, "recall", "dump").code == OK
        code, _, err = end(run)
    why = "it was recalled, for example by a forced drain or pause"
    assert (code, err) == (LOST, f"polity: dump (run for 7 on n1) is being stopped: {why}\n")


def test_the_command_of_a_paused_runner_is_stopped(
    shared: DevCluster, tmp_path: Path, tty: tuple[str, ...]
) -> None:
    n1, n2, _ = shared.nodes
    started = tmp_path / "started"
    with running(n1, "frozen", *TIGHT, "--", *clock(started), user=tty) as run:
        pid_in(started)
        os.kill(runner_of(run), signal.SIGSTOP)
        assert start_of_successor(n2, "frozen", tmp_path / "next") > last_alive(started)
        run.send_signal(signal.SIGCONT)
        code, _, err = end(run)
        assert code == LOST
        assert "n1 has lost frozen (term " in err
    assert ask(n2, "who", "frozen").code == VACANT


def test_a_signal_to_the_runner_stops_the_command_and_releases_the_role(
    shared: DevCluster, tmp_path: Path, tty: tuple[str, ...]
) -> None:
    n1, n2, _ = shared.nodes
    up = tmp_path / "up"
    text = f"trap 'exit 9' TERM; echo $$ >{up}; while :; do sleep 0.05; done"
    with running(n1, "halted", "--", "/bin/sh", "-c", text, user=tty) as run:
        pid_in(up)
        run.send_signal(signal.SIGTERM)
        assert end(run)[0] == 9
    assert ask(n2, "who", "halted").code == VACANT


@pytest.mark.parametrize("number", [signal.SIGTERM, pytest.param(signal.SIGHUP, marks=pytest.mark.release)])
def test_a_signal_before_the_start_prevents_it(
    nodes: DevCluster, tmp_path: Path, number: signal.Signals
) -> None:
    n1, n2, n3 = nodes.nodes
    n2.kill()
    n3.kill()
    started = tmp_path / "started"
    with running(n1, "job", "--timeout", "4", "--", *clock(started)) as run:
        code, _, err = end(run)
        assert code in (NO_QUORUM, UNKNOWN), err
    with running(n1, "job", "--wait", "--", *clock(started)) as run:
        assert run.stderr is not None
        assert run.stderr.readline().startswith("polity: standing by for job: ")
        run.send_signal(signal.SIGUSR1)  # meant for the command
        run.send_signal(number)
        code, _, err = end(run)
        assert (code, err) == (128 + number, "polity: interrupted; nothing was started\n")
    assert not started.exists()


def test_a_standby_also_waits_for_the_bootstrap(cluster: ClusterFactory) -> None:
    nodes = cluster(2, voters="agent")
    n1 = nodes["n1"]
    with running(n1, "job", "--wait", "--check", "0.5", "--timeout", "2", "--", "echo", "mine") as run:
        assert run.stderr is not None
        # An earlier line may say that an agent has not started yet.
        assert any(
            "standing by for job: a new cluster needs at least 3 voters" in line for line in run.stderr
        )
        nodes.add_node()
        code, out, err = end(run)
    assert (code, out) == (OK, "mine\n"), err


def test_impossible_time_limits_are_refused(shared_cluster: ClusterFactory) -> None:
    nodes = shared_cluster(1, voters="none")
    with running(nodes["n1"], "job", "--check", "5", "--grace", "6", "--", "true") as run:
        code, _, err = end(run)
    assert code == USAGE
    assert "is too short for a check interval of 5 s" in err
    with running(nodes["n1"], "job") as run:
        assert end(run)[0] == USAGE


def test_each_slot_runs_once_in_the_whole_cluster(nodes: DevCluster, tmp_path: Path) -> None:
    runs = tmp_path / "runs"
    line = ("job", "--slot", "* * * * *", "--", "/bin/sh", "-c", f'echo "$POLITY_SLOT $POLITY_NODE" >>{runs}')
    codes = []
    for _ in range(2):
        with ExitStack() as stack:
            cron = [stack.enter_context(running(node, *line)) for node in nodes.nodes]
            codes += [end(run)[0] for run in cron]
    # A minute may begin during the test, but none may have two runs.
    slots = [text.split()[0] for text in runs.read_text().splitlines()]
    assert len(slots) == len(set(slots)) == codes.count(OK) >= 1, (slots, codes)
    assert set(codes) <= {OK, NO}, codes
    n1, n2, _ = nodes.nodes
    who = ask(n1, "who", "job")
    assert (who.code, who.data["slot"]) == (VACANT, slots[-1])
    assert ask(n1, "recall", "job").code == VACANT
    assert ask(n2, "who", "job").data["slot"] == slots[-1]


@pytest.mark.release
def test_slot_ids_run_in_order_and_do_not_wait(nodes: DevCluster, tmp_path: Path) -> None:
    n1, n2, _ = nodes.nodes
    for node, slot, code in (
        (n1, "2026-W9", OK),
        (n2, "2026-W9", NO),
        (n2, "2026-W48", OK),
        (n1, "2026-W10", NO),
    ):
        with running(node, "job", "--wait", "--slot-id", slot, "--", "true") as run:
            ended, _, err = end(run)
        is_told = any(words in err for words in ("has already used the slot", "sorts too early"))
        assert (ended, is_told) == (code, code == NO), (slot, err)
    started, report = tmp_path / "started", tmp_path / "report"
    with running(
        n1, "job", "--slot-id", "2027-W1", "--report", str(report), *TIGHT, "--", *clock(started)
    ) as run:
        pid_in(started)
        with running(n2, "job", "--wait", "--slot-id", "2027-W1", "--", "true") as other:
            code, _, err = end(other)
        assert (code, "n1 holds it" in err) == (NO, True), err
        with running(n2, "job", "--slot-id", "2027-W2", "--", "true") as later:
            code, _, err = end(later)
        assert (code, "n1 holds job" in err) == (NO, True), err
        run.send_signal(signal.SIGKILL)
        end(run)
    # The run was killed, but its slot is used. The next slot may follow at once.
    wait_for(lambda: ask(n2, "who", "job").code == VACANT, 30, "the role to be given back")
    for slot, code in (("2027-W1", NO), ("2027-W2", OK)):
        with running(n1, "job", "--slot-id", slot, "--report", str(report), "--", "true") as run:
            ended, _, err = end(run)
        assert (ended, "job (run for 2027-W1) was not completed: its command was interrupted" in err) == (
            code,
            code == NO,
        )
        outcome = json.loads(report.read_text())
        assert mismatches(outcome) == []
        assert (outcome["slot"], outcome["exit_code"]) == (slot, code)
    told = ask(n2, "slots", "job")
    fates = [(row["slot"], row["fate"]) for row in told.data["slots"]]
    assert (told.code, fates[-2:]) == (OK, [("2027-W1", "cut_off"), ("2027-W2", "ended")])


def test_a_node_that_still_holds_the_role_can_run_the_next_slot(shared: DevCluster) -> None:
    n1, n2, _ = shared.nodes
    assert n1.polity("run", "kept", "--keep", "--", "true").returncode == OK
    held = ask(n1, "who", "kept").data
    with running(n1, "kept", "--slot-id", "7", "--", "/bin/sh", "-c", "echo $POLITY_TERM") as run:
        code, out, _ = end(run)
    assert (code, int(out)) == (OK, held["term"] + 2)
    with running(n2, "kept", "--slot-id", "7", "--", "true") as run:
        assert end(run)[0] == NO


@pytest.mark.parametrize(
    ("words", "what"),
    [
        (("--slot", "0 3 * *"), "is not a cron schedule"),
        (("--slot-id", "a b"), "invalid slot ID"),
        (("--slot-id", "7", "--keep"), "cannot be used together"),
        (("--slot-id", "7", "--slot", "* * * * *"), "cannot be used together"),
    ],
)
def test_invalid_slots_are_refused(shared_cluster: ClusterFactory, words: tuple[str, ...], what: str) -> None:
    with running(shared_cluster(1, voters="none")["n1"], "job", *words, "--", "true") as run:
        code, _, err = end(run)
    assert (code, what in err) == (USAGE, True), err
