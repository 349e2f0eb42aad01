"""Serf queries for a process that has this node's agent, and must go on while Serf is down or hangs."""

from collections.abc import Callable, Iterable

from polity_cli.consensus.messages import Query
from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from polity_cli.transport.port import Node, Received
from polity_cli.transport.serf_queries import SerfNetwork


class SerfFallback(SerfNetwork):
    """Treats a failure of Serf as a lost message for as long as `has_agent` returns True.

    A call to a Serf agent that hangs delays the direct answers. So after a failure only repeated messages go
    by Serf, until a call succeeds again. The `voters` count as alive until Serf has listed its members.
    """

    def __init__(
        self, serf: SerfClient, namespace: str, voters: Iterable[str], has_agent: Callable[[], bool]
    ) -> None:
        super().__init__(serf, namespace)
        self._nodes = tuple(Node(name, "alive", votes=True) for name in voters)
        self._has_agent = has_agent
        self._has_failed = False

    def ask(self, message: Query, *, again: bool) -> None:
        if again or not (self._has_failed and self._has_agent()):
            try:
                super().ask(message, again=again)
                self._has_failed = False
            except SerfError as error:
                self._tolerate(error)

    def listen(self, timeout_s: float) -> Received | None:
        try:
            return super().listen(timeout_s)
        except SerfError as error:
            self._tolerate(error)
            return None

    def members(self) -> tuple[Node, ...]:
        if not self._has_failed:
            try:
                super().members()
            except SerfError as error:
                self._tolerate(error)
        return self.last_members

    def _tolerate(self, error: SerfError) -> None:
        if not self._has_agent():
            raise error
        self._has_failed = True
        self.forget()
