"""The same crontab on all nodes, with hooks that Serf starts one at a time.

`python -m tests.proofs.simulation.runs.bursts` prints the counts for all sizes.
"""

import sys
from collections import Counter
from itertools import product
from random import Random
from tempfile import TemporaryDirectory

from polity_cli.core.transport.serf_queries import QUERY_LIFETIME_S
from polity_cli.roles.run.spec import Bounds
from tests.proofs.simulation.runs.plan import RunPlan, Schedule
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation
from tests.proofs.simulator.faults import Route, Way

_TICK_S = 0.2
_LIMIT_S = 3000.0


def crontab(nodes, jobs, job_s, *, seed=0, **options):
    chance = Random(seed)
    options = {"timeout_s": 15.0, "bounds": Bounds(), "conflict_exit_code": 0, "takes_over": True, **options}
    return [
        RunPlan(1 + job / 50 + chance.random() / 2, f"n{node}", job_s, slot="1", role=f"job{job}", **options)
        for job, node in product(range(jobs), range(nodes))
    ]


class Burst(Simulation):
    """`hooks` counts the hooks of each node, and `repeats` the questions that were sent again."""

    def __init__(self, folder, nodes, hook_s, runs, incidents=(), *, seed=0, has_agents=False):
        schedule = Schedule(seed, str(nodes), tuple(runs), tuple(incidents), True, has_direct_way=has_agents)
        super().__init__(schedule, folder)
        self.span_s = max(run.at_s for run in runs) + 0.001
        self.hooks, self._sent = Counter(), Counter()
        self._hook_s = hook_s
        self._free_at_s = Counter()
        net = self.environment.net
        self._deliver, net.deliver = net.deliver, self._gossip

    @property
    def repeats(self):
        return self._sent.total() - len(self._sent)

    @property
    def started(self):
        return Counter(event.role for event in self.events if event.kind == "start")

    def _set_faults(self, *faults):
        self.environment.net.faults = (self._cut, *faults)

    def _finish(self):
        self.environment.net.run(_LIMIT_S, done=lambda: self._is_over())
        self.seconds = self.environment.net.now_s - 1
        self.environment.net.run(self.environment.net.now_s + 1)  # for the last announcement

    def _is_over(self):
        while self.calls and self.calls[-1].is_over:
            self.calls.pop()
        return not self.calls

    def _gossip(self, parcel):
        net = self.environment.net
        if parcel.way is Way.ANSWER or parcel.route is Route.DIRECT:
            self._deliver(parcel)
        elif parcel.source == parcel.target:
            self._sent[parcel.data[:40]] += parcel.way is Way.ASK or not self._sent[parcel.data[:40]]
            self._line_up(parcel)
        else:
            net.call_at(net.now_s + _TICK_S * net.chance.random(), self._line_up, parcel)

    def _line_up(self, parcel):
        net, node = self.environment.net, parcel.target
        self.hooks[node] += 1
        self._free_at_s[node] = due_s = max(net.now_s, self._free_at_s[node]) + self._hook_s
        if parcel.way is Way.NEWS or due_s < net.now_s + QUERY_LIFETIME_S:
            net.call_at(due_s, self._deliver, parcel)


def burst(nodes, hook_s, runs, incidents=(), **options):
    with TemporaryDirectory(dir=IN_MEMORY) as folder:
        simulation = Burst(folder, nodes, hook_s, runs, incidents, **options)
        simulation.run()
    return simulation


def main():
    for job_s, hook_s, nodes, jobs in product(
        map(float, sys.argv[1:] or (0.2, 60)), (0.1, 0.4), (3, 5), (10, 30)
    ):
        done = burst(nodes, hook_s, crontab(nodes, jobs, job_s))
        said = [line for lines in done.environment.said.values() for line in lines]
        print(
            f"{nodes} hooks of {hook_s} s, {jobs} jobs of {job_s} s: "
            f"{len(done.started)} ran in {done.seconds:.0f} s; "
            f"{done.hooks['n0'] / jobs:.1f} hooks and {done.repeats / jobs:.1f} repeats a job; "
            f"{len(said)} lines on stderr",
            *said[:2],
            flush=True,
        )


if __name__ == "__main__":
    main()
