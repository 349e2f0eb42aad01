"""Measures clusters that are too large for one machine: `simulated`, `spares` and `fan-out`."""

import asyncio
import json
import os
import sqlite3
import time
from collections import Counter
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial

from polity_cli.core.config.duration import TAKE_OVER_TIMEOUT_S
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import Read
from polity_cli.core.transport.endpoint import peers_of
from polity_cli.core.transport.exchange.limits import claim_descriptors
from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.exchange.tls import client_context, shrink_read_buffers
from polity_cli.core.transport.questions import decode, question
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire import codec
from polity_cli.core.wire.report import REPORT
from polity_cli.devcluster import DevCluster
from tests.bench.emulated_spares import ListedSpares, SpareLink, ask
from tests.bench.nodes import VOTERS, processor_s, resident_mb
from tests.proofs.simulation import lost_quorum
from tests.proofs.simulation.cron_fleet import SITUATIONS, message_budget, simulate
from tests.real.cluster.autoscaling import AGENT, CRON_LINE, OPTIONS, record_of, wait_for_agents
from tests.real.cluster.commands import NO, OK
from tests.real.cluster.cron_run import serf_queries
from tests.real.cluster.group_start import wait_until_trimmed

SPARES = 1000
_OUTAGE_S = 60
"""Long enough for three regular checks of the voter list."""
_CRON_AGENT = "prlimit", "--nofile=1024:8192", *AGENT
"""The agent, with cron's soft limit on open files, and the hard limit of the units."""
_ASK_REPORT = question(REPORT, {"roles": [], "fresh_s": None})


def measure_simulated_cron(report):
    for situation in SITUATIONS:
        for size in (10, 100, 1000):
            result, what = simulate(situation, size), f"{size} simulated nodes, {situation}"
            codes = result.exit_codes
            wrong = abs(codes[OK] - 1) + codes.total() - codes[OK] - codes[NO]
            report.at_most(f"{what}: wrong results", wrong, 0, "")
            detail = f"won after {result.won_s:.1f} s; {result.queries} Serf queries"
            report.at_most(f"{what}: last exit", result.last_exit_s, TAKE_OVER_TIMEOUT_S, "s", detail)
            report.at_most(f"{what}: messages per voter", result.messages, message_budget(size), "")
    for scenario in lost_quorum.SCENARIOS:
        for size in (10, 100, 1000):
            spread = lost_quorum.simulate(scenario, size)
            what = f"{size} simulated nodes, {scenario.__name__.replace('_', ' ')}: last node knows after"
            report.at_most(what, spread.last_s, lost_quorum.LIMIT_S, "s", f"median {spread.median_s:.0f} s")


def measure_spares(report):
    """The spares read a held role from real voters twice, and then each opens its link for questions."""
    claim_descriptors(0, 0)  # raises this process's limit on open files
    shrink_read_buffers()
    with _cluster() as cluster:
        failures = {}
        # The voters take turns, so that each has a core to itself, as it would on its own machine.
        for node in cluster.nodes:
            _run(partial(_load_voter, report, node, failures))
        for step, by_spare in failures.items():
            fallbacks = sum(2 * count > VOTERS for count in by_spare.values())
            report.at_most(f"{step}: spares that would need Serf", fallbacks, 0, "")


async def _load_voter(report, node, failures, tasks):
    peer, context, evictions = _peer_of(node), client_context(), []
    hosts = [f"127.90.{number // 250}.{number % 250 + 1}" for number in range(SPARES)]
    main, second = (
        [SpareLink(host, peer, context, tasks, partial(evictions.append, host)) for host in hosts]
        for _ in range(2)
    )
    read = codec.encode(Read(os.urandom(ID_BYTES), *record_of(node)[:2], "report"))
    for step, links, message in (
        ("first cron run", main, read),
        ("next cron run", main, read),
        ("second links", second, _ASK_REPORT),
    ):
        evictions.clear()
        usage, answers = _Usage(node), []
        for link in links:
            answers.append(tasks.create_task(ask(link, message)))
            await asyncio.sleep(0)  # a real spare sends its preamble without waiting for the others
        failed = [host for host, answer in zip(hosts, answers, strict=True) if not await answer]
        if links is main:
            failures.setdefault(step, Counter()).update(failed)
        detail = f"{len(failed)} unanswered; {usage}"
        report.at_most(f"{node.name}, {step}: evictions", len(evictions), 0, "", detail)


