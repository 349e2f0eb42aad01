"""The network as a process on a node sees it: simulated Serf queries and, if its agent runs, both ways.

The shipped `DirectNetwork` chooses between the ways here too. Only what is below it is simulated: the
connection to the agent (`agent.py`), and Serf's queries.
"""

from typing import TYPE_CHECKING

from polity_cli.core.consensus.messages import Announce, Query
from polity_cli.core.transport.direct import PING, DirectNetwork
from polity_cli.core.transport.port import Addressing, Node, Received
from polity_cli.core.transport.sightings import WON
from polity_cli.core.wire import codec
from tests.proofs.simulator.faults import Caller, Parcel, Route, Way

if TYPE_CHECKING:  # that module imports this one
    from tests.proofs.simulator.network import SimNet


class SimPort:
    """Implements `Network` by simulated Serf queries. Answers come to `caller`, by default to this port.

    Listening lets the time pass for all nodes. A subclass may `wait` in another way.
    """

    is_active = True
    is_asked = True
    answer_s = agent_delay_s = 0.0
    has_serf = works = is_direct = True
    has_agent = is_for_holder = expects_answers = may_be_unsent = avoids_serf = False
    was_throttled = has_queried = False

    def __init__(self, net: SimNet, home: str, caller: Caller | None = None) -> None:
        self.name = f"port of {home}"
        self.home = home
        self.undecodable = 0
        self.addressing = Addressing()
        self.last_members: tuple[Node, ...] = ()
        self.link: SimLink | None = None
        self.inbox: list[Parcel] = []
        self._net = net
        self._caller = caller or self
        self._asked = 0

    @property
    def message_bytes(self) -> int:
        return codec.QUERY_BYTES

    def network(self) -> SimPort | DirectNetwork:
        """Connect to the agent of this node, if one runs, as `transport.direct.connect` does."""
        if self._net.agent(self.home) is None:
            return self
        self.link = SimLink(self._net, self.home, self._caller, reconnects=False)
        return _BothWays(self.link, self)

    def reconnecting_network(self) -> DirectNetwork:
        """Like `network`, but also use an agent that starts later."""
        self.link = SimLink(self._net, self.home, self._caller, reconnects=True)
        return _BothWays(self.link, self)

    def start_session(self, voters) -> None:
        self.last_members = ()

    assume_members = start_session

    def can_wait_for_agent(self) -> bool:
        return False

    def allow_slow_agent(self, deadline_s: float) -> None:
        pass

    def has_room(self) -> bool:
        return True

    def connect_agent(self) -> bool:
        return False

    def receive(self, parcel: Parcel) -> None:
        if self.link is None or parcel.route is Route.SERF:
            self.inbox.append(parcel)
        else:
            self.link.inbox.append((parcel.number, parcel.source, parcel.data))
        self.on_arrival()

    def on_arrival(self) -> None:
        pass

    def ask(self, message: Query, *, again: bool, only=()) -> None:
        self._net.broadcast(
            self._caller, Way.ASK, self._asked, codec.encode(message, most=self.message_bytes), only
        )
        self._asked += 1

    def listen(self, timeout_s: float) -> Received | None:
        until_s = self._net.now_s + timeout_s
        while True:
            while self.inbox:
                parcel = self.inbox.pop(0)
                try:
                    return Received(parcel.source, codec.decode_reply(parcel.data, 2 * self.message_bytes))
                except codec.Garbled:
                    self.undecodable += 1
            if self._net.now_s >= until_s:
                return None
            self.wait(until_s)

    def wait(self, until_s: float) -> None:
        """Wait until this time, or until something has arrived."""
        self._net.run(until_s, done=self.has_arrived)

    def has_arrived(self) -> bool:
        return bool(self.inbox or (self.link is not None and self.link.inbox))

    def forget(self) -> None:
        self.inbox.clear()

    def announce(self, news: Announce) -> None:
        self._net.broadcast(self._caller, Way.NEWS, self._asked, codec.encode(news))
        self._asked += 1

    def report_win(self) -> None:
        pass

    def members(self) -> tuple[Node, ...]:
        self.last_members = self._net.members()
        return self.last_members

    def close(self) -> None:
        self.is_active = False


class SimLink:
    """The connection to the agent of a node, like `AgentLink`. It closes when that agent ends."""

    def __init__(self, net: SimNet, home: str, caller: Caller, *, reconnects: bool) -> None:
        self._reconnects = reconnects
        self.inbox: list[tuple[int, str, bytes | None]] = []
        self._net = net
        self._home = home
        self._caller = caller
        self._asked = 0
        self._connect()

    def _connect(self) -> None:
        self._agent = self._net.agent(self._home)
        if self._agent is not None:
            self._process = self._agent.connect(self._caller, self.inbox)

    @property
    def is_open(self) -> bool:
        return self._agent is not None and self._net.agent(self._home) is self._agent

    def reconnect(self) -> None:
        if self._reconnects:
            self._connect()

    def close_if_broken(self) -> None:
        pass

    def ask(self, data: bytes, nodes: list[str] | None) -> int:
        """Pass a request to the agent. An announcement travels as a Serf event."""
        self._asked += 1
        if not self.is_open or data == WON:
            return self._asked
        if data == PING:
            self._agent.ping(self._caller, self._process, self._asked)
        elif nodes is None:
            self._net.broadcast(self._caller, Way.NEWS, self._asked, data)
        else:
            self._agent.request(self._caller, self._process, self._asked, nodes, data)
        return self._asked

    def wait(self, timeout_s: float) -> None:
        """Wait between two operations. Late answers through Serf must not end the wait."""
        self._caller.forget()
        self._caller.wait(self._net.now_s + timeout_s)

    def next(self) -> tuple[int, str, bytes | None] | None:
        if not self.is_open:
            self.inbox.clear()
        return self.inbox.pop(0) if self.inbox else None

    def close(self) -> None:
        if self._agent is not None:
            self._agent.router.forget(self._process)
        self._agent = None


class _BothWays(DirectNetwork):
    """The shipped choice of the way, which waits as its port does."""

    _by_serf: SimPort

    def _wait(self, until_s: float) -> None:
        self._by_serf.wait(until_s)


class Later(Exception):
    """Nothing has arrived yet. The network wants to be listened to again at `until_s`."""

    def __init__(self, until_s: float) -> None:
        self.until_s = until_s


class EventPort(SimPort):
    """A port for processes that are events themselves: in place of waiting it raises `Later`."""

    def wait(self, until_s: float) -> None:
        raise Later(until_s)
