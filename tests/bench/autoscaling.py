"""Measures the README's setup, in which every node runs `polity agent --vote`."""

import sys
import time
from contextlib import closing, contextmanager
from itertools import pairwise
from statistics import mean
from subprocess import DEVNULL

from polity_cli.devcluster import DevCluster
from polity_cli.devcluster.children import Children, alive
from tests.bench.nodes import VOTERS, Fleet, await_calm, processor_s, wait
from tests.real.cluster.autoscaling import CRON_LINE, OPTIONS, voters_of, wait_for_agents
from tests.real.cluster.commands import NO, OK, ask_all

_SIZES = 12, 48
_JOIN_EVERY_S = 2
_SWAP_EVERY_S = 3
_CRON_LINES_AT_ONCE = 3
"""A hundred Python processes at once starve the Serf agents on two cores, which then report failures."""
_LOCK_LOOP = 'while :; do polity run lock --wait --lease 3 -- sleep 0.3; echo $? $(date +%s.%N) >>"$0"; done'


@contextmanager
def group(size, **options):
    """Yield a cluster that an election has bootstrapped with all its nodes, once it has been trimmed."""
    with (
        DevCluster(VOTERS, log_level="warn", **OPTIONS | options) as cluster,
        closing(Children()) as children,
    ):
        for _ in range(size - VOTERS):
            await_calm()
            cluster.add_node()
        wait_for_agents(cluster)
        first = cluster.nodes[0].polity("elect", "first", "--timeout", "50")
        assert first.returncode == OK, first.stderr
        wait(lambda: all(len(voters_of(node)) == VOTERS for node in cluster.nodes), "the list to be trimmed")
        wait_for_agents(cluster, "[0-9a-f]{8}")
        with closing(Fleet(cluster, children)) as nodes:
            yield nodes, children


def measure_growth(report, rounds):
    """In each round, all nodes run an election at once for a vacant role."""
    costs = []
    for size in _SIZES:
        with group(size) as (nodes, _):
            time.sleep(80)  # the connections of the bootstrap close after they have been idle for a minute
            before_s = nodes.agents_cpu_s()
            wrong = 0
            for _ in range(rounds):
                codes = sorted(answer.code for answer in ask_all(nodes.nodes, *CRON_LINE))
                wrong += codes != [OK] + [NO] * (size - 1)
                nodes.nodes[0].polity("recall", "report")
            cpu_ms = 1000 * (nodes.agents_cpu_s() - before_s) / rounds
            connections = sum(usage["connections"] for usage in nodes.usage(0.1).values()) / 2
        detail = f"{connections:.0f} connections; the agents use {cpu_ms:.0f} ms of CPU time per round"
        report.at_most(f"{size} nodes with --vote: rounds without exactly one winner", wrong, 0, "", detail)
        costs.append((connections / size, cpu_ms / size))
    for what, small, large in zip(("connections", "CPU time"), *costs, strict=True):
        report.at_most(f"{what} per node, {_SIZES[1]} nodes to {_SIZES[0]}", large / small, 1.5, "x")


def _grow(nodes, size):
    """Add nodes to a running cluster, as slowly as this machine needs."""
    while len(nodes.nodes) < size:
        await_calm()
        node = nodes.cluster.add_node()
        wait(lambda node=node: "voting as" in node.voter_log.read_text(), f"{node.name}'s agent")
        if len(nodes.nodes) % 10 == 0:
            print(f"    {len(nodes.nodes)} nodes are up", file=sys.stderr)
    wait(lambda: all(map(voters_of, nodes.nodes)), "all nodes to learn who votes")
    for node in nodes.nodes[1:] * 2:  # Serf itself repairs lost gossip only once a minute
        await_calm()
        node.join([nodes.nodes[0].bind_addr], timeout_s=60)
    wait_for_agents(nodes.cluster, "[0-9a-f]{8}")


def measure_joins(report, size, joins):
    """Compare the CPU time of the agents with that of their Serf agents while the cluster grows."""
    with group(VOTERS) as (nodes, _):
        _grow(nodes, size)
        time.sleep(10)
        before_s = {pid: processor_s(pid) for node in nodes.nodes for pid in (node.voter_pid, node.serf_pid)}
        started_s = time.monotonic()
        for number in range(1, joins + 1):
            nodes.cluster.add_node()
            time.sleep(max(0, started_s + number * _JOIN_EVERY_S - time.monotonic()))
        wait(lambda: all(map(voters_of, nodes.nodes[size:])), "the new nodes to learn who votes")
        time.sleep(_JOIN_EVERY_S)  # their last tag change spreads
        join_ms = {pid: 1000 * (processor_s(pid) - used_s) / joins for pid, used_s in before_s.items()}
        (spare_ms, serf_ms), (voter_ms, voter_serf_ms) = (
            (mean(join_ms[node.voter_pid] for node in kind), mean(join_ms[node.serf_pid] for node in kind))
            for kind in (nodes.nodes[VOTERS:size], nodes.nodes[:VOTERS])
        )
    what = f"{size} to {size + joins} nodes: a spare's CPU time, to its Serf's"
    detail = f"ms per join: {spare_ms:.1f} to {serf_ms:.1f}; on a voter {voter_ms:.1f} to {voter_serf_ms:.1f}"
    report.at_most(what, spare_ms / serf_ms, 0.75, "x", detail)


