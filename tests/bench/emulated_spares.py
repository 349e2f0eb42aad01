"""Emulates the agents of many spares in one event loop, with the shipped links and port."""

import asyncio
import socket
import time
from collections import Counter
from contextlib import closing, suppress

import msgpack

from polity_cli.core.consensus.messages import Fetch
from polity_cli.core.transport.endpoint import tag_name
from polity_cli.core.transport.exchange.announcements import DELIVERED
from polity_cli.core.transport.exchange.directory import ASK_STATUS
from polity_cli.core.transport.exchange.limits import PortLimit
from polity_cli.core.transport.exchange.link import Link
from polity_cli.core.transport.exchange.path import Path
from polity_cli.core.transport.exchange.peer_port import PeerPort
from polity_cli.core.transport.questions import QUESTION, decode, encode
from polity_cli.core.voter.handler import answer as answer_of
from polity_cli.core.wire.codec import is_announcement, is_kind
from polity_cli.monitoring.notify.journal import Journal
from polity_cli.monitoring.notify.notifier import PeerState
from polity_cli.monitoring.notify.peers import EVEN_IF_IDLE
from polity_cli.monitoring.notify.peers import answer as notify_answer


class SpareLink(Link):
    """A link from `host`, because a voter limits the connections and messages of each host."""

    def __init__(self, host, *arguments):
        super().__init__(*arguments)
        self._path = _BoundPath(host)


class _BoundPath(Path):
    def __init__(self, host):
        super().__init__()
        self._host = host

    def watch(self, sock):
        if sock is not None:
            sock.bind((self._host, 0))
        super().watch(sock)


async def ask(link, message):
    """Return the answer, or None if the agent would tell a command to stop waiting for it."""
    answer = asyncio.get_running_loop().create_future()
    link.ask(message, answer.set_result)
    while not answer.done() and not link.why_overdue():
        await asyncio.wait([answer], timeout=0.25)
    return answer.result() if answer.done() else None


class ListedSpares:
    """Shows `count` spares in the member list of a proxy for `node`'s Serf, and answers for them.

    They have the tags and the `report` of that node, and answer other requests from a spare's `ledger`.
    Their names begin with `prefix`. `received` counts their messages by kind.
    """

    def __init__(self, node, count, report, ledger, tasks, prefix="spare"):
        self._prefix = prefix
        self._ledger = ledger
        self.received = Counter()
        self._node = node
        self._count = count
        self._report = report
        self._host = node.rpc_addr.partition(":")[0]
        self._port = PeerPort((self._host, 0), self._answer, tasks, "spares")
        self._port._unauthenticated = PortLimit("new connections", 2 * count)  # all spares share this port
        self._tasks = tasks
        self._records = []

    async def start(self):
        """Return the RPC address of the proxy."""
        await self._port.follow(self._host, self._host)
        server = await asyncio.start_server(self._serve, self._host, family=socket.AF_INET)
        self._tasks.create_task(server.serve_forever())
        return f"{self._host}:{server.sockets[0].getsockname()[1]}"

    def _answer(self, message, reply):
        if message.startswith(QUESTION) and decode(message.removeprefix(QUESTION)).get(EVEN_IF_IDLE):
            self.received["questions"] += 1
            reply(encode(notify_answer(PeerState(), Journal(), {})))
        elif message.startswith(QUESTION):
            self.received["questions"] += 1
            reply(encode(self._report | {"clock_at": time.time()}))
        elif is_announcement(message):
            self.received["announcements"] += 1
            reply(DELIVERED)
        elif message.startswith(ASK_STATUS):
            self.received["questions"] += 1
            reply(b"alive")
        else:
            self.received["fetches" if is_kind(message, Fetch) else "others"] += 1
            reply(answer_of(self._ledger, message) or b"")

    async def _serve(self, from_client, to_client):
        from_serf, to_serf = await asyncio.open_connection(*self._node.rpc_addr.split(":"))
        listings, header = set(), {}

        def on_request(value):
            if value.get("Command") == "members":
                listings.add(value["Seq"])

        def on_reply(value):
            if "Seq" in value:
                header.update(value)
            elif header["Seq"] in listings:
                value["Members"] += self._spares(value["Members"])

        self._tasks.create_task(_forward(from_client, to_serf, on_request))
        self._tasks.create_task(_forward(from_serf, to_client, on_reply))

    def _spares(self, members):
        if not self._records:
            model = next(member for member in members if member["Name"] != self._node.name)
            tags = model["Tags"] | {tag_name("polity"): str(self._port.endpoint._replace(host=self._host))}
            self._records = [
                model | {"Name": f"{self._prefix}{it}", "Tags": tags} for it in range(self._count)
            ]
        return self._records


async def _forward(reader, writer, edit):
    values = msgpack.Unpacker(unicode_errors="surrogateescape")
    with closing(writer), suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            values.feed(data)
            for value in values:
                edit(value)
                writer.write(msgpack.packb(value, unicode_errors="surrogateescape"))
