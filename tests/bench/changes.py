"""`scripts/bench changes`: what many roles and many voters cost, in lists and in changes of the voter list.

How the cost grows is measured with voters in this process, which have their ledgers on disk and a network in
memory: 31 agents would only compete for the processor. The rest uses agents and hooks.
"""

import shlex
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from polity_cli import Polity
from polity_cli.core.client.queries import list_holders
from polity_cli.core.config.serf_handler import hook_path
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_change import VoterChange
from polity_cli.core.consensus.voter_list import Enrolled
from polity_cli.core.operations.reconfigure import change_voter_list
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.devcluster import DevCluster, wait_for
from polity_cli.system import clock
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import elect
from tests.proofs.simulator.cluster import Cluster, node_names

HELD = Tenure(1, "n1", b"claim--1")
HOOK_S = 0.3
POLITY = str(Path(sys.executable).parent / "polity")


def measure_changes(report, is_quick):
    measure_growth(report, is_quick)
    measure_with_agents(report, 1_000 if is_quick else 10_000)
    measure_with_slow_hooks(report)


def measure_growth(report, is_quick):
    """The processor time of an election, a list of roles, and a change that adds a voter."""
    for roles in (100, 1_000) if is_quick else (100, 1_000, 10_000):
        _compare_costs(report, f"{roles:,} roles to 10", (roles, 3), (10, 3), turns=3)
    for voters in (9,) if is_quick else (9, 30):
        _compare_costs(report, f"{voters} voters to 3", (100, voters), (100, 3), turns=7)


def _compare_costs(report, what, large, small, *, turns):
    measured = [(costs(*large), costs(*small)) for _ in range(turns)]
    for work in measured[0][0]:
        report.ratio(f"{what}: {work}", *zip(*((a[work], b[work]) for a, b in measured), strict=True), 1.2)


def costs(roles, voters):
    """Seconds of processor time that the node that asks and all voters take, by what they do."""

    def timed(work, *args, **options):
        began_s = time.process_time()
        done = work(*args, **options)
        return time.process_time() - began_s, done

    with TemporaryDirectory() as folder:
        nodes = node_names(voters + 1)
        cluster = Cluster(nodes[:-1])
        for node in nodes[:-1]:
            cluster.add(node, Ledger.open(f"{folder}/{node}", node))
        cluster.message_bytes = REPLY_BYTES
        record = cluster.enter(cluster.record_of())
        fill(cluster.ledgers(), roles)
        operations = cluster.broadcaster()
        list_s, (listed, _) = timed(list_holders, operations, record, deadline=Deadline(600))
        assert len(listed) == roles
        cluster.add(nodes[-1], Ledger.open(f"{folder}/{nodes[-1]}", nodes[-1]))
        target = VoterChange(add=(Enrolled(cluster.ledger(nodes[-1]).me().voter, nodes[-1]),)).applied_to
        change_s, changed = timed(
            change_voter_list,
            operations,
            record,
            target(record.current),
            node="n1",
            deadline=Deadline(600),
            retry=True,
        )
        assert (changed.verdict, len(changed.carried)) == (ReconfigurationVerdict.CHANGED, roles)
        elections = [timed(elect, cluster, changed.voter_list, role=f"new {n}") for n in range(20)]
        assert all(outcome.verdict is Verdict.WON for _, outcome in elections)
        for ledger in cluster.ledgers():
            ledger.close()
    clock.source = clock.SYSTEM  # real clusters follow the simulated one
    return {
        "an election, by voter": median(took_s for took_s, _ in elections) / (voters + 1),
        "a list, by role and voter": list_s / roles / voters,
        "adding a voter, by role and voter": change_s / roles / (voters + 1),
    }


def fill(ledgers, count):
    """Let voters elect n1 to so many roles, and then promise a higher ballot, as to a later candidate."""
    roles = [f"customer {number:05}" for number in range(count)]
    for ledger in ledgers:
        me = ledger.me()
        head = (b"attempt1", me.polity, me.epoch)
        for at in range(0, count, 500):
            some = roles[at : at + 500]
            tenures = tuple((role, HELD) for role in some)
            for message in (
                m.AcceptMany(*head, Ballot(1, b"attempt1"), tenures),
                m.PrepareMany(*head, Ballot(2, b"attempt2"), tuple(some)),
            ):
                reply = handler.handle(ledger, message)
                assert isinstance(reply, m.RegisterList), reply


@contextmanager
def voters_with_roles(count, **settings):
    """Three voters that have elected n1 to so many roles, and a fourth node whose voter is not enrolled."""
    with DevCluster(3, **settings) as cluster:
        node = cluster.nodes[0]
        assert node.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
        paths = [ledger_path(str(it.state_dir), "polity", it.name) for it in cluster.nodes]
        ledgers = [Ledger.open(path, it.name) for path, it in zip(paths, cluster.nodes, strict=True)]
        for ledger in ledgers:
            wait_for(lambda ledger=ledger: ledger.me().epoch, 30, "the voters to enter the electorate")
        fill(ledgers, count)
        for ledger in ledgers:
            ledger.close()
        cluster.add_node()
        cluster.wait_converged()
        wait_for(
            lambda: "not on the voter list" in node.polity("voters").stdout, 30, "the new voter to answer"
        )
        yield cluster


def measure_with_agents(report, roles):
    with voters_with_roles(roles, voters="agent") as cluster:
        node = cluster.nodes[0]
        wait_for(
            lambda: "n1, n2, n3, n4 can be reached" in node.polity("doctor").stdout, 30, "direct connections"
        )
        with Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False) as polity:
            _measure(
                report, node, roles, lambda role: polity.run_election(role).result(), "agents", (2, 10), 0.1
            )


def measure_with_slow_hooks(report):
    """With hooks that take 300 ms each, as on busy machines."""
    slow = f"sleep {HOOK_S - 0.03:.2f}; {shlex.quote(hook_path())}"
    with voters_with_roles(100, voters="hook", handler=slow) as cluster:
        node = cluster.nodes[0]
        _measure(report, node, 100, lambda role: _polity(node, "elect", role), "hooks of 300 ms", (15, 60), 2)


def _measure(report, node, roles, elect, voters, bars, pause_s):
    def timed(work, *args):
        began_s = time.perf_counter()
        done = work(*args)
        return time.perf_counter() - began_s, done

    took_s, lines = timed(_polity, node, "roles")
    assert lines.count("customer") == roles
    report.at_most(f"{roles:,} roles, {voters}: `polity roles`", took_s, bars[0], "s")
    before_s = []
    for number in range(10):
        before_s.append(timed(elect, f"before {number}")[0])
        time.sleep(pause_s)
    during_s = []
    began_s = time.perf_counter()
    change = subprocess.Popen(
        [POLITY, "voters", "add", "n4", "--timeout", "300"], env=node.env, stdout=subprocess.DEVNULL
    )
    while change.poll() is None:
        during_s.append(timed(elect, f"during {len(during_s)}")[0])
        time.sleep(pause_s)
    took_s = time.perf_counter() - began_s
    assert change.returncode == 0
    report.at_most(f"{roles:,} roles, {voters}: adding a voter", took_s, bars[1], "s")
    report.ratio("... an election meanwhile, to before", during_s, before_s, 2)
    took_s, lines = timed(_polity, node, "roles")
    assert lines.count("customer") == roles
    report.at_most("... `polity roles` afterwards", took_s, bars[0], "s")


def _polity(node, *args):
    return subprocess.run([POLITY, *args], env=node.env, check=True, capture_output=True, text=True).stdout
