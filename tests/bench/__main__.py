"""`scripts/bench` measures elections on real agents, relative to a bare Serf query.

The baseline is a query without payload that Serf agents acknowledge by themselves, without voters. Its time
ends when as many nodes acknowledged it as must vote in the fast round of an election. Queries and elections
alternate, so that both see the same noise.
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from polity_cli.core.client.broadcast import SystemRandomness
from polity_cli.core.consensus.messages import Announce, Fetch, Register
from polity_cli.core.consensus.operation import Outcome, Verdict
from polity_cli.core.consensus.quorum import SimpleMajority, fast_quorum
from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire import codec
from polity_cli.devcluster import DevCluster, DevNode, wait_for
from polity_cli.devcluster.loopback import MAX_NODES
from polity_cli.errors import SerfTimeout
from polity_cli.serf.types import Ack
from polity_cli.system.clock import Deadline
from tests.bench.autoscaling import measure_swaps
from tests.bench.changes import measure_changes
from tests.bench.consul import measure_beside_consul
from tests.bench.election_time import measure_election_time, measure_renewal
from tests.bench.etcd import measure_beside_etcd, three_voters
from tests.bench.failover import measure_successions
from tests.bench.faults import measure_faults
from tests.bench.fleet import DEFAULT_PART, FEWEST_NODES, PARTS, measure_fleet
from tests.bench.history import HISTORIES, QUICK_CASES, QUICK_SIZES, SETUPS, SIZES, measure_history
from tests.bench.hold import measure_holds, measure_waiting_tasks
from tests.bench.http import measure_checks, measure_monitoring
from tests.bench.idle import measure_idle_services
from tests.bench.idle_agent import measure_idle_agents
from tests.bench.job_apply import measure_job_apply
from tests.bench.job_history import measure_job_history
from tests.bench.job_start import measure_job_start
from tests.bench.jobs import measure_jobs
from tests.bench.links import measure_links
from tests.bench.load import measure_load
from tests.bench.lock_time import measure_lock_time
from tests.bench.notify import measure_notifications
from tests.bench.overload import OVERLOADS, measure_overload, measure_overload_map
from tests.bench.pacemaker import measure_beside_pacemaker, measure_crowded_machine
from tests.bench.packages import install_packages
from tests.bench.queue import measure_queue
from tests.bench.recipes import measure_recipes
from tests.bench.scale import measure_fan_out, measure_simulated_cron, measure_spares
from tests.bench.soak import measure_long_life
from tests.bench.start import measure_commands, measure_elect_start
from tests.bench.status import measure_status
from tests.bench.swap_time import measure_swap_time
from tests.bench.takeover import measure_busy_machine, measure_packet_loss, measure_take_overs
from tests.bench.ticks import moments, wait_for_moment
from tests.bench.voters import linked_voters
from tests.real.netns.outages import LEASE_S
from tests.support.sessions import session_on

ROLE = "bench"
_BENCHMARKS = {
    "elections": "election latency, compared with a bare Serf query (the default)",
    "elect-time": "elections for a vacant, a held and a lost role, compared with the latest release",
    "renewal": "`polity elect --lease` on the holder, compared with a repeated election",
    "lock-time": "time and memory of a lock, also on a terminal, compared with the latest release",
    "succession": "failover time of a role without a lease (needs root)",
    "changes": "clusters with many roles, and adding voters",
    "etcd": "election latency, compared with etcd",
    "consul": "lock latency, failover time and memory, compared with Consul (needs consul in PATH)",
    "faults": "election latency during faults (needs root)",
    "soak": "memory and open files after 100,000 elections in one process",
    "http": "the cost of HTTP checks and monitoring",
    "takeover": "failover time of a service, compared with keepalived (needs root)",
    "busy": "unwanted stops on a busy machine (needs root)",
    "idle": "the cost of idle locks, compared with etcd",
    "idle-agent": "the CPU time of an idle agent, compared with the latest release",
    "loss": "unwanted stops during packet loss (needs root)",
    "queue": "how quickly and fairly a lock passes between commands, compared with etcd",
    "hold": "the same for locks in Python",
    "tasks": "1,000 asyncio tasks that wait for one lock, compared with 100",
    "load": "throughput with 1 to 64 clients, compared with etcd",
    "links": "slow networks, busy agents and partitions (needs root)",
    "jobs": "many cron jobs that start in the same second",
    "job-apply": "`polity job apply` with 100 jobs, compared with one `polity job add` (needs root)",
    "job-start": "the CPU time of a job's winner and loser, compared with the latest release",
    "job-history": "`polity job history` for a week of 10 and 100 jobs, and for a day on 50 nodes",
    "recipes": "failover time of the samples after a power failure (needs root)",
    "fleet": "up to 48 agents that start together, compared with Consul (needs consul in PATH); see --part",
    "simulated": "`polity elect --take-over` on 10, 100 and 1,000 simulated nodes",
    "overload-map": "the load at which simulated voters cause errors, and at which nobody wins",
    "overload": "one cron line on real nodes with slow voters, beside the model and the latest release",
    "spares": "real voters with the connections of 1,000 emulated spares",
    "fan-out": "announcements, status, doctor and a lost quorum with 1,000 emulated spares",
    "swaps": "unwanted stops while voters are replaced",
    "swap-time": "the duration of a voter swap with 500 roles, compared with the latest release",
    "status": "`polity status` with 500 roles",
    "history": "the cost of commands, library calls and HTTP requests beside many other roles",
    "notify": "the delay of notifications",
    "pacemaker": "resource use and switchover time, compared with Pacemaker (needs root)",
    "crowded": "unwanted stops under CPU load, compared with Pacemaker (needs root)",
    "start": "the duration of `polity elect` in a shell",
}


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="scripts/bench",
        description="Measures polity on real Serf agents. Run it on an idle machine.",
        epilog="benchmarks:\n" + "\n".join(f"  {name:<14}{text}" for name, text in _BENCHMARKS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "what", nargs="?", choices=_BENCHMARKS, default="elections", metavar="NAME", help="see below"
    )
    parser.add_argument("--quick", action="store_true", help="run fewer or shorter rounds")
    parser.add_argument("--json", action="store_true", help="figures as JSON on standard output")
    parser.add_argument(
        "--row",
        action="append",
        metavar="NODES,HOOK_MS,JOBS,JOB_S",
        help="for jobs: only this row; 0 ms: agents",
    )
    parser.add_argument("--lease", type=int, default=LEASE_S, metavar="SECONDS", help="for takeover and busy")
    parser.add_argument(
        "--only-writer", action="store_true", help="for busy: load the disk, but not the cores"
    )
    parser.add_argument(
        "--nodes",
        type=int,
        default=100,
        metavar="N",
        help="for fleet, overload, overload-map and status [100]",
    )
    parser.add_argument(
        "--load",
        type=float,
        action="append",
        metavar="SECONDS",
        help="for overload: nodes times service time [4]",
    )
    parser.add_argument("--situation", action="append", choices=OVERLOADS, help="for overload [all]")
    parser.add_argument("--part", action="append", choices=PARTS, help=f"for fleet [{DEFAULT_PART}]")
    parser.add_argument("--spinners", type=int, metavar="N", help="for crowded [50] and swaps [0]")
    parser.add_argument(
        "--names",
        type=int,
        action="append",
        metavar="N",
        help="for history: this many roles, or a tenth as many halts [100 to 100,000]",
    )
    parser.add_argument("--kind", action="append", choices=HISTORIES, help="for history: such roles [all]")
    parser.add_argument(
        "--setup", action="append", choices=SETUPS, help="for history: only these tables [all]"
    )
    parser.add_argument(
        "--case", action="append", metavar="PATTERN", help="for history: such as 'GET *' [all]"
    )
    options = parser.parse_args()
    if not FEWEST_NODES <= options.nodes <= MAX_NODES:
        parser.error(f"--nodes takes {FEWEST_NODES} to {MAX_NODES}, not {options.nodes}")
    install_packages(options.what)
    report = Report()
    if options.what == "succession":
        measure_successions(report, 3 if options.quick else 10)
    elif options.what == "elect-time":
        measure_election_time(report, 20 if options.quick else 100)
    elif options.what == "renewal":
        measure_renewal(report, 5 if options.quick else 100)
    elif options.what == "lock-time":
        measure_lock_time(report, 6 if options.quick else 100)
    elif options.what == "start":
        with three_voters() as (node, _):
            measure_elect_start(report, 25 if options.quick else 100, node)
            measure_commands(report, 25 if options.quick else 100, node)
    elif options.what == "job-apply":
        measure_job_apply(report, 1 if options.quick else 7)
    elif options.what == "job-start":
        with linked_voters() as cluster:
            measure_job_start(report, 8 if options.quick else 40, *cluster.nodes[:2])
    elif options.what == "takeover":
        measure_take_overs(report, 2 if options.quick else 10, options.lease)
    elif options.what == "recipes":
        measure_recipes(report, 2 if options.quick else 10)
    elif options.what == "fleet":
        measure_fleet(report, options.nodes, options.part or [DEFAULT_PART], options.quick)
    elif options.what == "simulated":
        measure_simulated_cron(report)
    elif options.what == "overload-map":
        measure_overload_map(report, options.nodes)
    elif options.what == "overload":
        measure_overload(report, options.nodes, options.load or [4], options.situation or OVERLOADS)
    elif options.what == "spares":
        measure_spares(report)
    elif options.what == "fan-out":
        measure_fan_out(report)
    elif options.what == "swaps":
        measure_swaps(report, 6 if options.quick else 20, options.spinners or 0)
    elif options.what == "swap-time":
        measure_swap_time(report, 3 if options.quick else 7)
    elif options.what == "status":
        measure_status(report, options.nodes, 3 if options.quick else 9)
    elif options.what == "history":
        sizes, setups, cases = (
            (QUICK_SIZES, ["http"], QUICK_CASES) if options.quick else (SIZES, SETUPS, ["*"])
        )
        selection = options.names or sizes, options.setup or setups, options.case or cases
        measure_history(report, options.kind or HISTORIES, *selection, rounds=2 if options.quick else 5)
    elif options.what == "notify":
        measure_notifications(report, cpu_s)
    elif options.what == "pacemaker":
        measure_beside_pacemaker(report, *((30, 3) if options.quick else (120, 10)))
    elif options.what == "crowded":
        measure_crowded_machine(
            report, 10 if options.quick else 600, 50 if options.spinners is None else options.spinners
        )
    elif options.what == "busy":
        measure_busy_machine(report, 30 if options.quick else 600, options.lease, options.only_writer)
    elif options.what == "idle-agent":
        measure_idle_agents(report, 40 if options.quick else 300)
    elif options.what == "idle":
        measure_idle_services(report, 25 if options.quick else 100)
    elif options.what == "loss":
        measure_packet_loss(report, 60 if options.quick else 600)
    elif options.what == "queue":
        measure_queue(report, 6 if options.quick else 30)
    elif options.what == "hold":
        measure_holds(report, *((3, 8) if options.quick else (15, 20)))
    elif options.what == "tasks":
        measure_waiting_tasks(report, 1 if options.quick else 3)
    elif options.what == "load":
        measure_load(report, 3 if options.quick else 8)
    elif options.what == "links":
        measure_links(report, 15 if options.quick else 60)
    elif options.what == "jobs":
        measure_jobs(report, options.row)
    elif options.what == "job-history":
        measure_job_history(report, options.quick)
    elif options.what == "changes":
        measure_changes(report, options.quick)
    elif options.what == "etcd":
        measure_beside_etcd(report, 25 if options.quick else 100)
    elif options.what == "consul":
        measure_beside_consul(report, *((12, 1) if options.quick else (60, 5)))
    elif options.what == "faults":
        measure_faults(report, 15 if options.quick else 60)
    elif options.what == "http":
        measure_monitoring(report, 4 if options.quick else 16)
        measure_checks(report, 5 if options.quick else 20)
    elif options.what == "soak":
        measure_long_life(report, 10_000 if options.quick else 100_000)
    else:
        measure_all_elections(report, 15 if options.quick else 60)
    if options.json:
        print(json.dumps(report.rows, indent=2))
    else:
        report.show()
    sys.exit(0 if all(row["ok"] for row in report.rows) else 1)


def measure_all_elections(report: Report, rounds: int) -> None:
    for size in (5, 7):
        with DevCluster(size, voters="agent") as cluster:
            wait_until_voting(cluster)
            with session_on(cluster.nodes[0]) as own:
                bootstrap_cluster(own, deadline=Deadline(30))
            measure_elections(report, cluster, rounds)
            measure_crowd(report, cluster, rounds // 3)
            measure_after_death(report, cluster, rounds // 3)
            if size == 5:
                measure_shell(report, cluster, rounds)
                measure_agent(report, cluster, rounds)


class Report:
    """Prints measurements with their baselines and limits."""

    def __init__(self) -> None:
        self.rows: list[dict[str, object]] = []

    def ratio(self, what: str, times_s: list[float], yardstick_s: list[float], bar: float) -> None:
        mine, theirs = statistics.median(times_s), statistics.median(yardstick_s)
        self._add(what, mine / theirs, bar, "x", f"{ms(mine)} / {ms(theirs)}, p95 {ms(p95(times_s))}")

    def at_most(self, what: str, value: float, bar: float, unit: str, detail: str = "") -> None:
        self._add(what, value, bar, unit, detail)

    def _add(self, what: str, value: float, bar: float, unit: str, detail: str) -> None:
        row = {"what": what, "value": round(value, 3), "bar": bar, "unit": unit, "ok": value <= bar}
        self.rows.append({**row, "detail": detail})
        print(f"  {what}: {value:.3g} {unit} (bar {bar:g}) {detail}", file=sys.stderr, flush=True)

    def show(self) -> None:
        print(f"{'':60} {'measured':>10} {'bar':>8}")
        for row in self.rows:
            mark = "" if row["ok"] else "  ABOVE THE BAR"
            print(
                f"{row['what']:60} {row['value']:>8} {row['unit']:<3} {row['bar']:>6}  {row['detail']}{mark}"
            )


def ms(seconds: float) -> str:
    if seconds < 0.001:
        return f"{seconds * 1e6:.0f} µs"
    return f"{seconds * 1000:.{0 if seconds > 0.02 else 1}f} ms"


def p95(times_s: list[float]) -> float:
    return sorted(times_s)[int(len(times_s) * 0.95)]


def timed(node: DevNode, after_s: float, work: Callable[[], Outcome], *expected: Verdict) -> float:
    wait_for_moment(node, after_s)
    started = time.perf_counter()
    outcome = work()
    took_s = time.perf_counter() - started
    assert outcome.verdict in expected, f"{outcome.verdict} instead of {expected}"
    return took_s


def bare_query(node: DevNode, answers: int, after_s: float) -> float:
    """Seconds until this many nodes acknowledged a query of this node's agent."""
    with node.serf() as serf:
        wait_for_moment(node, after_s)
        started = time.perf_counter()
        query = serf.query("bare", request_ack=True, timeout_s=5)
        seen = 0
        while seen < answers:
            record = query.next(5)
            assert record is not None, "the bare query was lost"
            seen += isinstance(record, Ack)
        return time.perf_counter() - started


