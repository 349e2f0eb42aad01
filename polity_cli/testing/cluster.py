"""Defines the operations that a test can perform on both the fake and the real test cluster."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Self
from weakref import WeakValueDictionary

from polity_cli.api import Polity
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.core.consensus.operation import Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import GRANTED, Tenure
from polity_cli.core.operations.drains import check_undrained, check_unreserved
from polity_cli.devcluster.wait import wait_for
from polity_cli.errors import BadInput, LostElection
from polity_cli.system.clock import Deadline

connected: WeakValueDictionary[int, Polity] = WeakValueDictionary()
"""The results of `Cluster.connect`, by `id`. They stay on their node when a `FakeCluster` starts."""


class Cluster(ABC):
    """The base class of test clusters, whose voters are the `nodes` n1, n2 and so on.

    Use a cluster as a context manager.
    """

    def __init__(self, size: int = 3) -> None:
        if type(size) is not int or size < 3:
            raise BadInput(f"size must be a whole number of at least 3, not {size!r}")
        self.nodes = [f"n{number}" for number in range(1, size + 1)]
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        try:
            self._start()
        except BaseException:
            self._cleanup.close()
            raise
        return self

    def __exit__(self, *error: object) -> None:
        self._cleanup.close()

    def connect(self, node: str = "n1") -> Polity:
        """Return a `Polity` on the given node. It is closed together with the cluster."""
        if node not in self.nodes:
            raise BadInput(f"there is no node {node!r}", hint=f"the nodes are {', '.join(self.nodes)}")
        polity = self._cleanup.enter_context(self._connect(node))
        connected[id(polity)] = polity
        return polity

    def grant(self, role: str, node: str = "n1") -> Tenure:
        """Give `role` to `node`. A hold on another node loses it, and one waiting on `node` starts.

        A role that is assigned in this way never expires.
        """
        with self.connect(node) as polity:
            while True:
                with suppress(LostElection):  # a waiter was quicker
                    return polity._start(Purpose.TRANSFER, _give, role, DEFAULT_TIMEOUT_S).result()

    def revoke(self, role: str) -> Tenure:
        """Recall `role`. A program that retries wins it again, unless you `grant` it to another node."""
        with self.connect() as polity:
            return polity.run_recall_election(role).result()

    def wait_for[T](self, condition: Callable[[], T], timeout_s: float = 30) -> T:
        """Return the first true result of `condition`. Raises a TimeoutError."""
        return wait_for(condition, timeout_s, "the condition")

    @abstractmethod
    def lose_quorum(self) -> None:
        """Disconnect all voters except n1. Operations fail, holds lose their roles, and waiters wait."""

    @abstractmethod
    def restore_quorum(self) -> None:
        """Undo `lose_quorum`."""

    @abstractmethod
    def _start(self) -> None: ...

    @abstractmethod
    def _connect(self, node: str) -> Polity: ...


def _give(session: Session, role: str, *, deadline: Deadline) -> Outcome:
    """Give a role to the session's node permanently. With `run_transfer`, a service would come back."""
    check_undrained(session, check_unreserved(role), session.node, deadline)
    outcome = session.transfer(role, session.node, mark=GRANTED, deadline=deadline)
    if outcome.verdict is Verdict.VACANT:
        return session.elect(role, mark=GRANTED, deadline=deadline)
    return outcome
