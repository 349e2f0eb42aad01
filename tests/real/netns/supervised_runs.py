"""`polity run --wait` on several nodes, restarted as by systemd, with faults for each process.

    runs = SupervisedRuns(cluster, folder, {"job": ["n1", "n2", "n3"]})
    runs.restart()                      starts runs that have ended; to be called regularly
    runs.kill("n1", "watchdog")         the watchdog of every run on that node
    runs.pause_machine("n1")            its runs, agent and Serf
    runs.evaluate()                     what the commands recorded (`tests/proofs/checkers/runs.py`)

The time limits match the tables in CONFIG: every command has ended when agents may recall its role. The
command is paused first and resumed first, which is the worst order.
"""

import contextlib
import os
import signal
import sys
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from subprocess import Popen

from polity_cli.devcluster.children import alive
from polity_cli.system.clock import boottime_s
from polity_cli.system.processes import children
from tests.proofs.checkers.runs import Event, Pause, Verdict, check_runs, read_events
from tests.real.netns.cluster import NetCluster, NetNode

PARTS = ("runner", "watchdog", "command")
TEND = {"POLITY_TEND": "2"}
"""Agents look often for roles that killed runs still hold."""
BUGS = (1, 2)
BEHIND_A_SHELL = ("/bin/sh", "-c", "trap '' TERM; \"$@\" & wait", "sh")
"""A prefix for a program that is then a child of the command, as in most scripts."""
WORKER = Path(__file__).with_name("worker.py")
_WORDS = 2000


class SupervisedRun:
    """The run of one role on one node, restarted after its end unless its exit code is `final`."""

    def __init__(self, node: NetNode, role: str, words: Sequence[str], final: Collection[int] = ()) -> None:
        self.node = node
        self.role = role
        self.codes: Counter[int] = Counter()
        self.said = ""
        self._words = words
        self._final = final
        self._stack = ExitStack()
        self._process: Popen[str] | None = None

    def restart(self) -> None:
        if self._process is not None and not alive(self._process):
            self._forget()
        if self._process is None and not self.is_over:
            self._process = self._stack.enter_context(
                self.node.popen(*self._words, user=self.node.inside(()))
            )
            for stream in (self._process.stdout, self._process.stderr):
                assert stream is not None
                os.set_blocking(stream.fileno(), False)

    @property
    def is_over(self) -> bool:
        return any(self.codes[code] for code in self._final)

    def pids(self, part: str) -> list[int]:
        """The process ids of this part, none if it does not run."""
        if self._process is None or not alive(self._process):
            return []
        found = [self._process.pid]
        for _ in range(PARTS.index(part)):
            found = [child for pid in found for child in children(pid)]
        return found

    def end(self) -> None:
        """Kills the runner. Its command then ends by itself."""
        self._forget()

    def _forget(self) -> None:
        process, self._process = self._process, None
        if process is None:
            return
        assert process.stderr is not None
        with contextlib.suppress(OSError, ValueError):
            # The process that gives the role back may still write to it.
            self.said = (self.said + os.read(process.stderr.fileno(), 65536).decode())[-_WORDS:]
        self._stack.close()
        self.codes[process.returncode] += 1