def measure_scale_out(report, size):
    """Grow to `size` nodes, and run an election everywhere before and after its holder dies."""
    with group(VOTERS) as (nodes, children):
        started_s = time.monotonic()
        _grow(nodes, size)
        print(f"    the growth took {time.monotonic() - started_s:.0f} s", file=sys.stderr)
        for holder in _run_cron_line(report, nodes, children, "vacant role"):
            holder.kill()
            for node in nodes.cluster.running:
                wait(
                    lambda node=node, dead=holder.name: node.members()[dead] == "failed",
                    f"{node.name} to see {holder.name} fail",
                )
            _run_cron_line(report, nodes, children, "dead holder")


def _run_cron_line(report, nodes, children, state):
    """Run the cron line on all live nodes, a few at a time, and return the winners."""
    await_calm()
    argv = [sys.executable, "-m", "polity_cli", *CRON_LINE]
    started_s = time.monotonic()
    commands = {}
    for node in nodes.cluster.running:
        while sum(map(alive, commands.values())) >= _CRON_LINES_AT_ONCE:
            time.sleep(0.1)
        commands[node] = children.spawn(argv, env=node.env, stdout=DEVNULL, stderr=sys.stderr)
    wait(lambda: not any(map(alive, commands.values())), "the elections to end")
    children.end(*commands.values())
    winners = [node for node, command in commands.items() if command.returncode == OK]
    unknown = sum(command.returncode not in (OK, NO) for command in commands.values())
    what = f"{len(nodes.nodes)} nodes with --vote, {state}"
    detail = (
        f"won by {', '.join(node.name for node in winners) or 'nobody'}; {time.monotonic() - started_s:.0f} s"
    )
    report.at_most(f"{what}: missing or extra winners", abs(len(winners) - 1), 0, "", detail)
    report.at_most(f"{what}: neither won nor lost", unknown, 0, "")
    return winners


def measure_swaps(report, swaps, spinners):
    """Every second voter is killed before it is replaced. The control does the same with --dry-run."""
    with group(VOTERS + 1) as (nodes, children):
        workers = nodes.nodes[:3]
        for node in workers:
            nodes.run(
                node, "web", "--service", "--lease", "3", script="echo started >>service; exec sleep infinity"
            )
            loop = ["sh", "-c", _LOCK_LOOP, str(nodes.cluster.folder / "locks")]
            children.spawn(loop, env=node.env, stdout=DEVNULL, stderr=DEVNULL)
        wait(lambda: nodes.lines("service") and nodes.lines("locks"), "the service and the locks")
        for _ in range(spinners):
            children.spawn(["sh", "-c", "while :; do :; done"], env=node.env, stdout=DEVNULL, stderr=DEVNULL)
        for name, options in (("control", ["--dry-run"]), (f"{swaps} swaps", [])):
            starts = len(nodes.lines("service"))
            earlier_locks = len(nodes.lines("locks"))
            for number in range(swaps):
                _swap(nodes, number, options)
            locks = nodes.lines("locks")[earlier_locks - 1 :]
            ends_s = [*(float(at) for _, at in locks), time.time()]
            gap_s = max(later - earlier for earlier, later in pairwise(ends_s))
            report.at_most(f"{name}: service restarts", len(nodes.lines("service")) - starts, 0, "")
            failed = sum(code != "0" for code, _ in locks[1:])
            detail = f"of {len(locks) - 1}; the longest time between two was {gap_s:.1f} s"
            report.at_most(f"{name}: failed commands under the lock", failed, 0, "", detail)
            print(*nodes.new_lines("run.log"), sep="\n", file=sys.stderr)


def _swap(nodes, number, options):
    """Replace a voter on a node that runs the service or a standby, or kill and replace another one."""
    first = nodes.nodes[0]
    listed = wait(lambda: voters_of(first), "a stable voter list")
    (spare,) = (node for node in nodes.nodes if node.name not in listed)
    kills = number % 2
    choices = [node for node in (nodes.nodes[3:] if kills else nodes.nodes[:3]) if node is not spare]
    old = choices[number // 2 % len(choices)]
    if kills:
        old.kill_voter()
    command = "voters", "replace", old.name, spare.name, *options
    wait(lambda: first.polity(*command, timeout_s=90).returncode == OK, f"{spare.name} to be added")
    old.start_voter()
    time.sleep(_SWAP_EVERY_S)
