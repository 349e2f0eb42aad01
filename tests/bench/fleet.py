"""`scripts/bench fleet`: five voters and many other nodes, each with a real Serf agent and `polity agent`.

One cluster grows to its size, and then serves for all parts. All nodes share the cores of this machine, so
the times include the start of every node's processes, which real machines would do side by side.
"""

import re
import sys
import time
from itertools import accumulate, chain, zip_longest
from statistics import mean

from tests.bench.autoscaling import measure_growth, measure_joins, measure_scale_out
from tests.bench.fleet_job import measure_job
from tests.bench.group_start import SIZES, measure_group_start
from tests.bench.nodes import VOTERS, await_calm, fleet, wait
from tests.real.cluster.commands import NO, OK, ask
from tests.real.cluster.cron_run import cron_run
from tests.support.releases import ROOT

DEFAULT_PART = "together"
_README_PARTS = (DEFAULT_PART, "readme", "joins", "scale-out")
PARTS = ("cost", "takeover", "cron", "job", "dead-holder", "poller", "seats", "start", *_README_PARTS)
FEWEST_NODES = 10
_SIZES = (FEWEST_NODES, 50, 100)
_LEASE_S = 3
_STARTS_AT_ONCE = 4
"""More would starve the holder, which on a machine of its own would not notice them."""
_FULL_EXCHANGE_S = 120
"""Serf repairs lost gossip only by an exchange of its whole state: this often at 200 nodes."""
_FEW_QUERIES = 8
"""Two from each candidate with an early turn, and two to spare."""
_SEATS, _JOB_S = 5, 0.5
_SERVICE = (
    "exec 9>service.lock; flock -n 9 && fits=alone || fits=beside; "
    "echo $POLITY_NODE $(date +%s.%N) $fits >>service; exec sleep infinity"
)


def measure_fleet(report, size, parts, is_quick):
    """A count of costs spans one round of the agents' checks, unless it `is_quick`."""
    if DEFAULT_PART in parts:
        measure_group_start(report, SIZES[:1] if is_quick else SIZES)
    if "readme" in parts:
        measure_growth(report, 3 if is_quick else 10)
    if "joins" in parts:
        measure_joins(report, *((FEWEST_NODES, 4) if is_quick else (30, 10)))
    if "scale-out" in parts:
        measure_scale_out(report, size)
    if set(parts) <= set(_README_PARTS):
        return
    window_s = 5 if is_quick else 20
    with fleet() as nodes:
        for step in [*(step for step in _SIZES if step < size and "cost" in parts), size]:
            started_s = time.monotonic()
            nodes.grow(step)
            print(f"    {step} nodes are up after {time.monotonic() - started_s:.0f} s", file=sys.stderr)
            if {"cost", "takeover"} & set(parts):
                _stand_by(nodes)
            if "cost" in parts:
                _measure_cost(report, nodes, "all stand by", window_s)
        if "takeover" in parts:
            _measure_take_overs(report, nodes, 2 if is_quick else 4)
        nodes.kill_runs(*nodes.runs)
        for node in nodes.nodes:
            node.start()
        if "takeover" in parts:
            nodes.sync_members()
        if "cron" in parts:
            _measure_cron(report, nodes, 2 if is_quick else 3)
        if "job" in parts:
            measure_job(report, nodes, 2 if is_quick else 5)
        if "dead-holder" in parts:
            _measure_dead_holder(report, nodes)
        if "poller" in parts:
            _measure_poller(report, nodes, is_quick)
        if "seats" in parts:
            _measure_seats(report, nodes)
        if "cost" in parts:
            _measure_cost(report, nodes, "no work", window_s)
        if "start" in parts:
            _measure_start(report, nodes)


def _holder(nodes):
    return nodes.cluster[nodes.lines("service")[-1][0]]


def _stand_by(nodes):
    """Voters and other nodes alternate in the queue, so that holders of both kinds die."""

    def has_arrived(node):
        is_waiting = "standing by" in (node.folder / "run.log").read_text()
        return is_waiting or node.name in chain.from_iterable(nodes.lines("service"))

    pairs = zip_longest(nodes.nodes[VOTERS:], nodes.nodes[:VOTERS])
    new = [node for node in chain.from_iterable(pairs) if node and node not in nodes.runs]
    while new:
        count = 1 if len(nodes.runs) < FEWEST_NODES else _STARTS_AT_ONCE
        group, new = new[:count], new[count:]
        for node in group:
            nodes.run(node, "web", "--service", "--lease", str(_LEASE_S), script=_SERVICE)
        wait(lambda group=group: all(map(has_arrived, group)), f"{group[0].name} to stand by")