def ledgers(cluster: DevCluster) -> list[Register]:
    """The register of the role in each voter's ledger."""
    found: list[Register] = []
    for node in cluster.running:
        ledger = Ledger.open_existing(ledger_path(str(node.state_dir), "polity", node.name), node.name)
        assert ledger is not None
        found.append(ledger.register(ROLE))
        ledger.close()
    return found


def wait_until_settled(cluster: DevCluster) -> None:
    """Waits until all voters have received the last announcement, and repeats it, as Serf loses some."""

    def settled() -> bool:
        known = ledgers(cluster)
        newest = max(register.accepted for register in known)
        return all(register.confirmed_ballot == newest for register in known)

    for _ in range(10):
        with contextlib.suppress(SerfTimeout):
            wait_for(settled, 1, "all voters to hear the announcement")
            return
        newest = max(ledgers(cluster), key=lambda register: register.confirmed_ballot)
        with session_on(cluster.running[0]) as own:
            head = own.voter_list()[:2]
            own.voters.network.announce(Announce(*head, ROLE, newest.confirmed_ballot, newest.confirmed))
    raise SerfTimeout(f"voters do not hear the announcement: {ledgers(cluster)}")


def wait_until_voting(cluster: DevCluster) -> None:
    for node in cluster.nodes:
        wait_for(lambda log=node.voter_log: "voting as" in log.read_text(), 20, f"{node.name} to vote")


