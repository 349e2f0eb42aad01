"""Commands that wait for one role or lock, and record when they start and end."""

import os
import sys
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from polity_cli.core.voter.ledger import Ledger
from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children, alive
from polity_cli.system.processes import family
from tests.real.cluster.commands import ledger_of

_LIMIT_S = 120
# The shell's own clock and `read` start no process, which would count as part of a hand-over.
_SCRIPT = (
    'echo "$2 $EPOCHREALTIME" >>"$1/starts"; read -r <"$1/$2.gate"; echo "$2 $EPOCHREALTIME" >>"$1/ends"'
)


class Turn(NamedTuple):
    name: str
    began_s: float
    ended_s: float


def waiting(node, role):
    """The node of each waiting run, in order, by the ledger of this node."""
    with closing(Ledger.open_existing(str(ledger_of(node)), node.name)) as ledger:
        return [place.node for place in ledger.queue(role).places]


class Waiters:
    """Each command runs until it is released. A context manager that kills what is left."""

    def __init__(self, folder):
        self._folder = Path(folder)
        self._children = Children()
        self._processes = {}
        self._gates = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._children.close()
        for gate in self._gates.values():
            os.close(gate)

    def add(self, name, prefix, env):
        """Starts a command behind `prefix`, the program that waits for its turn."""
        gate = self._folder / f"{name}.gate"
        os.mkfifo(gate)
        self._gates[name] = os.open(gate, os.O_RDWR)
        argv = [*prefix, "bash", "-c", _SCRIPT, "bash", str(self._folder), name]
        with (self._folder / f"{name}.log").open("w") as log:
            self._processes[name] = self._children.spawn(
                argv, env={**env, "LC_NUMERIC": "C"}, stdout=log, stderr=log
            )

    def add_run(self, name, node, role, *options):
        """Starts `polity run --wait`. Returns when its command has started, or when it stands by."""
        is_first = not self._processes
        ahead = 0 if is_first else len(self._processes) - len(self._times("starts"))
        self.add(name, [sys.executable, "-m", "polity_cli", "run", role, "--wait", *options, "--"], node.env)
        if is_first:
            self.wait_for_start(name)
        else:
            self._wait(lambda: len(waiting(node, role)) > ahead, f"{name} to stand by")

    def release(self, name):
        """Lets the command end, at once if it has not started yet."""
        os.write(self._gates[name], b"\n")

    def wait_for_start(self, name):
        self._wait(lambda: name in self._times("starts"), f"{name} to start")

    def finish(self):
        """Releases all commands, the first one last. Returns their turns in the order of their starts."""
        for name in reversed(self._processes):
            self.release(name)
        self._wait(lambda: not any(map(alive, self._processes.values())), "all commands to end")
        assert not any(process.wait() for process in self._processes.values()), self._logs()
        ends = self._times("ends")
        return [Turn(name, began_s, ends[name]) for name, began_s in self._times("starts").items()]

    def began_s(self, name):
        return self._times("starts")[name]

    def pids(self, name):
        """The program that waits for the turn, and all its descendants."""
        return list(family(self._processes[name].pid))

    def log(self, name):
        return (self._folder / f"{name}.log").read_text()

    def _times(self, kind):
        path = self._folder / kind
        lines = path.read_text().splitlines() if path.exists() else []
        return {name: float(at) for name, at in map(str.split, lines)}

    def _wait(self, predicate, what):
        wait_for(predicate, _LIMIT_S, what, seen=self._logs)

    def _logs(self):
        return "".join(f"\n--- {name}\n{self.log(name)[-1000:]}" for name in self._processes)
