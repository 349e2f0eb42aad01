"""A simulated voter whose processor needs time for each message, with the shipped `VoterThread`."""

from collections import deque
from math import inf

from polity_cli.core.transport.exchange import answering
from polity_cli.core.transport.exchange.answering import VoterThread
from polity_cli.core.transport.exchange.connection import HANDSHAKE_TIMEOUT_S
from polity_cli.core.transport.exchange.server import _MAX_QUEUED_VOTES, _PER_COMMIT
from polity_cli.core.voter import handler
from tests.proofs.simulation.runs.process import Process, current

HANDSHAKE_MESSAGES = 2
"""A real voter needs as much CPU time for a new connection as for this many messages."""


class BusyVoter(VoterThread):
    """One processor handles the node's messages, handshakes and questions, in the order of their arrival."""

    def __init__(self, net, node, service_s, patch):
        super().__init__(node, lambda: self, per_commit=_PER_COMMIT, most_queued=_MAX_QUEUED_VOTES)
        patch.setattr(answering, "call_in_loop", lambda _, function, *arguments: function(*arguments))
        self.service_s = service_s
        self._net, self._node = net, node
        self._busy_until_s = 0.0
        self._handshakes = {}
        """When the latest handshake of each connection ends, and whether it succeeds."""
        self._queries = deque()
        self._is_started, self._is_idle = True, False
        self.process = Process(net, f"voter of {node}", node, lambda: self._run(None))

    def work(self, messages=1):
        """Return when the processor will have handled this many more messages."""
        self._busy_until_s = max(self._net.now_s, self._busy_until_s) + messages * self.service_s
        return self._busy_until_s

    def after_query(self, answer):
        """Call `answer` when a Serf query has been handled. Their thread takes turns with the other one."""
        self._queries.append(answer)
        if len(self._queries) == 1:
            self._net.at(self.work(), self._finish_query)

    def _finish_query(self):
        self._queries.popleft()()
        if self._queries:
            self._net.at(self.work(), self._finish_query)

    def assume_open(self, connection):
        self._handshakes[connection] = 0.0, True

    def connect(self, connection):
        """Return when the connection is open or has timed out, and whether it is open then."""
        now_s = self._net.now_s
        ends_s, is_open = self._handshakes.get(connection, (-inf, False))
        if not is_open and ends_s < now_s:
            limit_s = now_s + HANDSHAKE_TIMEOUT_S
            is_open = self._busy_until_s + HANDSHAKE_MESSAGES * self.service_s <= limit_s
            ends_s = self.work(HANDSHAKE_MESSAGES) if is_open else limit_s
            self._handshakes[connection] = ends_s, is_open
        return max(now_s, ends_s), is_open

    def ask(self, message, reply):
        super().ask(message, reply)
        if self._is_idle:
            self.process.wake()

    def answer_all(self, messages, reply_bytes):
        until_s = self.work(len(messages))
        while self._net.now_s < until_s:
            current().sleep_until(until_s)
        return [handler.answer(self._net.ledger(self._node), message, reply_bytes) for message in messages]

    def _next_requests(self, timeout_s):
        if self._requests.empty():
            self._is_idle = True
            current().sleep(inf if timeout_s is None else timeout_s + 1e-9)
            self._is_idle = False
        return super()._next_requests(0)
