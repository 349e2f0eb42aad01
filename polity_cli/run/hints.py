"""Follows a role without asking a quorum, so that a waiting run learns of changes at once and cheaply.

The hints come from this node's ledger or voter, or else from any voter. They only say when to ask a quorum.
"""

from time import monotonic

from polity_cli.client.connect import agent_address
from polity_cli.client.session import Session
from polity_cli.client.waiters import queue_of, voting_ledger
from polity_cli.config.settings import Settings
from polity_cli.consensus.places import Place, RoleQueue
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline
from polity_cli.transport.news import Subscription

_READ_LEDGER_S = 0.05
"""How often the first waiter reads the ledger if no agent wakes it."""
_READ_LEDGER_RARELY_S = 0.5
_LONGEST_READ_S = 10.0
_SILENT_VOTERS_S = 60.0
"""Voters of earlier versions do not know the question, and log each one."""
_SHORTEST_TURN_S, _HOOKS_TURN_S, _LONGEST_TURN_S = 1.0, 5.0, 15.0
_ANSWERS_PER_TURN = 25


class Hints:
    """`queue` is the latest hint, or None if there is none. `turn_s` is ample time for an election."""

    def __init__(self, settings: Settings, node: str, role: str, *seats: str) -> None:
        self.role = role
        self._seats = seats
        """The further seats of the role, which `seat_hints.py` reads."""
        self.queue: RoleQueue | None = None
        self.turn_s = _HOOKS_TURN_S
        self._node = node
        self._agent = agent_address(settings, node)
        self._subscription = Subscription(self._agent, node, role, None, seats)
        self._read_at_s = float("-inf")
        self._is_local = False
        self._has_news = True

    @property
    def has_agent(self) -> bool:
        return self._subscription.is_served

    @property
    def lease_until_s(self) -> float:
        """When the role's latest lease is over, by `monotonic`."""
        return self._read_at_s + (self.queue.lease_ms / 1000 if self.queue else 0)

    def of(self, role: str) -> RoleQueue | None:
        """The latest hint about one of the role's seats."""
        return self.queue

    def follow_as(self, place: Place) -> None:
        """Have the agent wake this run only while `place` is the first on this node."""
        self._subscription.close()
        self._subscription = Subscription(self._agent, self._node, self.role, place, self._seats)
        self._has_news = self.queue is not None

    def update(self, session: Session, *, ahead: int = 0) -> None:
        """Read the queue again if that is due, for a run with this many waiters ahead. Raises PolityError."""
        if answer_s := session.voters.network.answer_s:
            self.turn_s = min(max(_SHORTEST_TURN_S, _ANSWERS_PER_TURN * answer_s), _LONGEST_TURN_S)
        if self._has_news or monotonic() >= self._due_s(ahead):
            self._read(session, Deadline(QUERY_TIMEOUT_S))
            self._read_at_s, self._has_news = monotonic(), False

    def sleep(self, seconds: float, *, ahead: int = 0) -> None:
        """Sleep until `update` has something to do, but for `seconds` at most."""
        seconds = max(0.001, min(seconds, self._due_s(ahead) - monotonic()))
        if self._subscription.wait(seconds) and self.queue is not None:
            self._has_news = True

    def idle(self, seconds: float) -> None:
        """Sleep for `seconds` at most, without planning to call `update`."""
        self._subscription.wait(max(0.001, seconds))
        self._has_news = self.queue is not None

    def close(self) -> None:
        self._subscription.close()

    def _read(self, session: Session, deadline: Deadline) -> None:
        self._is_local = voting_ledger(session, deadline) is not None or session.has_own_voter(deadline)
        self.queue = queue_of(session, self.role, deadline=deadline)

    def _due_s(self, ahead: int) -> float:
        if self._is_local and self.has_agent and ahead:
            every_s = min(
                self.turn_s * ahead, _LONGEST_READ_S
            )  # the agent wakes the first waiter on this node
        elif self._is_local:
            every_s = _READ_LEDGER_RARELY_S if ahead or self.has_agent else _READ_LEDGER_S
        elif self.queue is None:
            every_s = _SILENT_VOTERS_S
        else:
            every_s = min(self.turn_s * max(0.5, ahead), _LONGEST_READ_S)
        if self.queue is not None and self.queue.lease_ms:
            return min(self._read_at_s + every_s, self.lease_until_s)
        return self._read_at_s + every_s
