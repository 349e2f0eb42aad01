"""What a random schedule consists of. All of it is drawn from the seed before anything happens.

    operations   elections, recalls, transfers and queries
    changes      reconfigurations, see `reconfiguration_plan.py`
    lists        of all roles, while the voter list changes
    events       of nodes: crashes, restarts with the ledger or without it, pauses; of their agents
    faults       of the network, often other ones for each of the two ways to the voters
    clocks       of nodes, some of them wrong: the rounds of ballots grow with the time of day
    quiet        the phase after all that, in which L1 is checked

How often each thing happens is drawn too, so that there are schedules with few faults and with many. Each
operation draws its ids from a seed of its own, so that leaving one out changes nothing in the others.
"""

from collections.abc import Callable, Sequence
from enum import Enum
from random import Random
from typing import NamedTuple

from polity_cli.core.consensus.operation import Purpose, RetryTiming
from polity_cli.core.consensus.tenure import Tenure
from tests.proofs.simulator.faults import (
    Caller,
    Cut,
    Delay,
    Drop,
    Duplicate,
    During,
    Fault,
    Only,
    Reorder,
    Route,
    Slow,
    Stray,
    Way,
)
from tests.proofs.simulator.voter_lists import FIXED, ROLE

ROLES = (ROLE, "cache", "cache warmer")

SECOND = 40
"""Added to the number of an operation that has two parts, it is the number of the second one."""

SPAN_S = 2.5
"""The time in which operations begin."""


class PlannedOperation(NamedTuple):
    """An operation of node `home`, begun at `at_s`.

    `hint` is the voter whose register it is given as its local ledger, its own node's if None; `alive` are
    the voters that it believes alive. Its clock goes at `rate`. It gives up after `limit_s`, and its process
    dies after `dies_after` steps. A `stale` one knows only the first voter list.

    A `failover` does what `polity agent` does for a role with automatic failover: it waits until its own
    voter knows of a holder, recalls the role from that holder in that term, and stands for it.

    With `leaves_slot_free` an election does what `polity run` does: it uses its slot only after it was won.
    """

    number: int
    at_s: float
    purpose: Purpose
    role: str
    home: int
    holder: str | None
    term: int | None
    hint: int | None
    alive: tuple[int, ...] | None
    at_least: int
    pace: RetryTiming
    rate: float
    limit_s: float
    dies_after: int | None
    stale: bool = False
    slot: str = ""
    to: str = ""
    failover: bool = False
    leaves_slot_free: bool = False

    @property
    def name(self) -> str:
        return f"{self.purpose.value[0].upper()}{self.number}"

    def using(self) -> PlannedOperation:
        """The second operation of an election that has spared its slot."""
        return self._replace(number=self.number + SECOND, purpose=Purpose.USE, dies_after=None)

    def recalling(self, tenure: Tenure) -> PlannedOperation:
        """The first operation of a failover that sees this tenure: a recall, or an election if vacant."""
        if tenure.is_vacant:
            return self._replace(purpose=Purpose.ELECT, failover=False)
        return self._replace(holder=tenure.holder, term=tenure.term)

    def electing(self) -> PlannedOperation:
        """The second operation of a failover."""
        number = self.number + SECOND
        return self._replace(
            number=number, purpose=Purpose.ELECT, holder=None, term=None, dies_after=None, failover=False
        )


class PlannedChange(NamedTuple):
    """A reconfiguration to the voters `target` of `CHANGING`; with None it only finishes another one."""

    number: int
    at_s: float
    home: int
    target: int | None
    stale: bool
    rate: float
    limit_s: float
    dies_after: int | None

    @property
    def name(self) -> str:
        return f"C{self.number}"


class PlannedList(NamedTuple):
    """A list of all roles, by the node `home`."""

    number: int
    at_s: float
    home: int


