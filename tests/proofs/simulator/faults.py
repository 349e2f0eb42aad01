"""Messages of the simulated network, called parcels, and what may go wrong with them: small filters in a
chain.

A fault gets one parcel and returns those that go on in its place: none, the same one, a changed one, or
several. `During` bounds a fault in time, `Only` to one kind of message or to one route. Faults draw from the
random numbers of the network, so that one seed decides everything. Each counts its `hits`; `hits(faults)`
adds them up by kind.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from enum import Enum
from random import Random
from typing import NamedTuple, Protocol


class Way(Enum):
    ASK = "ask"
    ANSWER = "answer"
    NEWS = "news"


class Route(Enum):
    """How a message travels: in Serf's gossip, or from agent to agent."""

    SERF = "by Serf"
    DIRECT = "directly"


class Parcel(NamedTuple):
    """Bytes under way between two nodes.

    `number` counts the messages of the `caller`, from 0. `serial` counts the parcels of the network; copies
    of one parcel have the same.
    """

    serial: int
    way: Way
    caller: Caller
    number: int
    source: str
    target: str
    data: bytes
    sent_s: float
    due_s: float
    route: Route = Route.SERF


class Caller(Protocol):
    """A process on the node `home` that sends queries. It receives answers while it is active."""

    name: str
    home: str

    @property
    def is_active(self) -> bool: ...

    def receive(self, parcel: Parcel) -> None: ...

    def on_arrival(self) -> None:
        """Continue, because something has been added to an inbox of this process."""


class Fault(Protocol):
    """Returns the parcels that go on in place of this one."""

    def __call__(self, parcel: Parcel, chance: Random, /) -> Sequence[Parcel]: ...


class _Sometimes:
    """A fault that hits a parcel with this chance."""

    def __init__(self, chance: float) -> None:
        self.hits = 0
        self._chance = chance

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        if chance.random() >= self._chance:
            return (parcel,)
        self.hits += 1
        return self._hit(parcel, chance)

    def _hit(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        raise NotImplementedError


class Drop(_Sometimes):
    """Loses parcels."""

    kind = "loss"

    def _hit(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        return ()


class Delay(_Sometimes):
    """Delays parcels, by an exponentially distributed time with this mean."""

    kind = "delay"

    def __init__(self, chance: float, mean_s: float) -> None:
        super().__init__(chance)
        self._mean_s = mean_s

    def _hit(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        return (later(parcel, chance.expovariate(1 / self._mean_s)),)


class Duplicate(Delay):
    """Delivers a copy of a parcel too, later by an exponentially distributed time with this mean."""

    kind = "copy"

    def _hit(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        return (parcel, *super()._hit(parcel, chance))


class Stray(_Sometimes):
    """Delivers answers to a random caller, in place of the one that asked."""

    kind = "stray answer"

    def __init__(self, chance: float, callers: Callable[[], Sequence[Caller]]) -> None:
        super().__init__(chance)
        self._callers = callers

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        return super().__call__(parcel, chance) if parcel.way is Way.ANSWER else (parcel,)

    def _hit(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        caller = chance.choice(self._callers())
        return (parcel._replace(caller=caller, target=caller.home),)


class Reorder:
    """Holds parcels back with this chance, each until the next one between its nodes has overtaken it."""

    kind = "overtaking"

    def __init__(self, chance: float) -> None:
        self.hits = 0
        self._chance = chance
        self._held: dict[tuple[str, str], Parcel] = {}

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        nodes = (parcel.source, parcel.target)
        held = self._held.pop(nodes, None)
        if held is not None:
            self.hits += 1
            return (parcel, later(held, parcel.due_s - held.due_s + 0.001))
        if chance.random() < self._chance:
            self._held[nodes] = parcel
            return ()
        return (parcel,)


class Cut:
    """Loses everything from these nodes to those, and back unless it is `one_way`."""

    def __init__(self, these: Collection[str], those: Collection[str], *, one_way: bool = False) -> None:
        self.hits = 0
        self.kind = "one-way cut" if one_way else "two-way cut"
        self._these = frozenset(these)
        self._those = frozenset(those)
        self._one_way = one_way

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        source, target = parcel.source, parcel.target
        is_cut = source in self._these and target in self._those
        if not self._one_way:
            is_cut = is_cut or (source in self._those and target in self._these)
        if not is_cut:
            return (parcel,)
        self.hits += 1
        return ()


class Slow:
    """Delays everything that one node sends, by the same time."""

    kind = "slow node"

    def __init__(self, node: str, by_s: float) -> None:
        self.hits = 0
        self._node = node
        self._by_s = by_s

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        if parcel.source != self._node:
            return (parcel,)
        self.hits += 1
        return (later(parcel, self._by_s),)


class Only:
    """A fault for one kind of message (queries, answers or announcements), or for one route."""

    def __init__(self, what: Way | Route, fault: Fault) -> None:
        self.what = what
        self.fault = fault

    def __call__(self, parcel: Parcel, chance: Random, /) -> Sequence[Parcel]:
        return self.fault(parcel, chance) if self.what in (parcel.way, parcel.route) else (parcel,)


def fault_for(fault: Fault, route: Route, way: Way) -> Fault | None:
    """What a fault does to such messages, without the test whether it applies; None if it does not."""
    while isinstance(fault, Only):
        if fault.what not in (route, way):
            return None
        fault = fault.fault
    return fault


class During:
    """A fault for messages that are sent between two times."""

    def __init__(self, from_s: float, until_s: float, fault: Fault) -> None:
        self._from_s = from_s
        self._until_s = until_s
        self.fault = fault

    def __call__(self, parcel: Parcel, chance: Random) -> Sequence[Parcel]:
        if self._from_s <= parcel.sent_s < self._until_s:
            return self.fault(parcel, chance)
        return (parcel,)


def hits(faults: Iterable[Fault]) -> Counter[str]:
    """How often faults of each kind hit a parcel; faults that do not count are left out."""
    found: Counter[str] = Counter()
    for fault in faults:
        while isinstance(fault, Only | During):
            fault = fault.fault
        if getattr(fault, "hits", 0):
            found[getattr(fault, "kind", type(fault).__name__)] += fault.hits
    return found


def later(parcel: Parcel, by_s: float) -> Parcel:
    """The same parcel, due later."""
    return parcel._replace(due_s=parcel.due_s + by_s)
