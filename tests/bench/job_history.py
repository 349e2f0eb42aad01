"""`scripts/bench job-history`: how long `polity job history` takes, and whether it delays heartbeats.

All jobs run every minute, and move to the next node every hour. Their records are written as runners do.
"""

import json
import resource
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from polity_cli.jobs.results import history_files
from polity_cli.jobs.results.history_records import NO_END, AttemptRecord, RunState, line_of
from polity_cli.roles.run.slots.cron import slot_at
from polity_cli.system.clock import DAY_S, Deadline
from tests.bench.nodes import LIMIT_S, fleet, wait
from tests.jobs.job_nodes import give_homes, history_folder, record_schedule, store_job
from tests.support.clusters import started_cluster
from tests.support.sessions import session_on

_LINE = "* * * * *"
_BAR_S = 1.0
"""The aim for a day of 10 jobs. The other cases get that much for each such amount of records."""
_RENEWAL_BAR_MS = 250
"""Far below the interval of the shortest lease's heartbeats."""


def measure_job_history(report, is_quick):
    rounds = 1 if is_quick else 5
    for jobs in (10,) if is_quick else (10, 100):
        with started_cluster(3, voters="agent") as cluster:
            give_homes(cluster.nodes)
            assert cluster.nodes[0].polity("found", "--expect", "3", "--wait").returncode == 0
            _fill(cluster.nodes, jobs, days=7)
            for days in (1, 7):
                _measure(report, cluster.nodes, jobs, days, rounds)
            _measure_renewals(report, cluster.nodes, jobs)
    with fleet() as nodes:
        nodes.grow(6 if is_quick else 50)
        for node in nodes.nodes:  # Too many agents that start at once would starve each other.
            give_homes([node])
        nodes.sync_members()
        _fill(nodes.nodes, 10, days=1)
        _measure(report, nodes.nodes, 10, 1, rounds)


def _fill(nodes, jobs, days):
    last_at = int(time.time()) // 60 * 60
    first_at = last_at - days * DAY_S
    hours = defaultdict(list)
    for at in range(first_at, last_at + 1, 60):
        start = AttemptRecord(
            slot_at(at), 1, at + 0.731, RunState.INTERRUPTED, reason=NO_END, previous=slot_at(at - 60)
        )
        end = start._replace(state=RunState.DONE, took_s=at % 97 / 100, exit_code=0, reason="")
        hours[at // 3600] += line_of(start), line_of(end)
    for number in range(jobs):
        role = f"job-{number}"
        files = defaultdict(list)
        for hour, lines in hours.items():
            files[nodes[(hour + number) % len(nodes)], history_files.day_of(hour * 3600)] += lines
        for (node, day), lines in files.items():
            history_files.append(history_folder(node) / day / role, b"\n".join(lines))
        for node in nodes:
            store_job(node, role, line=_LINE)
            record_schedule(node, role, _LINE, first_at)
    wait(lambda: nodes[0].polity("job", "history", "--since", "1m").returncode == 0, "all agents to answer")


def _list(node, jobs, days):
    done = node.polity("job", "history", "--since", f"{days}d", "--json", timeout_s=LIMIT_S)
    assert done.returncode == 0, done.stdout[-1000:]
    listed = sum(run["count"] for run in json.loads(done.stdout)["runs"] if run["state"] == "done")
    assert listed > jobs * (days * 1440 - 60), f"only {listed} runs are listed"


def _measure(report, nodes, jobs, days, rounds):
    times_s, before_s = [], _children_s()
    for _ in range(rounds):
        started_s = time.monotonic()
        _list(nodes[-1], jobs, days)
        times_s.append(time.monotonic() - started_s)
    processor_s = (_children_s() - before_s) / rounds
    size = sum(path.stat().st_size for node in nodes for path in history_folder(node).glob("*/*"))
    what = f"{days} d of {jobs} jobs on {len(nodes)} nodes"
    report.at_most(
        what,
        median(times_s),
        _BAR_S * days * jobs / 10,
        "s",
        f"{processor_s:.2f} s of processor, {size / 1e6:.0f} MB on all nodes",
    )


def _children_s():
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def _measure_renewals(report, nodes, jobs):
    """Renews a lease all the time, first alone, and then while the agents serve a week of records."""
    with session_on(nodes[0]) as session, ThreadPoolExecutor() as pool:
        term = session.elect("service", leased=True, deadline=Deadline(LIMIT_S)).tenure.term

        def renewal_ms():
            time.sleep(0.01)
            started_s = time.monotonic()
            session.leases.renew("service", term, 60, deadline=Deadline(LIMIT_S))
            return 1000 * (time.monotonic() - started_s)

        alone = [renewal_ms() for _ in range(200)]
        listing = pool.submit(_list, nodes[-1], jobs, 7)
        during = [renewal_ms()]
        while not listing.done():
            during.append(renewal_ms())
        listing.result()
    what = f"slowest renewal while listing 7 d of {jobs} jobs"
    report.at_most(what, max(during), _RENEWAL_BAR_MS, "ms", f"{max(alone):.0f} ms without a listing")