def recall(node: DevNode) -> None:
    with session_on(node) as own:
        assert own.recall(ROLE).verdict in (Verdict.RECALLED, Verdict.VACANT)


def measure_elections(report: Report, cluster: DevCluster, rounds: int) -> None:
    size = len(cluster.nodes)
    fast = fast_quorum(size, SimpleMajority(size))
    first, second = cluster.nodes[:2]
    won: list[float] = []
    lost: list[float] = []
    asked: list[float] = []
    bare: list[float] = []
    bare_majority: list[float] = []
    when = [moments(rounds) for _ in range(5)]
    for _ in range(rounds):
        wait_until_settled(cluster)
        after_s = [next(moment) for moment in when]
        bare.append(bare_query(first, fast, after_s[0]))
        with session_on(first) as own:
            won.append(timed(first, after_s[1], lambda: own.elect(ROLE), Verdict.WON))
        wait_until_settled(cluster)
        before = ledgers(cluster)
        bare_majority.append(bare_query(second, SimpleMajority(size), after_s[2]))
        with session_on(second) as own:
            lost.append(timed(second, after_s[3], lambda: own.elect(ROLE), Verdict.LOST))
            asked.append(timed(second, after_s[4], lambda: own.who(ROLE), Verdict.ANSWER))
        assert ledgers(cluster) == before, "a lost election or a query wrote to a ledger"
        recall(second)
    report.ratio(f"n={size}: uncontended election, fast quorum of {fast}", won, bare, 0.3)
    report.ratio(f"n={size}: lost election (writes nothing)", lost, bare_majority, 0.15)
    report.ratio(f"n={size}: query (writes nothing)", asked, bare_majority, 0.15)


