"""Uses Serf queries as a fallback for `polity agent`, and lets a holder tolerate Serf failures."""

import select
from collections.abc import Callable, Collection
from typing import override

from polity_cli.core.consensus.messages import Query
from polity_cli.core.transport.port import Node, Received
from polity_cli.core.transport.serf_queries import SerfNetwork
from polity_cli.core.transport.slow_agent import FEW_NODES
from polity_cli.errors import SerfError, SerfUnreachable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.greenlets import native_poll

_MAX_QUEUED = 30
"""The query queue limit in a small cluster. Serf forwards this many in a second or two."""
_MAX_QUEUED_IN_LARGE_CLUSTER = 8
"""The limit in a larger cluster, where each node forwards each query at least eight times."""


class SerfFallback(SerfNetwork):
    """For a holder, treats a failure of Serf as a lost message for as long as `has_agent` returns True.

    A call to a Serf agent that hangs delays the direct answers. So after a failure only repeated messages go
    by Serf, until a call succeeds again.
    """

    def __init__(self, serf: SerfClient, namespace: str, has_agent: Callable[[], bool]) -> None:
        super().__init__(serf, namespace)
        self.is_for_holder = False
        self._has_agent = has_agent
        self._has_failed = False

    @property
    def works(self) -> bool:
        return not self._has_failed and not is_lost(self._serf)

    def assume_members(self, voters: Collection[str]) -> None:
        """Discard the cached members, and assume that `voters` are alive until Serf is queried again."""
        self._nodes = tuple(Node(name, MemberStatus.ALIVE, votes=True) for name in voters)

    @override
    def ask(self, message: Query, *, again: bool, only: Collection[str] = ()) -> None:
        if again or not (self._has_failed and self._is_optional()):
            try:
                super().ask(message, again=again, only=only)
                self._has_failed = False
            except SerfError as error:
                self._ignore_or_raise(error)

    @override
    def listen(self, timeout_s: float) -> Received | None:
        try:
            return super().listen(timeout_s)
        except SerfError as error:
            self._ignore_or_raise(error)
            return None

    @override
    def members(self) -> tuple[Node, ...]:
        if not self._has_failed:
            try:
                super().members()
            except SerfError as error:
                self._ignore_or_raise(error)
        return self.last_members

    def has_room(self) -> bool:
        """Return whether Serf has capacity for a query in place of a direct message. Raises SerfError.

        Every node forwards every query, so the local queue reflects the load of the whole cluster.
        """
        if self.is_for_holder:
            return True
        queued = int(self._serf.stats().get("serf", {}).get("query_queue") or 0)
        if queued <= _MAX_QUEUED_IN_LARGE_CLUSTER:
            return True
        alive = sum(node.status == MemberStatus.ALIVE for node in self.last_members or self.members())
        if alive <= 1:  # the queue of a lone node never drains
            return True
        return alive <= FEW_NODES and queued <= _MAX_QUEUED

    def _is_optional(self) -> bool:
        return self.is_for_holder and self._has_agent()

    def _ignore_or_raise(self, error: SerfError) -> None:
        if not self._is_optional():
            raise error
        self._has_failed = True
        self.forget()


def is_lost(serf: SerfClient) -> bool:
    """Return whether Serf has closed the connection. The client would notice only at its next call."""
    if serf.closed:
        return True
    hang_up = native_poll()
    try:
        hang_up.register(serf.fileno(), select.POLLRDHUP)
    except SerfUnreachable, ValueError:  # another thread has just closed it
        return True
    return bool(hang_up.poll(0))
