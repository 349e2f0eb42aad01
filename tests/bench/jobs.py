"""`scripts/bench jobs`: many jobs at the same second on all nodes, with slow hooks and with agents.

A row is NODES,HOOK_MS,JOBS,JOB_S. Hooks of 0 ms mean agents, and jobs of `elect` seconds mean `polity elect`.
"""

import os
import sys
from itertools import product

from tests.real.cluster.bursts import elect_jobs, run_jobs, slow_cluster

_FEW, _MANY = 10, 30
_ROWS = [
    *(
        f"{nodes},{hook_ms},{jobs},{job_s}"
        for job_s, hook_ms, nodes, jobs in product((0.2, 60), (100, 400), (3, 5), (_FEW, _MANY))
    ),
    f"3,100,{_MANY},elect",
    f"5,400,{_MANY},elect",
    "3,0,200,0.2",
]
_LIMIT_S = 1200
_CHANCE = 1.25
"""Who contends with whom differs from burst to burst."""


def measure_jobs(report, rows):
    seconds = {}
    for row in rows or _ROWS:
        nodes, hook_ms, count, job_s = row.split(",")
        jobs = int(count)
        with slow_cluster(int(nodes), int(hook_ms) / 1000) as cluster:
            if job_s == "elect":
                burst = elect_jobs(cluster, jobs, limit_s=_LIMIT_S)
            else:
                burst = run_jobs(cluster, jobs, job_s, limit_s=_LIMIT_S)
        for line in burst.stderr[:10]:
            print(f"    {line}", file=sys.stderr)
        voters = f"hooks of {hook_ms} ms" if int(hook_ms) else "agents"
        kind = "elections" if job_s == "elect" else f"jobs of {job_s} s"
        what = f"{nodes} {voters}, {jobs} {kind}"
        detail = f"{burst.seconds:.0f} s, {burst.messages / jobs:.1f} hooks for each job and node"
        detail += f", load {os.getloadavg()[0]:.0f}"
        wrong = sum(burst.ran[job] != 1 for job in range(1, jobs + 1))
        report.at_most(f"{what}: not run exactly once", wrong, 0, "", detail)
        failed = jobs * int(nodes) - burst.codes[0]
        report.at_most(f"{what}: errors and lines on stderr", failed + len(burst.stderr), 0, "")
        seconds[nodes, hook_ms, jobs, job_s] = burst.seconds
        if jobs == _MANY and (few_s := seconds.get((nodes, hook_ms, _FEW, job_s))):
            report.at_most(f"{what}: time, to {_FEW}", burst.seconds / few_s, _CHANCE * _MANY / _FEW, "x")