def measure_fan_out(report):
    """A real voter, and later two real spares too, see the emulated spares in their member lists."""
    claim_descriptors(0, 0)
    with _cluster() as cluster:
        spare, _ = cluster.add_node(), cluster.add_node()
        wait_for_agents(cluster, "[0-9a-f]{8}")
        copy = cluster.folder / "emulated.ledger"
        with closing(sqlite3.connect(ledger_path(str(spare.state_dir), "polity", spare.name))) as original:
            original.execute("VACUUM INTO ?", [str(copy)])
        with closing(Ledger.open(str(copy), spare.name)) as ledger:
            _run(partial(_fan_out, report, cluster, ledger))


async def _fan_out(report, cluster, ledger, tasks):
    voter, *victims, spare, notifier = cluster.nodes
    spares = await _show_spares(voter, ledger, tasks)
    await asyncio.sleep(10)
    await _measure_quorum(report, voter, spares, tasks)

    # Only the first spares by name notify.
    seen = {
        "voter": (voter, spares),
        "spare": (spare, await _show_spares(spare, ledger, tasks, prefix="early")),
        "spare that notifies": (notifier, await _show_spares(notifier, ledger, tasks)),
    }
    for node in victims:
        node.kill()
    while any(voter.members()[node.name] == "alive" for node in victims):
        await asyncio.sleep(1)
    (mail := cluster.folder / "mail").touch()
    (config := cluster.folder / "notify.toml").write_text(f'[notify]\nexec = "cat >>{mail}"\n')
    for node, _ in seen.values():  # new agents have none of the connections and memory of the earlier steps
        _restart_agent(node, POLITY_CONFIG=str(config))
    await asyncio.sleep(30)
    await _measure_lost_quorum(report, seen)
    is_missing = "cannot reach a quorum" not in mail.read_text()
    report.at_most("no quorum: missing notifications", int(is_missing), 0, "")


async def _show_spares(node, ledger, tasks, **options):
    model = decode(await ask(Link(_peer_of(node), client_context(), tasks), _ASK_REPORT))
    spares = ListedSpares(node, SPARES, model, ledger, tasks, **options)
    _restart_agent(node, SERF_RPC_ADDR=await spares.start())
    return spares


def _restart_agent(node, **variables):
    node.kill_voter()
    node.settings = replace(node.settings, env={**node.settings.env, **variables})
    node.start_voter()


async def _measure_lost_quorum(report, seen):
    """Measure the idle survivors. `seen` has each node and its emulated spares, by the node's part."""
    survivor, _ = seen["voter"]
    usages = {part: _Usage(node) for part, (node, _) in seen.items()}
    queries = serf_queries(survivor)
    for _, spares in seen.values():
        spares.received.clear()
    peaks = Counter()
    for _ in range(_OUTAGE_S):
        await asyncio.sleep(1)
        for part, (node, _) in seen.items():
            peaks[part, "MB"] = max(peaks[part, "MB"], resident_mb(node.voter_pid))
            peaks[part, "files"] = max(peaks[part, "files"], len(os.listdir(f"/proc/{node.voter_pid}/fd")))
    for part, (_, spares) in seen.items():
        usage, what = usages[part], f"no quorum, an idle {part}"
        percent, megabytes = (3, 60) if part == "spare" else (6, 80)  # the others also read the status
        report.at_most(f"{what}: share of a core", 100 * usage.cpu_s / usage.elapsed_s, percent, "%")
        report.at_most(f"{what}: memory", peaks[part, "MB"], megabytes, "MB")
        report.at_most(f"{what}: open files", peaks[part, "files"], 200, "")
        rate = spares.received.total() / usage.elapsed_s
        report.at_most(f"{what}: requests to spares per second", rate, 20, "", str(dict(spares.received)))
    report.at_most(
        "no quorum: Serf queries per second", (serf_queries(survivor) - queries) / _OUTAGE_S, 2, ""
    )