def measure_crowd(report: Report, cluster: DevCluster, rounds: int) -> None:
    """Measures the time until one of five concurrent candidates knows that it won."""
    size = len(cluster.nodes)
    fast = fast_quorum(size, SimpleMajority(size))
    first_win: list[float] = []
    all_done: list[float] = []
    bare: list[float] = []
    for bare_s, crowd_s in zip(moments(rounds), moments(rounds), strict=True):
        wait_until_settled(cluster)
        bare.append(bare_query(cluster.nodes[0], fast, bare_s))
        times: dict[str, tuple[float, Verdict]] = {}
        gate = threading.Barrier(5, action=lambda crowd_s=crowd_s: time.sleep(crowd_s))

        def stand(
            node: DevNode, times: dict[str, tuple[float, Verdict]] = times, gate: threading.Barrier = gate
        ) -> None:
            with session_on(node) as own:
                gate.wait()
                started = time.perf_counter()
                verdict = own.elect(ROLE).verdict
                times[node.name] = time.perf_counter() - started, verdict

        threads = [threading.Thread(target=stand, args=(node,)) for node in cluster.nodes[:5]]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        wins = [took for took, verdict in times.values() if verdict is Verdict.WON]
        assert len(wins) == 1, f"not exactly one winner: {times}"
        assert sum(verdict is Verdict.LOST for _, verdict in times.values()) == 4, times
        first_win += wins
        all_done.append(max(took for took, _ in times.values()))
        recall(cluster.nodes[0])
    report.ratio(f"n={size}: five candidates at once, until one holds", first_win, bare, 0.6)
    report.ratio(f"n={size}: ... until all know it", all_done, bare, 1.5)


