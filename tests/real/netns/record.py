"""The history of all commands with their answers and times, for the judge, and its summary."""

import contextlib
import json
import os
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import alive, signal_group
from tests.proofs.checkers.cli_answers import operation
from tests.proofs.checkers.history import check_roles
from tests.proofs.checkers.operation import Operation, Undecided, Violation
from tests.proofs.checkers.voter_lists import Seen, check_voter_lists, seen
from tests.real.cluster.commands import Answer, in_json
from tests.real.netns.cluster import NetNode

LIMIT_S = 45.0
"""Longer than any command: its own time limit is at most 15 s here, and its start takes up to two."""


class RunningCommand:
    """A running command."""

    def __init__(
        self, record: Record, node: NetNode, args: tuple[str, ...], process: subprocess.Popen[str]
    ) -> None:
        self._record = record
        self._node = node
        self._args = args
        self._process = process
        self._started = time.monotonic()
        self._over = False
        self._interrupted = False

    def wait_halted(self) -> None:
        """Waits until it has paused itself (see `halting_command`). Fails if it ends instead."""

        def halted() -> bool:
            found = os.waitid(os.P_PID, self._process.pid, os.WSTOPPED | os.WEXITED | os.WNOHANG | os.WNOWAIT)
            if found is None:
                return False
            assert found.si_code == os.CLD_STOPPED, f"{self} did not halt"
            return True

        wait_for(halted, LIMIT_S, f"{self} to halt")

    def go_on(self) -> None:
        signal_group(self._process, signal.SIGCONT)

    def pause(self) -> None:
        signal_group(self._process, signal.SIGSTOP)

    def interrupt(self) -> None:
        """Sends SIGINT, like Ctrl-C."""
        self._interrupted = True
        signal_group(self._process, signal.SIGINT)

    def kill(self) -> None:
        signal_group(self._process, signal.SIGKILL)

    @property
    def running(self) -> bool:
        return alive(self._process)

    def end(self) -> Answer:
        """Waits for its end and returns its answer. Raises subprocess.TimeoutExpired if it hangs."""
        out, err = self._process.communicate(timeout=LIMIT_S)
        return self._end(out, err)

    def close(self) -> None:
        """Kills it, unless it has ended."""
        if not self._over:
            self.kill()
            self._end(*self._process.communicate())

    def _end(self, out: str, err: str) -> Answer:
        self._over = True
        code = self._process.returncode
        if self._interrupted and not out and "polity_cli" not in err:
            # Python was still starting, so nothing was sent and there is no answer.
            code = -signal.SIGINT
        data = json.loads(out) if out and code >= 0 else {}
        assert isinstance(data, dict)
        answer = Answer(self._node.name, self._args, code, data, err)
        self._record.add(answer, self._started, time.monotonic())
        return answer

    def __str__(self) -> str:
        return f"polity {' '.join(self._args)} on {self._node.name}"


class Record:
    """The history of a cluster or of a part of it. Methods may be called from any thread."""

    def __init__(self, title: str) -> None:
        self.title = title
        self.faults: Counter[str] = Counter()
        self.outcomes: Counter[str] = Counter()
        self.verdict = "not judged"
        self._lock = threading.Lock()
        self._operations: list[Operation] = []
        self._voter_lists: list[Seen] = []
        self._wrong: list[Violation] = []
        self._tasks: list[RunningCommand] = []
        self._started = time.monotonic()

    @contextlib.contextmanager
    def begin(self, node: NetNode, *args: str, halt: str = "") -> Iterator[RunningCommand]:
        """Starts a command for a role, such as ("elect", "leader"), and records its end, even a killed one.

        It may also be a command for the voter list, such as ("voters", "add", "n4").
        """
        with node.popen(*in_json(args), halt=halt) as process:
            command = RunningCommand(self, node, args, process)
            with self._lock:
                self._tasks.append(command)
            try:
                yield command
            finally:
                with self._lock:
                    self._tasks.remove(command)
                command.close()

    def ask(self, node: NetNode, *args: str) -> Answer:
        """Runs a command to its end and returns its answer."""
        with self.begin(node, *args) as command:
            return command.end()

    def ask_all(self, orders: Sequence[tuple[NetNode, Sequence[str]]]) -> list[Answer]:
        """Runs commands at the same time; returns the answers in the given order."""
        with ThreadPoolExecutor(max(1, len(orders))) as pool:
            return list(pool.map(lambda order: self.ask(order[0], *order[1]), orders))

    def fault(self, words: str) -> None:
        """Records a fault that the test caused."""
        with self._lock:
            self.faults[words.split()[0]] += 1

    def running_commands(self) -> list[RunningCommand]:
        """The running commands."""
        with self._lock:
            return list(self._tasks)

    def add(self, answer: Answer, started: float, ended: float) -> None:
        with self._lock:
            if answer.args[0] == "voters":
                self._add_voter_list(answer, started, ended)
                return
            name = f"{answer.args[0]}{len(self._operations)}"
            try:
                result = operation(name, answer.node, answer.args, started, ended, answer.code, answer.data)
            except Violation as violation:
                violation.add_note(str(answer))
                self._wrong.append(violation)
                return
            self._operations.append(result)
            word = "killed" if answer.code < 0 else answer.data.get("outcome", "killed")
            self.outcomes[f"failed with {answer.code}" if word == "error" else word] += 1

    def _add_voter_list(self, answer: Answer, started: float, ended: float) -> None:
        try:
            result = seen(" ".join(answer.args), answer.node, started, ended, answer.code, answer.data)
        except Violation as violation:
            violation.add_note(str(answer))
            self._wrong.append(violation)
            return
        if result is not None:
            self._voter_lists.append(result)
            self.outcomes["electorate changed" if result.changed else "electorate shown"] += 1

    @property
    def voter_lists(self) -> list[Seen]:
        """The answers about the voter list."""
        with self._lock:
            return list(self._voter_lists)

    @property
    def operations(self) -> list[Operation]:
        with self._lock:
            return list(self._operations)

    def evaluate(self) -> None:
        """Raises Violation or Undecided unless all answers can be true. The summary includes the result."""
        self.verdict = "REFUSED"
        with self._lock:
            wrong, history = list(self._wrong), list(self._operations)
        if wrong:
            raise wrong[0]
        try:
            check_roles(history)
            check_voter_lists(self.voter_lists)
        except (Violation, Undecided) as error:
            error.add_note("\n".join(map(str, history)))
            raise
        self.verdict = "linearizable"

    def summary(self) -> str:
        """One line: operations, faults, outcomes, verdict."""
        took_s = time.monotonic() - self._started
        roles = len({result.role for result in self.operations})
        parts = [f"{len(self.operations)} operations on {roles} role{'s' if roles != 1 else ''}"]
        parts.append(_counts(self.faults) or "no faults")
        parts.append(_counts(self.outcomes))
        return f"{self.title}: {'; '.join(parts)}; {took_s:.0f} s; {self.verdict}"


def _counts(counter: Counter[str]) -> str:
    return ", ".join(f"{count} {word}" for word, count in sorted(counter.items()))
