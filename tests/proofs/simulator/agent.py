"""Runs the agent's shipped `RequestRouter` on a simulated node, and carries its messages.

`SimAgent` measures no time, so it gives up only on nodes without an agent, and otherwise leaves a process to
its own timeouts. `TimedAgent` also runs the shipped `Link`, `ReplyTimer` and `Notices`, which costs many more
events.

Both always know which nodes vote, so they neither poll Serf nor probe a node through it.
"""

from functools import partial
from itertools import count
from math import inf

from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.exchange.path import _LOSSY_FOR_S, Path
from polity_cli.core.transport.exchange.routing import RequestRouter
from polity_cli.core.transport.exchange.silence import HUNG_S, Notices, ReplyTimer, WaitingProcess
from tests.proofs.simulator.faults import Route, Way

_RESET_AFTER_S = 2 * HUNG_S
"""Nothing resends a lost parcel, so an unanswered request fails after its node has seemed hung."""


class SimAgent:
    """Implements `RouterHost` for one start of a node's agent."""

    def __init__(self, net, node):
        self.net = net
        self.node = node
        self.router = self._new_router()
        self.voters = net.voters
        self._links = {}
        self._pending = {}
        """The callback for each awaited answer, by caller, request number and node."""
        self._outbox = {}
        """The message and its callback for each node that the router has asked during this event."""
        self._notified = {}
        """The callers that the router has written to during this event, by connection number."""
        self._connections = count()

    def _new_router(self):
        return RequestRouter(self.node, self, _NoTimer(), _NoTimer)

    def connect(self, caller, inbox):
        """Return the agent's end of a connection from a local process."""
        connection = next(self._connections)

        def send(*incoming):
            inbox.append(incoming)
            self._notified[connection] = caller

        return WaitingProcess(send)

    def request(self, caller, process, number, nodes, message):
        """Route a request. Its caller is running, and so needs no waking."""
        self.router.route(process, number, nodes, message)
        self._notified.clear()
        self._post(caller, number)

    def ping(self, caller, process, number):
        """Answer a question that does not leave the node, and so takes no time."""
        process.send(number, self.node, b"")
        self._notified.clear()

    def receive(self, parcel):
        """Pass an answer to the router. Returns False if it is not awaited, for example a duplicate."""
        on_answer = self._pending.pop((parcel.caller, parcel.number, parcel.source), None)
        if on_answer is None:
            return False
        on_answer(parcel.data)
        if self._outbox:
            self._post(parcel.caller, parcel.number)
        self.wake_callers()
        return True

    def carry(self, node, message, on_answer):
        self._outbox[node] = message, on_answer

    def _post(self, caller, number):
        """Send the outbox. It leaves in one instant, so the router's order must not affect the latencies."""
        outbox, self._outbox = self._outbox, {}
        for node in sorted(outbox):
            message, self._pending[caller, number, node] = outbox[node]
            self.net.post(Way.ASK, caller, number, self.node, node, message, Route.DIRECT)

    def wake_callers(self):
        callers, self._notified = self._notified, {}
        for _, caller in sorted(callers.items()):  # `Notices` has no repeatable order
            if caller.is_active:
                caller.on_arrival()

    def link(self, node):
        if node not in self._links:
            self._links[node] = _PlainLink(self, node)
        return self._links[node] if self.net.is_linked(node) else None

    heartbeat_link = link

    def answer(self, message, reply):
        if self.net.is_up(self.node):
            self.carry(self.node, message, reply)
        else:
            reply(b"")  # this node has no voter

    def poll_for_new_tag(self, node):
        return False

    def investigate(self, node):
        pass


class _PlainLink:
    """A link that always looks healthy."""

    is_responsive = may_connect = True
    is_clogged = seems_lost = False
    unanswered = 0

    def __init__(self, agent, node):
        self.ask = partial(agent.carry, node)


class _NoTimer:
    """Takes the place of `ReplyTimer` and `Notices`, and does nothing."""

    def __init__(self, fault_of=None):
        pass

    def timed(self, on_answer):
        return on_answer

    def expect(self, process, node=""):
        pass

    settle = forget = expect


class TimedAgent(SimAgent):
    """An agent that tells slow, hung and unreachable nodes apart. Select it with `SimNet.agent_type`."""

    def _new_router(self):
        return RequestRouter(self.node, self, ReplyTimer(), partial(_SimNotices, self))

    def link(self, node, purpose="votes"):
        if (node, purpose) not in self._links:
            self._links[node, purpose] = _TimedLink(self, node)
        link = self._links[node, purpose]
        link.open()
        return link

    def heartbeat_link(self, node):
        return self.link(node, "heartbeats")

    def carry(self, node, message, on_answer):
        """Call `on_answer` exactly once, as a connection does: with None if no answer comes."""

        def finish(answer):
            if timeout.is_pending:
                timeout.cancel()
                on_answer(answer)

        timeout = _Timer(self, _RESET_AFTER_S, partial(on_answer, None))
        super().carry(node, message, finish)


class _Timer:
    """Calls `act` after a delay, unless it is cancelled or the agent has exited."""

    def __init__(self, agent, delay_s, act):
        self.is_pending = True
        self._agent = agent
        agent.net.call_at(agent.net.now_s + delay_s, self._fire, act, node=agent.node)

    def cancel(self):
        self.is_pending = False

    def _fire(self, act):
        agent = self._agent
        if self.is_pending and agent.net.agent(agent.node) is agent:
            self.is_pending = False
            act()
            agent.wake_callers()


class _SimNotices(Notices):
    def __init__(self, agent, fault_of):
        super().__init__(fault_of)
        self._agent = agent

    def _check_after(self, pause_s):
        return _Timer(self._agent, pause_s, self._check)


class _TimedLink(Link):
    """The shipped link, with parcels in place of a socket."""

    def __init__(self, agent, node):
        super().__init__(peer=None, context=None, tasks=None)
        self._agent = agent
        self._node = node
        self._path = _SimPath(agent.net, agent.node, node)

    def open(self):
        self.has_failed = not self._agent.net.is_linked(self._node)
        self._connection = None if self.has_failed else self._agent

    def _send(self, number, message):
        if self.is_connected:
            self._agent.carry(self._node, message, lambda answer: self._pending.pop(number)(answer))
        return self.is_connected


class _SimPath(Path):
    """Reports what TCP's statistics would show."""

    def __init__(self, net, home, node):
        super().__init__()
        self._net = net
        self._node = node
        self._ends = frozenset((home, node))

    def fault(self):
        is_lossy = self._net.now_s < self._net.lost_at_s.get(self._ends, -inf) + _LOSSY_FOR_S
        return "packets were lost" if is_lossy or self._net.agent(self._node) is None else ""