class SupervisedRuns:
    """`nodes_of` names the nodes for each role; `bounds` are options of `polity run`. A context manager.

    Unless `guarded`, the commands only record that they run.
    """

    def __init__(
        self,
        cluster: NetCluster,
        folder: Path,
        nodes_of: Mapping[str, Sequence[str]],
        bounds: Sequence[str],
        *,
        guarded: bool = True,
    ) -> None:
        self.cluster = cluster
        self.history = folder / "history"
        self.pauses: list[Pause] = []
        self._runs: list[SupervisedRun] = []
        for role, names in nodes_of.items():
            command = self._command(str(folder / f"{role}.term") if guarded else "")
            for name in names:
                self.add(SupervisedRun(cluster[name], role, ["run", role, "--wait", *bounds, "--", *command]))
        self._paused: dict[str, float] = {}
        self._log: list[str] = []

    def __enter__(self) -> SupervisedRuns:
        return self

    def __exit__(self, *_: object) -> None:
        for run in self._runs:
            for pid in run.pids("command"):
                _signal(pid, signal.SIGKILL, group=True)
            for pid in run.pids("watchdog"):
                _signal(pid, signal.SIGKILL)
            run.end()

    def restart(self, *names: str) -> None:
        """Starts runs that have ended, on these nodes or on all."""
        for run in self._runs:
            if not names or run.node.name in names:
                run.restart()

    def add(self, run: SupervisedRun) -> None:
        """Lets this run start with the next `restart`, and be hit by all faults of its node."""
        self._runs.append(run)

    def end(self, name: str) -> None:
        """Kills the runners on this node, until the next `restart`."""
        for run in self._runs_on(name):
            run.end()

    def events(self) -> list[Event]:
        return read_events(self.history)

    def at_work(self, role: str, *, since_s: float = 0.0) -> str | None:
        """The node that last recorded a running command of the role after this time, if any."""
        lines = [e for e in self.events() if e.role == role and e.kind == "beat" and e.at > since_s]
        return max(lines, key=lambda event: event.at).node if lines else None

    def pids(self, name: str, *parts: str) -> list[int]:
        return [pid for part in parts for run in self._runs_on(name) for pid in run.pids(part)]

    def kill(self, name: str, *parts: str) -> None:
        self.log(f"kill {'+'.join(parts)} on {name}")
        for pid in self.pids(name, *parts):
            _signal(pid, signal.SIGKILL)

    def pause(self, name: str, *parts: str) -> None:
        """Pauses processes of the runs until `resume`: runner or watchdog, but both only with the command."""
        assert "command" in parts or not {"runner", "watchdog"} <= set(parts), (
            "no process would end the command"
        )
        self.log(f"pause {'+'.join(parts)} on {name}")
        self._stop(name, parts)

    def pause_machine(self, name: str) -> None:
        """Pauses all of a node: its runs, its agent and Serf."""
        self.log(f"pause all of {name}")
        self.cluster[name].pause()
        self._stop(name, PARTS)
        self._paused[name] = boottime_s()

    def resume(self, name: str, *, wake: Sequence[str] = ("command", "watchdog", "runner")) -> None:
        """Resumes paused processes of this node in this order, all by default."""
        self.log(f"resume {'+'.join(wake)} on {name}")
        since_s = self._paused.pop(name, None)
        if since_s is not None:
            self.pauses.append(Pause(name, since_s, boottime_s()))
        for part in wake:
            for pid in self.pids(name, part):
                _signal(pid, signal.SIGCONT, group=part == "command")
        if since_s is not None:
            self.cluster[name].resume()

    @property
    def paused_machines(self) -> list[str]:
        """The nodes that are paused as a whole."""
        return list(self._paused)

    def kill_machine(self, name: str) -> None:
        """Kills all processes of a node at once, like a power failure."""
        self.log(f"kill all of {name}")
        for pid in self.pids(name, "command", "watchdog", "runner"):
            _signal(pid, signal.SIGKILL)
        self.cluster[name].kill()

    def evaluate(self, *, instant_s: float) -> Verdict:
        """Raises Violation if the records break a rule, and AssertionError if a run ended with a bug."""
        for run in self._runs:
            bugs = {code: count for code, count in run.codes.items() if code in BUGS}
            assert not bugs, f"{run.node.name} {run.role}: {bugs}\n{run.said}"
        return check_runs(self.events(), self.pauses, instant_s=instant_s)

    @property
    def codes(self) -> Counter[int]:
        """The exit codes of the ended runs."""
        return sum((run.codes for run in self._runs), Counter[int]())

    def evidence(self) -> str:
        """The faults, and the last output of the runs."""
        said = [f"--- {run.node.name} {run.role}: {dict(run.codes)}\n{run.said}" for run in self._runs]
        return "\n".join([*self._log, *said])

    def _command(self, state: str) -> list[str]:
        worker = [sys.executable, "-S", str(WORKER), str(self.history), state]
        return [*BEHIND_A_SHELL, *worker]

    def _runs_on(self, name: str) -> Iterator[SupervisedRun]:
        return (run for run in self._runs if run.node.name == name)

    def _stop(self, name: str, parts: Sequence[str]) -> None:
        # The command first.
        for part in reversed(PARTS):
            for pid in self.pids(name, part) if part in parts else ():
                _signal(pid, signal.SIGSTOP, group=part == "command")

    def log(self, text: str) -> None:
        self._log.append(f"{boottime_s():.3f} {text}")
        self.cluster.on_fault(text)


def _signal(pid: int, number: int, *, group: bool = False) -> None:
    # The process may have ended since it was looked up.
    with contextlib.suppress(ProcessLookupError):
        (os.killpg if group else os.kill)(pid, number)