class NodeEvent(Enum):
    DIE_BEFORE_SAVE = "will die between receiving and saving"
    DIE_BEFORE_REPLY = "will die between saving and replying"
    CRASH = "crashes"
    RESTART = "starts again"
    LOSE_LEDGER = "loses its ledger"
    PAUSE = "is paused"
    RESUME = "goes on"
    ENTER = "enters the electorate"
    STOP_AGENT = "runs no agent"
    START_AGENT = "runs an agent"


class PlannedEvent(NamedTuple):
    at_s: float
    node: int
    event: NodeEvent


class PlannedClock(NamedTuple):
    """From `at_s` on, the clock of a node shows the time of day `time_s`, and goes on from there."""

    at_s: float
    node: int
    time_s: float


class QuietPhase(NamedTuple):
    """The first `size` voters of `order` that still have their ledgers are alive, and nothing is lost.

    Operations are of one of them, or of a node without a voter unless `at_home`. Only the shortening of a
    schedule (`shrink.py`) uses `faults`, and the numbers of the operations to go `without`.
    """

    order: tuple[int, ...]
    size: int
    at_home: bool
    first: Purpose
    faults: tuple[Fault, ...] = ()
    without: frozenset[int] = frozenset()


class Plan(NamedTuple):
    """`unaware` is a voter that has not entered the voter list yet, and refuses to take part.

    `goal` are the voters of `CHANGING` that there must be in the end, if there are changes.
    """

    seed: int
    shape: str
    roles: tuple[str, ...]
    unaware: int | None
    operations: tuple[PlannedOperation, ...]
    events: tuple[PlannedEvent, ...]
    faults: tuple[Fault, ...]
    quiet: QuietPhase | None
    changes: tuple[PlannedChange, ...] = ()
    goal: int = 0
    clocks: tuple[PlannedClock, ...] = ()
    lists: tuple[PlannedList, ...] = ()


def draw_plan(seed: int, shape: str, callers: Callable[[], Sequence[Caller]]) -> Plan:
    """The plan of a seed without reconfiguration; answers may go astray to any of the `callers`."""
    rng = Random(seed)
    n, q = len(FIXED[shape].numbers), FIXED[shape].q
    roles = (ROLE,) if rng.random() < 0.8 else ROLES[: rng.randrange(2, 4)]
    size = rng.choice((2, 2, 3, 3, 4, 5)) + len(roles) - 1
    operations = draw_operations(rng, n, size, roles)
    events = draw_events(rng, n, n - q)
    faults = draw_faults(rng, n, callers)
    quiet = QuietPhase(
        tuple(rng.sample(range(n), n)),
        rng.randrange(q, n + 1),
        rng.random() < 0.8,
        rng.choice((Purpose.QUERY, Purpose.ELECT, Purpose.RECALL)),
    )
    unaware = rng.randrange(n) if rng.random() < 0.1 else None
    if unaware is not None:
        events = (*events, PlannedEvent(SPAN_S * rng.random(), unaware, NodeEvent.ENTER))
    if rng.random() < 0.3:
        operations = tuple(
            it._replace(slot=str(rng.randrange(1, 4)), leaves_slot_free=it.number % 2 == 0)
            if it.purpose is Purpose.ELECT
            else it
            for it in operations
        )
    if rng.random() < 0.3:
        operations = tuple(
            it._replace(purpose=Purpose.TRANSFER, to=f"n{rng.randrange(n)}")
            if it.purpose is Purpose.RECALL and rng.random() < 0.7
            else it
            for it in operations
        )
    if rng.random() < 0.3:
        operations = tuple(
            it._replace(purpose=Purpose.RECALL, slot="", to="", failover=True, leaves_slot_free=False)
            if it.number and it.home < n and rng.random() < 0.5
            else it
            for it in operations
        )
    if agents := draw_agents(rng, n):
        events = (*events, *agents)
        faults = for_each_way(rng, faults, draw_faults(rng, n, callers))
    clocks = draw_clocks(rng, n)
    operations = forgetting(rng, operations, 0.2)
    return Plan(seed, shape, roles, unaware, operations, events, faults, quiet, clocks=clocks)


