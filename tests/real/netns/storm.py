"""Random elections, recalls and queries in loops, as from cron, during random faults.

One seed determines all random choices, but the result also depends on timing, so a seed does not replay a
storm. The judge checks the whole history; no single answer is expected. After the storm all nodes must agree,
and elections must work.
"""

import contextlib
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from random import Random

from polity_cli.errors import SerfError
from tests.real.cluster.commands import OK
from tests.real.netns.recorded_cluster import RecordedCluster

JOBS = ("elect", "elect", "elect", "elect", "elect", "recall", "recall", "who")
FEW_JOBS = ("elect", "elect", "recall", "who")
"""Fewer jobs with hooks: each query starts a process on every node, and all nodes share this machine."""

PACE_S = 0.4
"""Maximum pause of a job between two commands."""


class FaultInjector:
    """Causes one fault after the other, each for at most `longest_s` seconds."""

    def __init__(self, field: RecordedCluster, rng: Random, longest_s: float) -> None:
        self._field = field
        self._rng = rng
        self._longest_s = longest_s
        self._names = [node.name for node in field.cluster.nodes]

    def run(self, count: int) -> None:
        """Causes this many faults, each kind equally often, and repairs everything after each."""
        kinds: list[Callable[[], None]] = [
            self._split,
            self._split,
            self._one_way,
            self._lossy,
            self._lossy,
            self._processes,
            self._processes,
            self._processes,
            self._client,
            self._client,
            self._blackout,
        ]
        bag: list[Callable[[], None]] = []
        try:
            for _ in range(count):
                if not bag:
                    bag = self._rng.sample(kinds, len(kinds))
                bag.pop()()
                # The duration of the fault and of the calm after it. These pauses wait for nothing.
                time.sleep(self._rng.uniform(0.2, self._longest_s))
                self._undo()
                time.sleep(self._rng.uniform(0.1, 0.6))
        finally:
            self._undo()

    def _some(self) -> list[str]:
        """Random nodes, always a minority."""
        return self._rng.sample(self._names, self._rng.randint(1, (len(self._names) - 1) // 2))

    def _split(self) -> None:
        self._field.cluster.isolate(*self._some())

    def _one_way(self) -> None:
        some = self._some()
        ways = [some, [name for name in self._names if name not in some]]
        self._rng.shuffle(ways)
        self._field.cluster.one_way_cut(*ways)

    def _lossy(self) -> None:
        self._field.cluster.loss(self._rng.choice((5, 20, 40)))

    def _processes(self) -> None:
        verbs = ("kill", "kill_serf", "kill_voter", "pause", "pause_serf", "pause_voter")
        self._field.hit(self._rng.choice(verbs), *self._some())

    def _client(self) -> None:
        commands = self._field.record.running_commands()
        if commands:
            command = self._rng.choice(commands)
            verb = self._rng.choice(("kill", "pause", "interrupt"))
            self._field.record.fault(f"{verb}_client")
            getattr(command, verb)()

    def _blackout(self) -> None:
        self._field.hit("kill", *self._names)

    def _undo(self) -> None:
        cluster = self._field.cluster
        cluster.remove_faults()
        for command in self._field.record.running_commands():
            command.go_on()
        for node in cluster.nodes:
            node.resume()
        for node in cluster.nodes:
            # No node to join is up. Serf's snapshot or `heal` lets it join later.
            with contextlib.suppress(SerfError):
                node.start()


def storm(field: RecordedCluster, *, seed: int, attacks: int, longest_s: float = 2.5) -> None:
    """Repeats random commands during this many faults, heals the cluster, and checks that elections work.

    Raises Violation if the answers contradict each other, and AssertionError if a command hangs.
    """
    over = threading.Event()
    commands = FEW_JOBS if field.voters == "hook" else JOBS
    roles = [field.role("a"), field.role("b")]
    with ThreadPoolExecutor(len(commands)) as pool:
        jobs = [
            pool.submit(_job, field, command, at, Random(f"{seed} {at}"), roles, over)
            for at, command in enumerate(commands)
        ]
        try:
            FaultInjector(field, Random(f"{seed} nemesis"), longest_s).run(attacks)
        finally:
            over.set()
        for job in jobs:
            job.result()
    field.cluster.heal()
    for role in roles:
        holder, term = field.agree(role)
        if holder is not None:
            recalled = field.ask("n1", "recall", role, "--holder", holder, "--term", str(term))
            assert (recalled.code, recalled.data["term"]) == (OK, term + 1), recalled
        elected = field.ask("n2", "elect", role)
        assert elected.code == OK, elected
        assert field.agree(role) == ("n2", elected.data["term"])
    field.record.evaluate()


def _job(
    field: RecordedCluster, command: str, at: int, rng: Random, roles: list[str], over: threading.Event
) -> None:
    node = field.cluster.nodes[at % field.cluster.size]
    while not over.is_set():
        role = rng.choice((roles[0], roles[0], roles[1]))
        options = ["--timeout", str(rng.choice((1, 2, 4, 8)))]
        if command == "recall" and rng.random() < 0.4:
            options += ["--holder", rng.choice(field.cluster.nodes).name]
        field.record.ask(node, command, role, *options)
        # The interval between cron jobs; it waits for nothing.
        over.wait(PACE_S * rng.random())
