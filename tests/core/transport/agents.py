"""Exchanges in threads, with a Serf and voters that the tests control."""

import os
import socket
import ssl
import threading
from contextlib import contextmanager, nullcontext, suppress

from polity_cli.core.transport.agent_link import NOTICE
from polity_cli.core.transport.endpoint import socket_address, tag_name
from polity_cli.core.transport.exchange.host import ExchangeHost
from polity_cli.core.transport.exchange.server import Exchange
from polity_cli.core.transport.exchange.tls import client_context
from polity_cli.devcluster import wait_for
from polity_cli.serf.types import Member

TAG = tag_name("polity")


def client_hello():
    """What a TLS client sends first."""
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        client_context().wrap_bio(ssl.MemoryBIO(), sent).do_handshake()
    return sent.read()


class FakeSerf:
    """The members of a cluster with their tags, as every node sees them."""

    def __init__(self, *nodes):
        self.tags_of = {node: {"polity": "voter"} for node in nodes}
        self.events = []
        self.address = "127.0.0.1"
        self.bound = ""

    def publish(self, node, endpoint):
        if endpoint is not None:
            self.tags_of[node][TAG] = str(endpoint)

    def connect(self, node):
        class Client:
            def members(_):
                return [
                    Member(name, self.address, 7946, dict(tags), "alive", 0, 0, 0, 0, 0, 0)
                    for name, tags in self.tags_of.items()
                ]

            def event(_, name, payload):
                self.events.append((node, name, payload))

            def close(_):
                pass

        return Client()


class Voter:
    """Answers a message with its node's name and the message, and `silence` with nothing."""

    def __init__(self, node):
        self.node = node

    def answer_all(self, messages, reply_bytes):
        return [self.answer(message, reply_bytes) for message in messages]

    def answer(self, message, reply_bytes):
        return None if message == b"silence" else self.node.encode() + b":" + message


class Host(ExchangeHost):
    """An agent that only votes."""

    def __init__(self, serf, node):
        self.serf, self.node = serf, node

    def open_voter(self):
        return Voter(self.node)

    def connect_for_exchange(self):
        return self.serf.connect(self.node)

    def listed_voters(self):
        return ()

    def bound_host(self, port):
        return self.serf.bound

    def publish(self, endpoint):
        self.serf.publish(self.node, endpoint)

    def connects_early(self):
        return True

    def answer_heartbeat(self, message):
        return b""

    def open_report_channel(self):
        return nullcontext(lambda *_: None)


@contextmanager
def agents(serf, tmp_path, *nodes, has_tag=True, listen_on=("127.0.0.1", 0), lender=None):
    started = {}
    for node in nodes:
        (tmp_path / node).mkdir(exist_ok=True)
        if has_tag:
            serf.tags_of[node].pop(TAG, None)
        exchange = Exchange(
            Host(serf, node),
            node=node,
            namespace="polity",
            path=str(tmp_path / node / "socket"),
            listen_on=listen_on,
            lender=lender,
        )
        started[exchange] = threading.Thread(target=exchange.run)
        started[exchange].start()
    try:
        wait_for(lambda: all(TAG in serf.tags_of[node] for node in nodes), 20, "the agents to set their tags")
        yield list(started)
    finally:
        for exchange in started:
            exchange.stop()
        for thread in started.values():
            thread.join(10)
            assert not thread.is_alive()


def hanging_agent(path):
    """A socket that takes connections and never reads."""
    listener = socket.socket(socket.AF_UNIX)
    with socket_address(os.path.dirname(path)) as folder:
        listener.bind(f"{folder}/{os.path.basename(path)}")
    listener.listen(100)
    return listener


def next_answer(link):
    """Like `link.next`, without the agent's notices."""
    while (answer := link.next()) is not None and answer[0] == NOTICE:
        pass
    return answer


def answers(link, count, number=None):
    """Wait for `count` answers, and return them by node."""
    found = {}

    def next_one():
        answer = next_answer(link)
        if answer is not None and number in (None, answer[0]):
            found[answer[1]] = answer[2]
        return len(found) >= count

    wait_for(next_one, 20, f"{count} answers")
    return found