def _measure_cost(report, nodes, state, seconds):
    starts, queries = len(nodes.lines("service")), nodes.queries()
    usage = nodes.usage(seconds)
    what = f"{len(nodes.nodes)} nodes, {state}"
    others = [node for node in nodes.nodes[VOTERS:] if node is not _holder(nodes)]
    for kind, group, bar in (("a voter", nodes.nodes[:VOTERS], 5), ("a non-voter", others, 1)):
        each = {key: mean(usage[node][key] for node in group) for key in usage[group[0]]}
        detail = "; ".join(
            f"{name} {each[f'{name} %']:.2f} % and {each[f'{name} MB']:.0f} MB"
            for name in ("agent", "run", "serf")
            if each[f"{name} MB"]
        )
        detail += f"; {each['connections']:.0f} connections; each second {each['packets']:.1f} packets"
        detail += f" on them and {each['kB written']:.1f} kB written"
        report.at_most(f"{what}: polity on {kind}", each["agent %"] + each["run %"], bar, "%", detail)
    report.at_most(f"{what}: Serf queries a second", (nodes.queries() - queries) / seconds, 0.5, "")
    if nodes.runs:
        report.at_most(f"{what}: healthy service ended", len(nodes.lines("service")) - starts, 0, "")


def _measure_take_overs(report, nodes, rounds):
    gaps_s, dead, queries = [], [], nodes.queries()
    for _ in range(rounds):
        time.sleep(_LEASE_S)  # the holder renews, and the queue settles
        holder, starts, cut_s = _holder(nodes), len(nodes.lines("service")), time.time()
        holder.pause()
        nodes.kill_runs(holder)
        holder.kill()
        wait(lambda starts=starts: len(nodes.lines("service")) > starts, "a take-over")
        gaps_s.append(float(nodes.lines("service")[starts][1]) - cut_s)
        dead.append(f"{holder.name} {gaps_s[-1]:.1f} s")
    what = f"{len(nodes.nodes)} nodes, --lease {_LEASE_S}"
    detail = f"{', '.join(dead)}; {nodes.queries() - queries} Serf queries"
    report.at_most(f"{what}: longest take-over after a power cut", max(gaps_s), _LEASE_S + 1, "s", detail)
    starts = nodes.lines("service")
    report.at_most(f"{what}: two at once", sum(fits != "alone" for *_, fits in starts), 0, "")
    report.at_most(f"{what}: healthy service ended", len(starts) - 1 - rounds, 0, "")


def _measure_start(report, nodes):
    """The power returns: all Serf agents and all agents start in the same moment."""
    for node in nodes.nodes:
        node.pause()
    for node in nodes.nodes:
        node.kill()
    nodes.new_lines("voter.log")
    started_s = time.monotonic()
    for node in nodes.nodes:
        node.spawn_serf()
        node.start_voter()
    for node in nodes.nodes:
        node.wait_ready(timeout_s=60)
    election = nodes.nodes[-1].polity("elect", "first", "--wait", "--timeout", "120", timeout_s=150)
    elected_s = time.monotonic() - started_s
    what = f"{len(nodes.nodes)} nodes start at once"
    report.at_most(f"{what}: first election", elected_s, _start_s(nodes), "s", election.stderr.strip())
    nodes.wait_for_ports()
    found_s = time.monotonic() - started_s
    report.at_most(f"{what}: all know the voters' ports", found_s, _start_s(nodes) + _FULL_EXCHANGE_S, "s")
    problems = [line for line in nodes.new_lines("voter.log") if " INFO " not in line]
    problems = [line for line in problems if "trying again" not in line]  # Serf was not up yet
    failures = sum(node.voter_pid is None for node in nodes.nodes) + (election.returncode != 0)
    _report_problems(report, what, failures, problems)


def _measure_cron(report, nodes, rounds):
    """Each round names another minute that has just passed, so that no round waits for the clock."""
    nodes.new_lines("run.log")
    times_s, failures, queries, now_s = [], 0, nodes.queries(), time.time()
    for number in range(rounds):
        at = time.localtime(now_s - 60 * (rounds - 1 - number))
        options = "--slot", f"{at.tm_min} {at.tm_hour} * * *", "--conflict-exit-code", "0"
        started_s = time.monotonic()
        nodes.run_everywhere("nightly", *options, script=f"echo {number} >>slots; sleep {_JOB_S}")
        failures += nodes.wait_for_runs()
        times_s.append(time.monotonic() - started_s)
    what = f"{len(nodes.nodes)} nodes, one cron line"
    detail = f"{', '.join(f'{it:.1f} s' for it in times_s)}; {nodes.queries() - queries} Serf queries"
    report.at_most(f"{what}: all runs have ended", max(times_s), _start_s(nodes), "s", detail)
    wrong = sum(nodes.lines("slots").count([str(number)]) != 1 for number in range(rounds))
    report.at_most(f"{what}: slots not run exactly once", wrong, 0, "", f"of {rounds}")
    _report_problems(report, what, failures, nodes.new_lines("run.log"))


