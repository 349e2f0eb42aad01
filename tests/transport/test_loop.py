"""Many connections in one thread: none of them ends or delays another."""

from __future__ import annotations

import os
import socket
import ssl
import struct
import threading
from contextlib import closing
from queue import SimpleQueue

import pytest

from polity_cli.transport.direct import AgentLink
from polity_cli.transport.endpoint import Endpoint
from polity_cli.transport.link import knock
from polity_cli.transport.loop import Loop
from polity_cli.wire.frames import frame
from tests.transport.agents import TAG, FakeSerf, agents, answers, client_hello


@pytest.mark.parametrize("nonsense", [b"", b"x" * 20, frame(1, b"\xc1"), frame(1, b"\x92\x90\x05")], ids=repr)
def test_a_process_that_sends_nonsense_disturbs_no_other(fast, tmp_path, monkeypatch, nonsense):
    monkeypatch.setattr(threading, "excepthook", lambda _: None)
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        AgentLink(str(tmp_path / "n1" / "socket"))._send(nonsense)
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", [])
        assert answers(link, 1) == {"n1": b"n1:hello"}


def test_a_reset_before_tls_ends_no_other_connection_while_a_program_starts(fast, tmp_path, monkeypatch):
    """A new process has a copy of each open file until it loads its program."""
    copies, is_reset = SimpleQueue(), threading.Event()
    wrap = ssl.SSLContext.wrap_socket

    def wrap_later(context, connection, **options):
        copies.put(os.dup(connection.fileno()))
        assert is_reset.wait(20)
        return wrap(context, connection, **options)

    serf = FakeSerf("n1")
    with agents(serf, tmp_path, "n1"):
        endpoint = Endpoint.of(serf.tags_of["n1"][TAG])
        monkeypatch.setattr(ssl.SSLContext, "wrap_socket", wrap_later)
        with socket.create_connection(("127.0.0.1", endpoint.port)) as stranger:
            stranger.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            stranger.sendall(knock(endpoint.token) + client_hello())
            copy = copies.get(timeout=20)
        is_reset.set()
        link = AgentLink(str(tmp_path / "n1" / "socket"))
        link.ask(b"hello", [])
        assert answers(link, 1) == {"n1": b"n1:hello"}
        os.close(copy)


@pytest.fixture
def loop():
    with closing(Loop()) as loop:
        yield loop


def test_calls_for_later_come_in_the_order_of_their_times(loop, monkeypatch):
    monkeypatch.setattr("polity_cli.transport.loop.monotonic", lambda: 100.0)
    called = []
    for name, delay_s in (("second", -1), ("not yet", 1), ("first", -2), ("third", -1)):
        loop.call_later(delay_s, lambda name=name: called.append(name))
    loop.call(loop.stop)
    loop.run()
    assert called == ["first", "second", "third"]


def test_a_message_waits_until_its_channel_is_open_and_is_lost_once_that_is_closed(loop):
    ours, theirs = socket.socketpair()
    ended = []
    channel = loop.start(ours, lambda channel: channel.read(), lambda: ended.append(True))
    with theirs:
        assert channel.send(1, b"token")
        with pytest.raises(BlockingIOError):
            theirs.recv(100, socket.MSG_DONTWAIT)
        channel.open()
        assert theirs.recv(100) == frame(1, b"token")
    for _ in range(2):
        channel.close()
    assert not channel.send(2, b"late")
    assert ended == [True]


@pytest.mark.parametrize(
    ("error", "bugs"), [(ValueError, 0), (ConnectionResetError, 0), (ZeroDivisionError, 1)]
)
def test_an_error_ends_its_conversation_and_is_reported_only_if_it_is_a_bug(loop, monkeypatch, error, bugs):
    reported = []
    monkeypatch.setattr("polity_cli.transport.loop.report_bug", lambda: reported.append(True))

    def fail(channel):
        yield from channel.receive(1)
        raise error

    ours, theirs = socket.socketpair()
    with theirs:
        theirs.send(b"x")
        loop.start(ours, fail, loop.stop)
        loop.run()
        assert theirs.recv(1) == b""
    assert len(reported) == bugs
