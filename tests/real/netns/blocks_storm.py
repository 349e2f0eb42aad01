"""Four programs on two of three nodes take turns in blocks (`block_worker.py`), while faults hit the holder.

After each fault another block must work, and in the end each program. `evaluate` reads their steps.
"""

import os
import signal
import sys
from collections import defaultdict
from contextlib import closing, contextmanager
from typing import NamedTuple

from polity_cli import Polity
from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from polity_cli.errors import BadInput
from polity_cli.roles.run.spec import Bounds
from polity_cli.system.clock import boottime_s
from tests.real.netns.block_worker import LEASE_S, ROLE
from tests.real.netns.cluster import NetCluster

FAULTS = ("recall", "transfer", "kill", "fork", "pause", "partition", "ignore")
_WORKERS = {
    "n1-threads": (),
    "n1-tasks": ("--tasks", "--nobody", "--kill"),
    "n2-threads": ("--nobody", "--kill"),
    "n2-tasks": ("--tasks",),
}
_LIMIT_S = 60


class Step(NamedTuple):
    at_s: float
    term: int
    worker: str
    pid: int
    contender: int
    is_valid: int
    kills: int


class Overlap(AssertionError):
    """Two blocks have worked at once."""


def evaluate(steps):
    """Raise Overlap, or return the number of blocks that have worked beside a successor as the manual allows.

    That is a block without `kill` which knows of its loss and has used up the time to stop.
    """
    blocks = defaultdict(list)
    newest, overruns = None, set()
    for step in sorted(steps):
        block = blocks[step.term]
        if block and (block[0].pid, block[0].contender) != (step.pid, step.contender):
            raise Overlap(f"two blocks share a term: {block[0]}, {step}")
        if newest is not None and step.term < newest.term:
            valid_s = max((earlier.at_s for earlier in block if earlier.is_valid), default=0)
            is_late = blocks[newest.term][0].at_s > valid_s + Bounds.of_lease(LEASE_S).kill_grace_s
            if step.is_valid or step.kills or not is_late:
                raise Overlap(f"{step} comes after {newest}")
            overruns.add(step.term)
        else:
            newest = step
        block.append(step)
    return len(overruns)


class BlocksStorm:
    def __init__(self, cluster, children, folder, options):
        self._cluster = cluster
        self._children = children
        self._folder = folder
        self._options = options
        self._processes = {}
        folder.chmod(0o755)
        (folder / "steps").touch()

    def steps(self):
        rows = [line.split() for line in (self._folder / "steps").read_text().split("\n")[:-1]]
        return [Step(float(at), int(term), name, *map(int, rest)) for at, term, name, *rest in rows]

    def wait_for_all(self):
        since_s = boottime_s()
        for name in _WORKERS:
            self._wait_for_step(f"{name} to work", since_s, lambda step, name=name: step.worker == name)

    def inject(self, fault):
        """Apply a fault to the block that works, until another block works."""
        with self._told("stay"):
            since_s = boottime_s() + 0.2  # a block may be leaving
            victim = self._wait_for_step("a block to stay", since_s, lambda step: True)
            with getattr(self, f"_{fault}")(victim):
                self._wait_for_step(f"a successor after {fault}", 0, lambda step: step.term > victim.term)

    def transfer_unnoticed(self):
        """Transfer the role from a block that cannot hear of it, until that block and its successor work.

        A block that hears of it may be gone before the fastest successor begins.
        """
        with self._told("stay"):
            victim = self._wait_for_step("a block to stay", boottime_s() + 0.2, lambda step: True)
            with self._partition(victim), self._transfer(victim):
                later = self._wait_for_step("a successor", 0, lambda step: step.term > victim.term)
                self._wait_for_step("further work", later.at_s + 0.5, lambda step: True)

    @contextmanager
    def _recall(self, victim):
        with self._polity() as polity:
            polity.run_recall_election(ROLE, wait=True).result()
        yield

    @contextmanager
    def _transfer(self, victim):
        target = "n2" if _node_of(victim.worker) == "n1" else "n1"
        wait_for(lambda: self._try_transfer(target), _LIMIT_S, f"Serf to show {target} as alive")
        yield

    def _try_transfer(self, target):
        """Serf lists a suspect as alive, and may still declare it failed after the end of its partition."""
        try:
            with self._polity() as polity:
                polity.run_transfer(ROLE, target, wait=True, force=True).result()
        except BadInput as error:
            if f"Serf does not show {target} as alive" not in str(error):
                raise
            self._cluster.wait_converged(timeout_s=_LIMIT_S)
            return False
        return True

    @contextmanager
    def _kill(self, victim):
        self._signal(victim, signal.SIGKILL)
        yield

    @contextmanager
    def _fork(self, victim):
        """All programs fork, the waiting ones too. The victim's child outlives its parent."""
        for process in self._processes.values():
            if any(step.pid == process.pid for step in self.steps()):  # it has its handler
                os.kill(process.pid, signal.SIGUSR1)
        since_s = boottime_s() + 0.3
        self._wait_for_step("work after the forks", since_s, lambda step: True)
        with self._kill(victim):
            yield

    @contextmanager
    def _pause(self, victim):
        self._signal(victim, signal.SIGSTOP)
        yield
        self._signal(victim, signal.SIGCONT)

    @contextmanager
    def _partition(self, victim):
        self._cluster.isolate(_node_of(victim.worker))
        yield
        self._cluster.heal()

    @contextmanager
    def _ignore(self, victim):
        with self._told("ignore"), self._transfer(victim):
            yield

    def _signal(self, victim, number):
        os.kill(self._processes[victim.worker].pid, number)

    @contextmanager
    def _told(self, what):
        (self._folder / what).touch()
        yield
        (self._folder / what).unlink()

    @contextmanager
    def _polity(self):
        n3 = self._cluster["n3"]
        with n3.serf() as serf, Polity(serf, state_dir=str(n3.state_dir)) as polity:
            yield polity

    def _wait_for_step(self, what, since_s, is_wanted):
        def found():
            self._restart()
            return [s for s in self.steps() if s.is_valid and s.at_s > since_s and is_wanted(s)]

        wait_for(found, _LIMIT_S, what)
        return found()[-1]

    def _restart(self):
        for name, flags in _WORKERS.items():
            if (process := self._processes.get(name)) is not None:
                # Do not reap it: only then does `Children` end its forks too.
                if (end := os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)) is None:
                    continue
                assert (end.si_code, end.si_status) == (os.CLD_KILLED, signal.SIGKILL), f"{name} has crashed"
            node = self._cluster[_node_of(name)]
            argv = [sys.executable, "-m", "tests.real.netns.block_worker", name, str(self._folder)]
            with (self._folder / "log").open("a") as log:
                self._processes[name] = self._children.spawn(
                    node.inside([*argv, *flags, *self._options]), env=node.env, stdout=log, stderr=log
                )


def _node_of(worker):
    return worker.partition("-")[0]


@contextmanager
def blocks_storm(folder, *options):
    """`options` are those of each program."""
    with NetCluster(3) as cluster, closing(Children()) as children:
        assert cluster["n1"].polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
        storm = BlocksStorm(cluster, children, folder, options)
        try:
            storm.wait_for_all()
            yield storm
        finally:
            print((folder / "log").read_text()[-8000:])