def forgetting(
    rng: Random, operations: tuple[PlannedOperation, ...], chance: float
) -> tuple[PlannedOperation, ...]:
    """The same operations; with this chance they elect, recall and forget in turn."""
    if rng.random() >= chance:
        return operations
    turns = (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET)
    return tuple(
        it._replace(purpose=turns[turn % 3], holder=None, term=None, to="", failover=False)
        for turn, it in enumerate(operations)
    )


def draw_operations(rng: Random, n: int, size: int, roles: tuple[str, ...]) -> tuple[PlannedOperation, ...]:
    """`size` operations on `n` nodes with voters and one without; the first one is an election."""
    some = rng.choice
    span_s = some((0.1, 0.8, SPAN_S))
    recall = some((0.2, 0.35, 0.5))
    query = some((0.0, 0.1, 0.3))
    stale = some((0.0, 0.0, 0.5))
    death = some((0.0, 0.0, 0.15, 0.4))
    reads = some((1, 1, 3))
    fast = some((1.0, 1.0, 1.0, 3.0))
    wait_limit_s = some((1.0, 2.0, 5.0))
    begins = sorted(span_s * rng.random() for _ in range(size))
    operations = []
    for number, at_s in enumerate(begins):
        purpose, holder, term = Purpose.ELECT, None, None
        kind = rng.random() if number else 1.0
        if kind < query:
            purpose = Purpose.QUERY
        elif kind < query + recall:
            purpose = Purpose.RECALL
            if rng.random() < 0.2:
                holder, term = some((("n0", None), ("n1", None), (None, 1), (None, 3), ("n0", 1)))
        chance = rng.random
        operations.append(
            PlannedOperation(
                number=number,
                at_s=at_s,
                purpose=purpose,
                role=some(roles),
                home=rng.randrange(n + 1) if chance() < 0.3 else rng.randrange(n),
                holder=holder,
                term=term,
                hint=rng.randrange(n) if chance() < stale else None,
                alive=tuple(rng.sample(range(n), rng.randrange(n + 1))) if chance() < 0.05 else None,
                at_least=rng.randrange(n + 1) if chance() < 0.1 else 0,
                pace=RetryTiming(reads=reads, asks=rng.randrange(1, 4)),
                rate=1.0 if chance() < 0.5 else fast,
                limit_s=wait_limit_s * (0.2 + chance()),
                dies_after=1 + int(rng.expovariate(0.15)) if chance() < death else None,
            )
        )
    return tuple(operations)


def draw_events(rng: Random, n: int, spare: int) -> tuple[PlannedEvent, ...]:
    """Crashes and pauses; at most `spare` voters lose their ledgers."""
    events = []
    crashes = rng.choice((0, 0, 1, 3))
    pauses = rng.choice((0, 0, 0, 1, 2))
    losses = spare if rng.random() < 0.35 else 0
    for _ in range(crashes):
        at_s, node = 1.5 * SPAN_S * rng.random(), rng.randrange(n)
        how = rng.choice((NodeEvent.DIE_BEFORE_SAVE, NodeEvent.DIE_BEFORE_REPLY, NodeEvent.CRASH))
        again = NodeEvent.RESTART
        if losses and rng.random() < 0.5:
            losses, again = losses - 1, NodeEvent.LOSE_LEDGER
        events += [
            PlannedEvent(at_s, node, how),
            PlannedEvent(at_s + 0.1 + rng.expovariate(2.0), node, again),
        ]
    for _ in range(pauses):
        at_s, node = SPAN_S * rng.random(), rng.randrange(n + 1)
        events += [
            PlannedEvent(at_s, node, NodeEvent.PAUSE),
            PlannedEvent(at_s + rng.expovariate(1.0), node, NodeEvent.RESUME),
        ]
    return tuple(sorted(events, key=lambda m: m.at_s))


