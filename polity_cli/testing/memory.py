"""Implements the fake cluster's voters and client, using the real rules in `core/consensus/verdicts.py`."""

import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, cast, override

from polity_cli.core.client.addresses import Contact
from polity_cli.core.client.broadcast import SystemRandomness
from polity_cli.core.client.explain import error_of
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.session import DEFAULT_OPTIONS, TENURES, Session, SessionOptions
from polity_cli.core.config.environment import DEFAULT_NAMESPACE
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus import verdicts
from polity_cli.core.consensus.history import HistoryEntry, entry_of
from polity_cli.core.consensus.messages import Leased, Register
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.operation import Order, Outcome, Proposer, Purpose, RetryTiming, Verdict
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tenure import (
    MAX_TERM,
    VACANT,
    Tenure,
    check_role,
    check_visible,
    usable_reason,
)
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, first_record
from polity_cli.core.transport.port import Node
from polity_cli.errors import BadConfiguration
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import Deadline, random_bytes, time
from polity_cli.system.stop import Stop


class FakeVoters:
    """Holds the voters' state in memory.

    `lock` guards all of it, and is held while the `listeners` are called after each change.
    """

    def __init__(self, nodes: Collection[str]) -> None:
        self.lock = threading.RLock()
        voters = [Enrolled(node.encode(), node) for node in nodes]
        self.voter_list = first_record(random_bytes(8), voters, QuorumPercentage(0.5, 2))
        self.members = tuple(Node(node, MemberStatus.ALIVE, votes=True) for node in nodes)
        self.has_quorum = True
        self.tenures: dict[str, Tenure] = {}
        self.logs: dict[str, list[HistoryEntry]] = defaultdict(list)
        self.election_leases: dict[str, tuple[Leased, Deadline]] = {}
        self.listeners: list[Callable[[], object]] = []

    def decide(self, order: Order) -> Outcome:
        role, voter_set = (
            composed(check_visible(check_role(order.role), "role name")),
            self.voter_list.current,
        )
        outcome = Outcome(
            Verdict.NO_QUORUM, None, None, frozenset(), frozenset(), voter_set.q, voter_set.n, 1
        )
        with self.lock:
            if not self.has_quorum:
                return outcome._replace(silent=tuple(node.name for node in self.members[1:]))
            tenure = self.tenures.get(role, VACANT)
            verdict = verdicts.verdict(Proposer(order, self.voter_list, RetryTiming(), frozenset()), tenure)
            if verdict is None:
                verdict = verdicts.DONE[order.purpose]
                tenure = self.tenures[role] = verdicts.applied(order, tenure)
                log = self.logs[role]
                is_logged = order.purpose is Purpose.USE and log  # the record of a role's use is not
                reason = log.pop(0).reason if is_logged else usable_reason(order.reason)
                log.insert(0, entry_of(tenure, int(time()), is_chosen=True, reason=reason))
                self.notify()
            return outcome._replace(verdict=verdict, tenure=tenure)

    def notify(self) -> None:
        with self.lock:
            for listener in list(self.listeners):
                listener()

    def wait(self, stop: Stop, timeout_s: float, is_over: Callable[[], object]) -> None:
        """Sleep until the next change, unless `is_over`. The caller must not hold the lock."""
        woken = Stop(stop)
        with self.lock:
            if is_over():
                return
            self.listeners.append(woken.set)
        try:
            woken.wait(timeout_s)
        finally:
            with self.lock:
                self.listeners.remove(woken.set)


