"""A simulated network of nodes, with a simulated clock.

Nothing here waits: the time jumps to the next event. One seed gives one sequence of events, byte for byte.
Messages travel in the wire format, and voters answer with the function that is given, in practice the shipped
`handler.answer`, on any ledger:

    net = SimNet(handler.answer, seed=7, faults=[Drop(0.1), Duplicate(0.1)])
    net.add("n1", ledger)                       a node with a voter; without a ledger, a node that only asks
    port = net.port("n1")                       a port like `SerfNetwork`, for an `Broadcaster`
    Broadcaster(port, rng=Seeded(7)).run(...)

Listening at a port lets the time pass for all nodes. To run several operations at once, use `SimOperation`
(`operations.py`): its steps are events like all others.

Messages travel by Serf queries and, between nodes with an agent, directly (`ports.py`, `agent.py`).

`faults.py` has what may go wrong with messages. These methods are for what may go wrong with nodes:

    crash, restart     a voter's process ends; another one starts, on its ledger or on a new one
    arm                a voter's process will end while it handles its next message, at one of two points
    pause, resume      everything that concerns the node waits, and then happens at once
    start_agent, stop_agent    without its agent, a node's voter answers only Serf queries, as the hook does
"""

import heapq
from collections.abc import Callable, Iterable
from random import Random
from typing import Any

from polity_cli.core.consensus.ballot import ID_BYTES, round_of_time
from polity_cli.core.consensus.messages import Reply
from polity_cli.core.transport.direct import DirectNetwork
from polity_cli.core.transport.port import Node
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.errors import LedgerError
from polity_cli.system import clock
from tests.proofs.simulator.agent import SimAgent
from tests.proofs.simulator.crashes import Crash, Point, crashing
from tests.proofs.simulator.faults import Caller, Fault, Parcel, Route, Way, fault_for
from tests.proofs.simulator.ports import SimPort
from tests.proofs.simulator.source import source_with

Answer = Callable[..., bytes | None]

DETECTION_S = 5.0
"""The time after which the failure detector reports a node that is down; Serf takes 5 to 6.5 s."""

LATENCY_S = {Route.SERF: (0.01, 0.03), Route.DIRECT: (0.0005, 0.003)}
"""The least and the most that a message takes."""

UNNOTICED_S = 0.5
"""Other agents go on sending for so long to one that has ended, and these messages are lost."""


class Seeded:
    """The `Randomness` of operations, or a session's source, from a seed. `clock` is the time of day."""

    def __init__(self, seed: int, clock: Callable[[], float] = lambda: 0.0) -> None:
        self._chance = Random(seed)
        self.time = clock

    def id(self) -> bytes:
        return self._chance.randbytes(ID_BYTES)

    def jitter(self) -> float:
        return self._chance.random()

    def round_floor(self) -> int:
        return round_of_time(self.time())

    def random_bytes(self, count: int) -> bytes:
        return self._chance.randbytes(count)

    def uniform(self, low: float, high: float) -> float:
        return self._chance.uniform(low, high)


class Observer:
    """Is called when something happens. Subclasses write transcripts, count, or check."""

    def arrived(self, parcel: Parcel, reply: bytes | None) -> None:
        """A voter has handled a parcel; `reply` is None if it did not answer, or died."""

    def happened(self, node: str, what: str) -> None:
        """A node has crashed, or something else happened to it."""

    def heard(self, caller: Caller, node: str, reply: Reply) -> None:
        """An operation gets a reply, which may have gone astray."""


class _SimNode:
    """A node, and what waits for it while it is paused."""

    def __init__(self) -> None:
        self.ledger: Ledger | None = None
        self.voter = b""
        self.is_up = False
        self.down_since_s = 0.0
        self.is_paused = False
        self.point: Point | None = None
        self.agent: SimAgent | None = None
        """A new object for each start of the agent."""
        self.agent_until_s = -UNNOTICED_S
        self.waiting: list[tuple[Callable[[Any], None], Any]] = []

    def open(self, ledger: Ledger) -> None:
        self.ledger, self.voter, self.is_up, self.point = ledger, ledger.me().voter, True, None


