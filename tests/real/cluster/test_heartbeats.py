"""Leases that real agents renew in their memory. `tests/real/netns/runs_storm.py` adds random faults."""

import os
import select
import signal
import stat
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.roles.run.spec import Bounds
from polity_cli.system.processes import is_running
from tests.real.cluster.commands import OK, VACANT, ask, bootstrapped, ledger_of, ok, start
from tests.real.cluster.heartbeats import wait_for_heartbeats
from tests.real.cluster.runs import end, pid_in, running
from tests.support import hooks
from tests.support.disks import stall, stallable, unstall
from tests.support.needs import demand

pytestmark = pytest.mark.slow
LEASE_S = 4
NOBODY = 65534
HOLDS = """
import os, resource, select, sys
from polity_cli import Polity
import polity_cli.library.hold
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
user, count, lease_s = map(int, sys.argv[2:])
os.setuid(user)  # after the imports, since only root may be able to read the source
polity = Polity.connect(vote=False)
holds = [polity.hold(f"{sys.argv[1]}-{n}", lease_s=lease_s).acquire() for n in range(count)]
print(flush=True)
most = 0
while not select.select([sys.stdin], [], [], 0.02)[0]:
    most = max(most, len(os.listdir("/proc/self/fd")))
print(sum(hold.valid for hold in holds), most, flush=True)
os._exit(0)
"""


@pytest.fixture(scope="module")
def options(tmp_path_factory):
    return {
        "voters": "agent",
        "env": stallable(tmp_path_factory.mktemp("flush")),
        "serf_config": hooks.SERF_CONFIG,
    }


@pytest.fixture
def nodes(shared_cluster, options):
    nodes = bootstrapped(shared_cluster(3, **options), "--min-votes", "2").nodes
    yield nodes
    for node in nodes:
        unstall(node)
        hooks.remove_hook(node)


@contextmanager
def service(node, role, pid, *options):
    command = ("sh", "-c", f"echo $$ >{pid}; exec sleep 600")
    with running(node, role, "--service", "--lease", str(LEASE_S), *options, "--", *command) as run:
        yield run


