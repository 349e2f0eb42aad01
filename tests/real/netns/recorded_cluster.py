"""A cluster with the record of one test's commands and faults."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from time import monotonic
from typing import cast

from polity_cli.devcluster import Voters
from polity_cli.errors import PolityError
from tests.real.cluster.commands import Answer, describe, register_of
from tests.real.netns.cluster import NetCluster, NetNode
from tests.real.netns.record import Record, RunningCommand

_SETTLED_S = 10.0
_LOG_LINES = 40


class RecordedCluster:
    def __init__(self, cluster: NetCluster, record: Record) -> None:
        self.cluster = cluster
        self.record = record
        cluster.on_fault = record.fault

    @classmethod
    @contextlib.contextmanager
    def started(
        cls, size: int, voters: str, title: str = "", *, first: int | None = None
    ) -> Iterator[RecordedCluster]:
        with NetCluster(size, first=first, voters=cast(Voters, voters)) as cluster:
            yield cls(cluster, Record(title))

    @property
    def voters(self) -> str:
        return self.cluster.voters

    def for_test(self, title: str) -> RecordedCluster:
        """The same cluster with a new record."""
        return RecordedCluster(self.cluster, Record(title))

    def role(self, name: str = "") -> str:
        """A role that no other test uses."""
        return f"{self.record.title[:100]} {name}".strip()

    def ask(self, node: str, *args: str) -> Answer:
        return self.record.ask(self.cluster[node], *args)

    def ask_each(self, nodes: Sequence[str], *args: str) -> list[Answer]:
        """Runs the same command on all these nodes at once."""
        return self.ask_all([(node, args) for node in nodes])

    def ask_all(self, orders: Sequence[tuple[str, Sequence[str]]]) -> list[Answer]:
        """Runs commands at once, each on its node."""
        return self.record.ask_all([(self.cluster[node], args) for node, args in orders])

    @contextlib.contextmanager
    def begin(self, node: str, *args: str, halt: str = "") -> Iterator[RunningCommand]:
        with self.record.begin(self.cluster[node], *args, halt=halt) as command:
            yield command

    def hit(self, verb: str, *nodes: str) -> None:
        """Calls a method of DevNode, such as `kill_serf` or `pause`, on these nodes."""
        for name in nodes:
            self.record.fault(verb)
            getattr(self.cluster[name], verb)()

    def evidence(self) -> str:
        """Operations, ledgers and the ends of all logs, for the report of a failed test."""
        parts = [*map(str, self.record.operations), *map(str, self.record.voter_lists)]
        for node in self.cluster.nodes:
            for role in sorted({operation.role for operation in self.record.operations}):
                with contextlib.suppress(PolityError, AssertionError):
                    parts.append(f"{node.name} {role}: {register_of(node, role)}")
        for node in self.cluster.nodes:
            for log in (node.serf_log, node.voter_log):
                if log.exists():
                    lines = log.read_text(errors="replace").splitlines()[-_LOG_LINES:]
                    parts += [f"--- {node.name} {log.name}", *lines]
        return "\n".join(parts)

    def agree(self, role: str, *, nodes: Sequence[NetNode] | None = None) -> tuple[str | None, int]:
        """Asks all nodes who holds a role until their answers agree; returns holder and term.

        While an operation is under way, answers may rightly differ; the judge of the record decides about
        them. Fails if they still differ after all messages must have arrived or been lost.
        """
        deadline = monotonic() + _SETTLED_S
        while True:
            answers = self._who(role, nodes)
            views = _views(answers)
            if len(views) == 1:
                return views.pop()
            assert monotonic() < deadline, describe(answers)

    def _who(self, role: str, nodes: Sequence[NetNode] | None) -> list[Answer]:
        asked = [node.name for node in nodes or self.cluster.nodes]
        return self.ask_each(asked, "who", role, "--timeout", "15")


def _views(answers: list[Answer]) -> set[tuple[str | None, int]]:
    """The pairs of holder and term in these answers."""
    assert all(answer.code in (0, 4) for answer in answers), describe(answers)
    assert all(isinstance(answer.data.get("term"), int) for answer in answers), describe(answers)
    return {(answer.data["holder"], answer.data["term"]) for answer in answers}


RecordedClusters = Callable[..., RecordedCluster]