def draw_faults(rng: Random, n: int, callers: Callable[[], Sequence[Caller]]) -> tuple[Fault, ...]:
    """What the network does to messages; answers may go astray to any of the `callers`."""
    some = rng.choice
    nodes = [f"n{i}" for i in range(n + 1)]
    faults: list[Fault] = []
    ask_loss, answer_loss = some((0.0, 0.1, 0.25, 0.4)), some((0.0, 0.0, 0.1, 0.3))
    if ask_loss:
        faults.append(Only(Way.ASK, Drop(ask_loss)))
    if answer_loss:
        faults.append(Only(Way.ANSWER, Drop(answer_loss)))
    faults.append(Only(Way.NEWS, Drop(some((0.1, 0.3, 0.8)))))
    if slowness := some((0.0, 0.3, 0.8)):
        faults.append(Delay(slowness, some((0.05, 0.3, 0.8))))
    if double := some((0.0, 0.05, 0.15)):
        faults.append(Duplicate(double, some((0.3, 1.5))))
    if lateness := some((0.0, 0.05, 0.2)):
        faults.append(Only(Way.ASK, Delay(lateness, 2.0)))
    if rng.random() < 0.2:
        faults.append(Reorder(some((0.1, 0.3))))
    if rng.random() < 0.15:
        faults.append(Slow(some(nodes), some((0.2, 0.5, 1.0))))
    if rng.random() < 0.3:
        faults.append(Stray(0.1, callers))
    for _ in range(some((0, 0, 1, 3))):
        these = set(rng.sample(nodes, rng.randrange(1, n + 1)))
        from_s = 1.5 * SPAN_S * rng.random()
        cut = Cut(these, set(nodes) - these, one_way=rng.random() < 0.4)
        faults.append(During(from_s, from_s + rng.expovariate(1.5), cut))
    return tuple(faults)


def draw_agents(rng: Random, n: int) -> tuple[PlannedEvent, ...]:
    """On which nodes agents run, and when some of them end and start again; in half of the schedules none."""
    if rng.random() < 0.5:
        return ()
    nodes = range(n + 1) if rng.random() < 0.5 else rng.sample(range(n + 1), rng.randrange(1, n + 2))
    events = [PlannedEvent(0.0, node, NodeEvent.START_AGENT) for node in nodes]
    for _ in range(rng.choice((0, 0, 1, 3))):
        at_s, node = SPAN_S * rng.random(), rng.choice(nodes)
        events += [
            PlannedEvent(at_s, node, NodeEvent.STOP_AGENT),
            PlannedEvent(at_s + rng.expovariate(1.0), node, NodeEvent.START_AGENT),
        ]
    return tuple(events)


def for_each_way(rng: Random, by_serf: tuple[Fault, ...], directly: tuple[Fault, ...]) -> tuple[Fault, ...]:
    """Faults of a network with both ways; in some schedules, what hits one way hits the other too."""
    if rng.random() < 0.3:
        return by_serf
    return (
        *(Only(Route.SERF, fault) for fault in by_serf),
        *(Only(Route.DIRECT, fault) for fault in directly),
    )


TIMES_S = (1.8e9, 1.8e9, 0.0, 4.4e9, 1e11)
"""What clocks show, in seconds: 2027, 1970, 2109, and a time that no ballot can have."""


def draw_clocks(rng: Random, n: int) -> tuple[PlannedClock, ...]:
    """The clocks of all nodes: almost the same, or some wrong. Without any, ballots only count attempts."""
    kind = rng.random()
    if kind < 0.4:
        return ()
    if kind < 0.7:
        return tuple(PlannedClock(0.0, node, 7 * rng.random()) for node in range(n + 1))
    begin = [(0.0, node) for node in range(n + 1)]
    steps = [(SPAN_S * rng.random(), rng.randrange(n + 1)) for _ in range(rng.choice((0, 2, 5)))]
    return tuple(PlannedClock(at_s, node, rng.choice(TIMES_S)) for at_s, node in begin + steps)