@contextmanager
def holds(node, name, count, lease_s, *, user=None):
    env = node.env if user is None else node.env | {"POLITY_STATE_DIR": "/nonexistent/polity"}
    line = [sys.executable, "-c", HOLDS, name, *map(str, (user or os.geteuid(), count, lease_s))]
    with subprocess.Popen(line, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert select.select([process.stdout], [], [], 120)[0]
            assert process.stdout.readline()
            yield process
        finally:
            process.kill()


def finish(holder):
    """Ends the process of `holds`. Returns how many were valid, and the most descriptors that it had."""
    return tuple(map(int, holder.communicate(b"\n", 30)[0].split()))


def restart_agent(node, number):
    words = "configuration was reloaded" if number == signal.SIGHUP else "voting as"
    starts = node.voter_log.read_text().count(words)
    os.kill(node.voter_pid, number)
    if number != signal.SIGHUP:
        wait_for(lambda: node.voter_pid is None, 30, "the agent to end")
        node.start_voter()

    def votes_again():
        # Serf crashes if the agent is killed while a hook runs, which a single late heartbeat can cause.
        if number == signal.SIGKILL and node.serf_pid is None:
            assert "send on closed channel" in node.log_tail(), node.log_tail()
            node.start()  # as systemd does
        return node.voter_log.read_text().count(words) > starts

    wait_for(votes_again, 30, "the agent to vote again")


def test_seats_and_another_users_hold_survive_stalled_disks_and_a_seat_then_fails_over(nodes, tmp_path):
    demand("only root can become another user" if os.geteuid() else None)
    n1, n2, n3 = nodes
    with ExitStack() as stack:
        runs = [stack.enter_context(service(n, "seats", tmp_path / n.name, "--max", "2")) for n in (n1, n2)]
        guest = stack.enter_context(holds(n3, "guest", 1, LEASE_S, user=NOBODY))
        pids = [pid_in(tmp_path / node.name) for node in (n1, n2)]
        runs.append(stack.enter_context(service(n3, "seats", tmp_path / "n3", "--max", "2")))
        wait_for_heartbeats(nodes, "seats", "seats#2", "guest-0")
        for flush_s in (2.0, float("inf")):
            for node in nodes:
                stall(node, flush_s)
            with n1.popen("elect", f"during-{flush_s}"):  # its votes take the ledgers' write locks
                time.sleep(LEASE_S)
            assert all(map(is_running, pids))
        for node in nodes:
            unstall(node)
        assert finish(guest)[0] == 1
        assert not (tmp_path / "n3").exists()
        runs[0].send_signal(signal.SIGSTOP)
        pid_in(tmp_path / "n3")
        assert list(map(is_running, pids)) == [False, True]


@pytest.mark.alone
def test_a_service_survives_stopped_reloaded_or_killed_agents_even_alongside_a_hook(nodes, tmp_path):
    n1, n2, n3 = nodes
    hooks.add_hook(n2)
    with service(n1, "restarts", tmp_path / "n1") as holder:
        pid_in(tmp_path / "n1")
        with service(n2, "restarts", tmp_path / "n2") as waiter:
            wait_for_heartbeats(nodes, "restarts")
            for node, number in ((n2, signal.SIGKILL), (n1, signal.SIGHUP), (n3, signal.SIGTERM)):
                restart_agent(node, number)
            wait_for_heartbeats(nodes, "restarts")
            for run in (holder, waiter):
                assert run.poll() is None, end(run)
            assert not (tmp_path / "n2").exists()


@pytest.mark.release
def test_hooks_honour_the_leases_that_agents_renew_in_memory(nodes):
    """The holder's node stands still, and its successor asks only hooks, which never heard a heartbeat."""
    n1, n2, n3 = nodes
    name = "covered"
    role = f"{name}-0"
    with ExitStack() as stack:
        stack.enter_context(holds(n1, name, 1, LEASE_S))
        wait_for_heartbeats(nodes, role)
        for node in (n2, n3):
            node.kill_voter()
            stack.callback(node.kill_voter)
        n1.pause()
        for node in (n2, n3):
            hooks.add_hook(node)
        wait_for(lambda: ask(n2, "recall", role).code in (OK, VACANT), 60, "the recall")
        successor = stack.enter_context(running(n2, role, "--", "true"))
        said = ""
        while "once the previous one" not in said:
            line = successor.stderr.readline()
            assert line, f"the successor has ended with {successor.wait()} before any wait: {said}"
            said += line


@pytest.mark.release
@pytest.mark.alone
def test_two_hundred_holds_survive_an_agent_restart_and_a_voter_change(cluster):
    n1, n2, _ = bootstrapped(cluster(3, voters="agent"), "--min-votes", "2").nodes
    lease_s = 20
    with holds(n1, "shard", 200, lease_s) as holder:

        def threads():
            return len(os.listdir(f"/proc/{holder.pid}/task"))

        n1.kill_voter()
        wait_for(lambda: threads() > 200, 30, "all roles to be late")
        start(n1)
        wait_for(lambda: threads() < 10, 30, "beats to renew all roles again")
        ok(ask(n2, "voters", "rule", "--min-votes", "3"))
        time.sleep(Bounds.of_lease(lease_s).grace_s)
        wait_for(lambda: threads() < 10, 30, "beats to renew all roles in the new epoch")
        valid, descriptors = finish(holder)
    assert valid == 200
    assert descriptors <= 768, "a quarter of the usual limit is left to the program"


def test_the_heartbeat_lock_belongs_to_the_ledger_owner_after_root_has_run_the_agent(cluster):
    demand("only root can give a file away" if os.geteuid() else None)
    (node,) = cluster(1, voters="agent").nodes
    node.kill_voter()
    lock = Path(f"{ledger_of(node)}-beats")
    lock.unlink(missing_ok=True)
    os.chown(ledger_of(node), NOBODY, NOBODY)
    ledger_of(node).chmod(0o660)
    node.start_voter()

    def is_like_the_ledger():
        found = lock.stat()
        return (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (NOBODY, NOBODY, 0o660)

    wait_for(lambda: lock.exists() and is_like_the_ledger(), 20, "the lock to be like the ledger")