class FakeSession(Session):
    """A session that builds operations like the real one, but decides them in memory."""

    def __init__(
        self, voters: FakeVoters, node: str, stop: Stop, options: SessionOptions = DEFAULT_OPTIONS
    ) -> None:
        self.node, self.stop, self._memory = node, stop, voters
        self._options = options
        self.namespace = DEFAULT_NAMESPACE
        self.voters = cast(Any, SimpleNamespace(rng=SystemRandomness()))
        # This ledger belongs to no listed voter, so queries about queues go to `self.voters`.
        identity = SimpleNamespace(voter=b"")
        ledger = SimpleNamespace(
            register=self._register,
            me=lambda: identity,
            roles=lambda limit: [],
            irregular_roles=list,
            history=lambda *_: [],
            lease=lambda name: None,
        )
        self.ledger_reader = LedgerReader(cast(Any, ledger))

    @property
    @override
    def has_agent(self) -> bool:
        return True

    @property
    @override
    def answer_s(self) -> float:
        return 0.0

    @property
    @override
    def queue_s(self) -> float:
        return 0.0

    @property
    @override
    def rolled_back(self) -> tuple[str, ...]:
        return ()

    @property
    @override
    def last_members(self) -> tuple[Node, ...]:
        return self._memory.members

    @override
    def members(self) -> tuple[Node, ...]:
        return self._memory.members

    @override
    def status_of(self, nodes: Collection[str]) -> dict[str, str]:
        return {node.name: node.status for node in self.members() if node.name in nodes}

    @override
    def name_of(self, role: str, **options: object) -> str:
        return composed(role)

    @override
    def contacts(self) -> dict[str, Contact]:
        nodes = enumerate(self.members(), 1)
        return {node.name: Contact(f"192.0.2.{number}", {"polity": "voter"}) for number, node in nodes}

    @override
    def voter_list(self, *, deadline: Deadline | None = None) -> VoterList:
        return self._memory.voter_list

    @override
    def failover_of(self, role: str) -> None:
        return None

    @override
    def has_local_vacancy(self, name: str, deadline: Deadline) -> bool:
        return False

    @override
    def meant_instead(self, role: str, outcome: Outcome, deadline: Deadline) -> None:
        return None

    @override
    def who_is_meant(
        self, role: str, *, deadline: Deadline | None = None, retry: bool = False
    ) -> tuple[str, Outcome]:
        return composed(role), self.who(role, deadline=deadline, retry=retry)

    @override
    def query(
        self, name: str, *, deadline: Deadline | None = None, retry: bool = False, quorum_func: object = None
    ) -> Outcome:
        return self.who(name, deadline=deadline, retry=retry)

    @override
    def tenure_of(self, name: str, *, deadline: Deadline | None = None, retry: bool = False) -> Tenure:
        outcome = self.who(name, deadline=deadline, retry=retry)
        if error := error_of((Purpose.QUERY, name), outcome, self.voter_list()):
            raise error
        assert outcome.tenure is not None
        return outcome.tenure

    @override
    def holders(
        self, roles: Collection[str] | None = None, *, deadline: Deadline | None = None, retry: bool = False
    ) -> dict[str, Tenure]:
        with self._memory.lock:
            self.tenure_of("the list of roles")
            names = self._memory.tenures if roles is None else map(composed, roles)
            return {name: self.tenure_of(name) for name in sorted(names, key=str.encode)}

    @override
    def tenures(self, role: str, *, limit: int = TENURES, **options: object) -> list[HistoryEntry]:
        with self._memory.lock:
            self.tenure_of(role)
            return self._memory.logs[composed(role)][:limit]

    def _register(self, name: str) -> Register:
        return Register(confirmed=self._memory.tenures.get(name, VACANT))

    @override
    def _run(
        self,
        order: Order,
        deadline: Deadline | None,
        quorum_func: Callable[[int], int] | None = None,
        probe: object = None,
    ) -> Outcome:
        voters = self._memory
        while (
            order.retry and deadline and deadline.left_s() and not (voters.has_quorum or self.stop.is_set())
        ):
            voters.wait(self.stop, deadline.left_s(), lambda: voters.has_quorum)
        return voters.decide(order)


class FakeClient:
    """The part of `Client` that `Polity` and its watches use."""

    def __init__(
        self, voters: FakeVoters, node: str, new_session: Callable[[Stop, SessionOptions], Session]
    ) -> None:
        self.settings = Settings(
            f"{voters.voter_list.polity.hex()}/{node}", None, "", DEFAULT_NAMESPACE, None
        )
        self._voters, self._new_session = voters, new_session

    @contextmanager
    def session(
        self, stop: Stop | None = None, *, options: SessionOptions = DEFAULT_OPTIONS
    ) -> Iterator[Session]:
        yield self._new_session(stop or Stop(), options)

    def follow(self, node: str, roles: Collection[str] | None, stop: Stop) -> _FakeFollower:
        return _FakeFollower(self._voters, roles)

    def serf(self) -> _NoSerf:
        return _NoSerf()

    def close(self) -> None:
        pass


class _NoSerf:
    def __getattr__(self, name: str) -> object:
        if name.startswith("_"):
            raise AttributeError(name)
        raise BadConfiguration("a FakeCluster has no Serf", hint="use an AgentCluster for this test")


class _FakeFollower:
    def __init__(self, voters: FakeVoters, roles: Collection[str] | None) -> None:
        self._voters, self._roles = voters, roles
        self._seen: dict[str, int] = {}

    def wait(self, timeout_s: float, *, is_urgent: bool, stop: Stop) -> dict[str, int]:
        self._voters.wait(stop, timeout_s, self._changed_terms)
        self._seen |= (changes := self._changed_terms())
        return dict.fromkeys(changes, MAX_TERM)

    def _changed_terms(self) -> dict[str, int]:
        with self._voters.lock:
            return {
                role: tenure.term
                for role, tenure in self._voters.tenures.items()
                if (self._roles is None or role in self._roles) and self._seen.get(role) != tenure.term
            }

    def add(self, role: str) -> None:
        pass

    def close(self) -> None:
        pass