async def _measure_quorum(report, node, spares, tasks):
    link, queries = Link(_peer_of(node), client_context(), tasks), serf_queries(node)

    usage = _Usage(node)
    await asyncio.sleep(20)
    report.at_most("an idle voter: share of a core", 100 * usage.cpu_s / 20, 5, "%", str(usage))

    usage = _Usage(node)
    spares.received.clear()
    await asyncio.to_thread(node.polity, "elect", "other")
    while spares.received["announcements"] < SPARES and usage.elapsed_s < 30:
        await asyncio.sleep(0.1)
    missed = SPARES - spares.received["announcements"]
    report.at_most("an announcement: spares that miss it", missed, 0, "", str(usage))

    for step in ("first status", "next status"):
        status, usage = await _time_answers(report, step, node, link, "status")
        missing = sum(not row["has_report"] for row in status["nodes"])
        report.at_most(f"{step}: missing reports", missing, 0, "", usage)
    report.at_most("Serf queries", serf_queries(node) - queries, 0, "")

    doctor, usage = await _time_answers(report, "doctor", node, link, "doctor")
    (direct,) = (finding for finding in doctor["findings"] if finding["check"] == "direct")
    reached = direct["text"].partition(" can be reached directly")[0].count("spare")
    report.at_most("doctor: spares that it does not reach", SPARES - reached, 0, "", usage)


async def _time_answers(report, step, node, link, command):
    """Run a command while timing the answers of its agent. Returns its JSON, and what the agent has used."""
    await asyncio.sleep(10)  # lets the agent close its links to the spares
    usage, longest_s = _Usage(node), 0.0
    result = asyncio.create_task(asyncio.to_thread(node.polity, command, "--json"))
    while not result.done():
        asked_s = time.monotonic()
        await ask(link, _ASK_REPORT)
        longest_s = max(longest_s, time.monotonic() - asked_s)
        await asyncio.sleep(0.05)
    report.at_most(f"{step}: the voter's slowest answer meanwhile", longest_s, 0.5, "s")
    return json.loads(result.result().stdout), str(usage)


class _Usage:
    """What a node's agent has used since this object was created."""

    def __init__(self, node):
        self._pid = node.voter_pid
        self._started_s = time.monotonic()
        self._cpu_s = processor_s(self._pid)
        self._mb = resident_mb(self._pid)

    @property
    def elapsed_s(self):
        return time.monotonic() - self._started_s

    @property
    def cpu_s(self):
        return processor_s(self._pid) - self._cpu_s

    def __str__(self):
        memory = f"{self._mb:.0f} to {resident_mb(self._pid):.0f} MB"
        return f"{self.elapsed_s:.1f} s, {self.cpu_s:.1f} s of CPU time, {memory}"


@contextmanager
def _cluster():
    options = OPTIONS | {"agent_command": (*_CRON_AGENT, "--expect", str(VOTERS)), "log_level": "warn"}
    with DevCluster(VOTERS, **options) as cluster:
        wait_until_trimmed(cluster.nodes)
        wait_for_agents(cluster, "[0-9a-f]{8}")
        assert cluster.nodes[0].polity(*CRON_LINE).returncode == OK
        yield cluster


def _peer_of(node):
    with node.serf() as serf:
        return peers_of(serf, "polity")[node.name]


def _run(work):
    """Await `work` with a task group, and then cancel the tasks that it has left."""

    async def main():
        async with asyncio.TaskGroup() as tasks:
            await work(tasks)
            raise asyncio.CancelledError

    with suppress(asyncio.CancelledError):
        asyncio.run(main())