def measure_after_death(report: Report, cluster: DevCluster, rounds: int) -> None:
    """Measures an election right after a voter was killed, before Serf notices."""
    size = len(cluster.nodes)
    times: list[float] = []
    for after_s in moments(rounds):
        wait_until_settled(cluster)
        victim = cluster.nodes[-1]
        victim.kill()
        with session_on(cluster.nodes[0]) as own:
            times.append(timed(cluster.nodes[0], after_s, lambda: own.elect(ROLE), Verdict.WON))
            own.recall(ROLE)
        cluster.heal()
        wait_until_voting(cluster)
        # A voter that was down learns the last tenure from the next query.
        with session_on(cluster.nodes[0]) as own:
            own.who(ROLE)
            own.elect(ROLE)
        recall(cluster.nodes[1])
    report.at_most(
        f"n={size}: election just after a voter was killed, p95",
        p95(times),
        1.5,
        "s",
        f"p50 {ms(statistics.median(times))}",
    )


def measure_shell(report: Report, cluster: DevCluster, rounds: int) -> None:
    """Measures `polity elect` as a process, relative to a bare query by a connected client."""
    times: list[float] = []
    bare: list[float] = []
    node = cluster.nodes[0]
    command = [str(Path(sys.executable).parent / "polity"), "elect", ROLE]
    for bare_s, after_s in zip(moments(rounds), moments(rounds), strict=True):
        wait_until_settled(cluster)
        bare.append(bare_query(node, 4, bare_s))
        wait_for_moment(node, after_s)
        started = time.perf_counter()
        subprocess.run(command, env=node.env, check=True, stdout=subprocess.DEVNULL)
        times.append(time.perf_counter() - started)
        recall(node)
    extra_s = statistics.median(times) - statistics.median(bare)
    report.at_most(
        "n=5: `polity elect` from the shell, above a bare query",
        extra_s * 1000,
        80,
        "ms",
        f"{ms(statistics.median(times))} - {ms(statistics.median(bare))}",
    )


def measure_agent(report: Report, cluster: DevCluster, rounds: int) -> None:
    """Measures idle CPU and memory of `polity agent`, also after 10,000 queries (1,000 with --quick)."""
    node = cluster.nodes[1]
    pid = node.voter_pid
    assert pid is not None
    before_kb = resident_kb(pid)
    report.at_most("polity agent: resident", before_kb / 1024, 40, "MB")
    started, used = time.monotonic(), cpu_s(pid)
    time.sleep(10 if rounds > 15 else 3)
    idle = (cpu_s(pid) - used) / (time.monotonic() - started) * 100
    report.at_most("polity agent: CPU when idle", idle, 0.5, "%")
    count = 10_000 if rounds > 15 else 1_000
    rng = SystemRandomness()
    with node.serf() as serf:
        for _ in range(count):
            query = serf.query(
                "polity", codec.encode(Fetch(rng.id(), b"", 0)), filter_nodes=[node.name], timeout_s=1
            )
            assert query.next(5) is not None
            query.stop()
    grown = resident_kb(pid) / before_kb
    report.at_most(f"polity agent: resident after {count:,} queries, to before", grown, 1.05, "x")


def resident_kb(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0])


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


if __name__ == "__main__":
    main()
