"""A message, and stand-ins for Serf and for the link to the agent."""

import os

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.transport.port import Addressing, Node
from polity_cli.core.wire import codec

READ = m.Read(b"attempt1", b"polity-1", 1, "leader")


def answer(node, attempt=READ.attempt):
    return m.State(attempt, b"voter-" + node.encode(), b"polity-1", 1, ZERO, ZERO, VACANT, ZERO, VACANT)


class Silent:
    """Something to wait for that never becomes readable."""

    def __init__(self):
        self.reader, self.writer = os.pipe()

    def fileno(self):
        return self.reader


class Link(Silent):
    def __init__(self):
        super().__init__()
        self.is_open = True
        self.asked = []
        self.answers = []

    def ask(self, data, nodes):
        self.asked.append((codec.decode_with_serials(data, len(data))[0], nodes))
        return len(self.asked)

    def reconnect(self):
        pass

    def next(self):
        return self.answers.pop(0) if self.answers else None


class Serf(Silent):
    is_asked = True
    is_for_holder = False
    answer_s = 0.1
    undecodable = 0
    message_bytes = codec.QUERY_BYTES

    def __init__(self, *nodes):
        super().__init__()
        self.addressing = Addressing()
        self.last_members = tuple(Node(node, "alive", True) for node in nodes)
        self.asked = []
        self.answers = []
        self.announced = []
        self.filters = []

    def members(self):
        return self.last_members

    def has_room(self):
        return True

    def ask(self, message, *, again, only=()):
        codec.encode(message)  # fails if it is too long
        self.asked.append((message, again))
        self.filters.append(set(only))

    def forget(self):
        self.answers.clear()

    def announce(self, news):
        self.announced.append(news)

    def listen(self, timeout_s):
        return self.answers.pop(0) if self.answers else None