def _measure_dead_holder(report, nodes):
    """The holder of an elected role loses power. Then all other nodes try to take over at once."""
    *others, holder = nodes.nodes
    wait(lambda: holder.polity("elect", "report").returncode == OK, "the first election")
    holder.pause()
    holder.kill()
    for node in others:
        wait(lambda node=node: node.members()[holder.name] != "alive", f"{node.name} to notice the failure")
    await_calm()
    queries = nodes.queries()
    exits = cron_run(others, "elect", "report", "--quiet", "--take-over")
    what = f"{len(nodes.nodes)} nodes, dead holder"
    wins = [f"won after {it.after_s:.1f} s" for it in exits if it.code == OK]
    errors = sum(it.code not in (OK, NO) for it in exits)
    detail = f"{', '.join(wins) or 'no winner'}; {errors} errors; all exited after {exits[-1].after_s:.1f} s"
    report.at_most(f"{what}: wrong results", abs(len(wins) - 1) + errors, 0, "", detail)
    report.at_most(f"{what}: Serf queries", nodes.queries() - queries, _FEW_QUERIES, "")
    holder.start()


def _measure_poller(report, nodes, is_quick):
    """All nodes run the README's election once a minute, until the holder stops although its node is alive.

    If it `is_quick`, the interval and the lease are a sixth of those.
    """
    command, role, lease_s = re.search(
        r"polity (elect (\S+) .*--lease) (\d+)", (ROOT / "README.md").read_text()
    ).groups()
    scale = 6 if is_quick else 1
    arguments = *command.split(), str(int(lease_s) // scale)
    holder, others = nodes.nodes[-1], nodes.nodes[:-1]
    await_calm()
    wait(lambda: holder.polity(*arguments).returncode == OK, "the first election")
    minutes = (
        ("the holder asks", nodes.nodes, 1),
        ("its lease still runs", others, 0),
        ("its lease has expired", others, 1),
        ("the next minute", others, 1),
    )
    terms, first_s = [], time.monotonic()
    for number, (state, group, winners) in enumerate(minutes):
        time.sleep(max(0.0, first_s + number * 60 / scale - time.monotonic()))
        queries = nodes.queries()
        exits = cron_run(group, *arguments)
        wins = [f"won after {it.after_s:.1f} s" for it in exits if it.code == OK]
        errors = sum(it.code not in (OK, NO) for it in exits)
        detail = (
            f"{', '.join(wins) or 'no winner'}; {errors} errors; all exited after {exits[-1].after_s:.1f} s"
        )
        detail += f"; {nodes.queries() - queries} Serf queries"
        what = f"{len(nodes.nodes)} nodes, poller, {state}: wrong results"
        report.at_most(what, abs(len(wins) - winners) + errors, 0, "", detail)
        terms.append(ask(holder, "who", role).data["term"])
    moves = len(set(terms)) - 1
    report.at_most(
        f"{len(nodes.nodes)} nodes, poller: needless failovers", moves - 1, 0, "", f"terms {terms}"
    )


def _measure_seats(report, nodes):
    script = f"echo 1 $POLITY_NODE >>seats; sleep {_JOB_S}; echo -1 $POLITY_NODE >>seats"
    started_s, queries = time.monotonic(), nodes.queries()
    nodes.run_everywhere("restart", "--max", str(_SEATS), "--wait", script=script)
    failures = nodes.wait_for_runs()
    took_s, lines = time.monotonic() - started_s, nodes.lines("seats")
    what, work_s = f"{len(nodes.nodes)} nodes, --max {_SEATS}", len(nodes.nodes) * _JOB_S / _SEATS
    detail = f"the jobs alone take {work_s:.0f} s; {nodes.queries() - queries} Serf queries"
    report.at_most(f"{what}: all have had their turn", took_s, _start_s(nodes) + 2 * work_s, "s", detail)
    most = max(accumulate(int(step) for step, _ in lines), default=0)
    report.at_most(f"{what}: most at once", most, _SEATS, "")
    wrong = sum(lines.count([step, node.name]) != 1 for node in nodes.nodes for step in ("1", "-1"))
    report.at_most(f"{what}: jobs not begun and ended exactly once", wrong, 0, "")
    _report_problems(report, what, failures, [])


def _start_s(nodes):
    """Ample time for two cores to start a Python program for each node."""
    return 5 + 0.2 * len(nodes.nodes)


def _report_problems(report, what, failures, lines):
    for line in lines[:10]:
        print(f"    {line}", file=sys.stderr)
    report.at_most(f"{what}: failures and warnings", failures + len(lines), 0, "")