class SimNet:
    """All nodes, the messages under way, and the time. `tick` counts the events so far.

    A new network calls `use_clock`, so create it in a test and not at import.
    """

    agent_type = SimAgent

    def __init__(
        self,
        answer: Answer,
        *,
        seed: int = 0,
        faults: Iterable[Fault] = (),
        observer: Observer | None = None,
    ) -> None:
        self.now_s = 0.0
        self.tick = 0
        self.faults = tuple(faults)
        self.chance = Random(seed)
        self.observer = observer or Observer()
        self.lost_at_s: dict[frozenset[str], float] = {}
        """When a direct message between two nodes was last lost."""
        self._answer = answer
        self._nodes: dict[str, _SimNode] = {}
        self._queue: list[tuple[float, int, str, Callable[[Any], None], Any]] = []
        self._queued = 0
        self._posted = 0
        self.use_clock()

    @property
    def faults(self) -> tuple[Fault, ...]:
        """The faults that each message passes, in this order. They may be replaced at any time."""
        return self._faults

    @faults.setter
    def faults(self, faults: Iterable[Fault]) -> None:
        self._faults = tuple(faults)
        # Faults for one kind of message are not called for others: such calls would take most of the time.
        self._chains = {
            (route, way): [
                bare for fault in self._faults if (bare := fault_for(fault, route, way)) is not None
            ]
            for route in Route
            for way in Way
        }

    # Nodes.

    def add(self, node: str, ledger: Ledger | None = None) -> None:
        """Add a node; with a ledger, it has a voter."""
        self._nodes[node] = place = _SimNode()
        if ledger is not None:
            place.open(ledger)

    def ledger(self, node: str) -> Ledger:
        """The ledger of a node's voter, which may be down."""
        ledger = self._nodes[node].ledger
        assert ledger is not None, f"{node} has no voter"
        return ledger

    def is_up(self, node: str) -> bool:
        return self._nodes[node].is_up

    def crash(self, node: str, how: str = "crashes") -> None:
        """End a voter's process. Until it is restarted, messages to it are lost."""
        place = self._nodes[node]
        place.is_up, place.point, place.down_since_s = False, None, self.now_s
        self.observer.happened(node, how)
        place.agent_until_s = self.now_s

    def restart(self, node: str, ledger: Ledger | None = None) -> None:
        """Start a voter again, on its own ledger or on this one."""
        place = self._nodes[node]
        before = place.voter
        place.open(ledger or self.ledger(node))
        if place.agent is not None:
            place.agent = self.agent_type(self, node)
        self.observer.happened(node, "starts again" if place.voter == before else "starts without its ledger")

    def arm(self, node: str, point: Point | None) -> None:
        """Have a voter's process end while it handles its next message; None undoes that."""
        self._nodes[node].point = point

    def pause(self, node: str) -> None:
        """Stop a node and all its processes. Everything that concerns it waits."""
        self._nodes[node].is_paused = True
        self.observer.happened(node, "is paused")

    def resume(self, node: str) -> None:
        """Let a paused node go on, with everything that waited for it in order."""
        place = self._nodes[node]
        if place.is_paused:
            place.is_paused = False
            self.observer.happened(node, "goes on")
            waiting, place.waiting = place.waiting, []
            for act, of in waiting:
                self.call_at(self.now_s, act, of, node=node)

    def take_events(self, node: str) -> list[tuple[float, Callable[[Any], None], Any]]:
        """Remove the future events of a node whose clock stops. Returns their arguments for `call_at`."""
        events = sorted(self._queue)
        self._queue = [event for event in events if event[2] != node]
        return [(at_s, act, of) for at_s, _, owner, act, of in events if owner == node]

    # Agents.

    def start_agent(self, node: str) -> None:
        """Connect a node directly with the others that have an agent."""
        self._nodes[node].agent = self.agent_type(self, node)
        self.observer.happened(node, "runs an agent")

    def stop_agent(self, node: str) -> None:
        """End a node's agent. Its voter goes on answering Serf queries, by the hook."""
        place = self._nodes[node]
        place.agent, place.agent_until_s = None, self.now_s
        self.observer.happened(node, "runs no agent")

    def agent(self, node: str) -> SimAgent | None:
        """The agent that runs on a node; another object after each start, and None without one."""
        place = self._nodes[node]
        return place.agent if place.is_up or place.ledger is None else None

    def is_linked(self, node: str) -> bool:
        """Whether other agents send to the one on this node."""
        return self.agent(node) is not None or self.now_s < self._nodes[node].agent_until_s + UNNOTICED_S

    # Time.

    def use_clock(self) -> None:
        """Make this network's time the monotonic clock of the shipped code, for the rest of the test."""
        clock.source = source_with(monotonic=self.clock)

    def clock(self) -> float:
        """Seconds since the start, for the `clock` of an `Broadcaster`."""
        return self.now_s

    def call_at(self, at_s: float, act: Callable[[Any], None], of: Any = None, *, node: str = "") -> None:
        """Call `act(of)` at this time; if it concerns a node, not while that node is paused."""
        self._queued += 1
        heapq.heappush(self._queue, (at_s, self._queued, node, act, of))

    def step(self, until_s: float) -> bool:
        """Let the next event happen. If none is due until then, set the clock to that time; return False."""
        if not self._queue or self._queue[0][0] > until_s:
            self.now_s = max(self.now_s, until_s)
            return False
        at_s, _, node, act, of = heapq.heappop(self._queue)
        if at_s > self.now_s:
            self.now_s = at_s
        self.tick += 1
        place = self._nodes.get(node)
        if place is not None and place.is_paused:
            place.waiting.append((act, of))
        else:
            act(of)
        return True

    def run(self, until_s: float, *, done: Callable[[], bool] | None = None) -> None:
        """Let events happen until this time, or until `done()`, which is called before each event."""
        if done is None:
            while self.step(until_s):
                pass
        else:
            while not done() and self.step(until_s):
                pass

    def clear(self) -> None:
        """Drop all messages and all future events."""
        self._queue.clear()
        for place in self._nodes.values():
            place.waiting.clear()

    # Messages.

    def voters(self) -> list[str]:
        """The nodes that have a voter."""
        return [node for node, place in self._nodes.items() if place.ledger is not None]

    def broadcast(self, caller: Caller, way: Way, number: int, data: bytes, only=()) -> None:
        """Send a message by Serf to every node that has a voter, or `only` to some of them."""
        for node in self.voters():
            if not only or node in only:
                self.post(way, caller, number, caller.home, node, data)

    def post(
        self,
        way: Way,
        caller: Caller,
        number: int,
        source: str,
        target: str,
        data: bytes,
        route: Route = Route.SERF,
    ) -> None:
        """Send a message from one node to another."""
        least_s, most_s = LATENCY_S[route]
        due_s = self.now_s + least_s + (most_s - least_s) * self.chance.random()
        self._posted += 1
        parcel = Parcel(self._posted, way, caller, number, source, target, data, self.now_s, due_s, route)
        self._pass(parcel, self._chains[route, way], 0)

    def _pass(self, parcel: Parcel, chain: list[Fault], at: int) -> None:
        """Pass a parcel through the faults from position `at` on, and queue what is left of it."""
        while at < len(chain):
            passed = chain[at](parcel, self.chance)
            at += 1
            if len(passed) != 1:
                if not passed and parcel.route is Route.DIRECT:
                    self.lost_at_s[frozenset((parcel.source, parcel.target))] = self.now_s
                for each in passed:
                    self._pass(each, chain, at)
                return
            parcel = passed[0]
        self._queued += 1
        heapq.heappush(self._queue, (parcel.due_s, self._queued, parcel.target, self.deliver, parcel))

    def deliver(self, parcel: Parcel) -> None:
        """Deliver a parcel now, and send the answer to it."""
        if parcel.way is Way.ANSWER:
            agent = self.agent(parcel.target) if parcel.route is Route.DIRECT else None
            is_routed = agent is not None and agent.receive(parcel)
            # Duplicates and stray answers bypass the router, so that the process has to cope with them.
            if not is_routed and parcel.caller.is_active:
                parcel.caller.receive(parcel)
            return
        place, is_direct = self._nodes[parcel.target], parcel.route is Route.DIRECT
        if not place.is_up or place.ledger is None or (is_direct and place.agent is None):
            return
        point = place.point
        ledger = crashing(place.ledger) if point is Point.BEFORE_SAVE else place.ledger
        try:
            reply = self._answer(ledger, parcel.data, *((REPLY_BYTES,) if is_direct else ()))
        except Crash, LedgerError, codec.Garbled:
            reply = None
        if point is not None:
            self.crash(parcel.target, f"dies {point.value}")
            reply = None
        self.observer.arrived(parcel, reply)
        if reply is not None:
            home = parcel.caller.home
            self.post(Way.ANSWER, parcel.caller, parcel.number, parcel.target, home, reply, parcel.route)

    # The failure detector, and the port.

    def members(self) -> tuple[Node, ...]:
        """What the failure detector reports, on every node. It is late, as in reality."""
        return tuple(
            Node(node, "failed" if self._is_missed(place) else "alive", place.ledger is not None)
            for node, place in self._nodes.items()
        )

    def _is_missed(self, place: _SimNode) -> bool:
        is_down = place.ledger is not None and not place.is_up
        return is_down and self.now_s >= place.down_since_s + DETECTION_S

    def port(self, home: str) -> SimPort | DirectNetwork:
        """The network as seen by an operation on this node."""
        return SimPort(self, home).network()
