"""A connection to scripted servers on loopback: addresses, framing, time-outs and threads."""

import contextlib
import select
import socket
import struct
import threading
import time
from types import SimpleNamespace

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.devcluster import wait_for
from polity_cli.errors import (
    BadInput,
    SerfAuthError,
    SerfError,
    SerfProtocolError,
    SerfRequestError,
    SerfTimeout,
    SerfUnreachable,
)
from polity_cli.serf import connection
from polity_cli.serf.client import SerfClient
from polity_cli.serf.codec import encode
from polity_cli.serf.connection import parse_address
from polity_cli.serf.types import (
    Ack,
    Done,
    UserEvent,
)
from tests.proofs.simulator.source import replace_source
from tests.serf.noise import cut, values
from tests.serf.servers import DONE, LIMIT_S, MEMBER, USER, Peer, agent, server


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:7373", "127.0.0.1", 7373),
        ("[::1]:7373", "::1", 7373),
        ("[fe80::1%eth0]:1", "fe80::1%eth0", 1),
        ("serf.example.org:65535", "serf.example.org", 65535),
        ("127.0.0.1", "127.0.0.1", 7373),
        ("localhost", "localhost", 7373),
        ("[::1]", "::1", 7373),
        ("::1", "::1", 7373),
    ],
)
def test_an_address_is_parsed_into_host_and_port(text, host, port):
    assert parse_address(text) == (host, port)


@pytest.mark.parametrize(
    "text",
    [
        "", ":", ":7373", "localhost:", "localhost:http", "localhost:0", "localhost:65536",
        "localhost:-1", "localhost:٣", "localhost: 73", "::1]:7373", "a b", "[::1]7373", "[]:7373",
        "[127.0.0.1]:7373", "[nonsense]:7373", "http://localhost:7373", "user@host:1", "a b:7373", "a\n:7373",
        "a\0:7373", "[::1\0]:7373", "x" * 70 + "ü:7373",
    ],
)  # fmt: skip
def test_a_bad_address_is_refused_with_examples_of_good_ones(text):
    with pytest.raises(BadInput) as caught:
        SerfClient.connect(text)
    assert "127.0.0.1:7373" in caught.value.hint
    assert "[::1]:7373" in caught.value.hint


def test_the_client_connects_to_an_ipv6_address():
    listener = socket.create_server(("::1", 0), family=socket.AF_INET6)
    with listener:

        def serve():
            sock, _ = listener.accept()
            with sock:
                peer = Peer(sock)
                peer.handshake()
                peer.until_closed()

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        with SerfClient(f"[::1]:{listener.getsockname()[1]}") as client:
            assert not client.closed
        thread.join(LIMIT_S)
        assert not thread.is_alive()


def test_all_addresses_of_a_host_name_are_tried(monkeypatch):
    with server(Peer.until_closed) as addr, socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        addresses = refusing.getsockname(), parse_address(addr)
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in addresses]
        monkeypatch.setattr(connection.socket, "getaddrinfo", lambda *_, **__: found)
        SerfClient.connect("two-addresses.invalid").close()


def test_an_unknown_host_is_unreachable(monkeypatch):
    def find_nothing(*_, **__):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(connection.socket, "getaddrinfo", find_nothing)
    with pytest.raises(SerfUnreachable, match=r"no-such-host\.invalid"):
        SerfClient.connect("no-such-host.invalid:7373")


def test_a_refused_connection_names_the_address_and_the_settings():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        addr = f"127.0.0.1:{listener.getsockname()[1]}"
    with pytest.raises(SerfUnreachable, match=f"{addr}: connection refused") as caught:
        SerfClient.connect(addr)
    for word in (addr, "--rpc-addr", "SERF_RPC_ADDR", "serf info"):
        assert word in caught.value.hint


def test_a_connection_to_itself_counts_as_refused(monkeypatch):
    class ToItself(socket.socket):
        def getsockname(self):
            return self.getpeername()

    monkeypatch.setattr(connection, "socket", SimpleNamespace(**{**vars(socket), "socket": ToItself}))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        with pytest.raises(SerfUnreachable, match="connection refused"):
            SerfClient.connect(f"127.0.0.1:{port}")


@pytest.mark.parametrize(
    "greeting",
    [
        b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.2p1 Debian-2\r\n",
        b"\x15\x03\x01\x00\x02\x02\x46",  # a TLS alert
        b"220 mail.example.org ESMTP\r\n",
        b"\xdb\xff\xff\xff\xff",  # msgpack: a text of 4 GB
        b"\xdf\xff\xff\xff\xff",  # a map of 4 billion entries
        b"\x81\xa3Seq\xdd\x00\x02\x00\x00",  # a list of 131,072 items
        b"\x81\xa3Seq" + b"\x91" * 5000,  # nested lists
        b"\x81\xa3Seq" + b"\x81\xa1a" * 5000,
        b"\x81\xa3Seq" + b"\xdc\xff\xff" * 5000,  # nested lists, each with room for 65,535 items
        b"\x81\x90\x01",  # a list as a key
        b"\x81\xc1\x01",  # a byte that msgpack never uses
        b"\x80",
        b"\x82\xa3Seq\x01\xa5Error\xc0",
        b"\x82\xa3Seq\xa11\xa5Error\xa0",
        b"\x82\xa3Seq\xff\xa5Error\xa0",
        b"\x81\xa3Seq\x01",
        b"\x81\xa1x\xd7\xff" + b"\xff" * 8,  # a time stamp out of range
    ],
)
def test_a_server_that_is_not_serf_is_recognized_at_once(greeting):
    def script(peer):
        peer.sock.sendall(greeting)
        peer.until_closed()

    with (
        server(script, handshakes=False) as addr,
        pytest.raises(SerfProtocolError, match="not Serf's RPC") as caught,
    ):
        SerfClient.connect(addr, connect_timeout_s=3600)
    assert addr in str(caught.value)
    assert "7373" in caught.value.hint


def test_a_server_that_announces_gigabytes_is_a_time_out():
    def script(peer):
        peer.sock.sendall(b"\x81\xa3Seq\xc6\xff\xff\xff\xff")
        peer.until_closed()

    with server(script, handshakes=False) as addr, pytest.raises(SerfTimeout):
        SerfClient.connect(addr, connect_timeout_s=0.1)


def test_endless_data_is_refused_before_it_fills_the_memory():
    sent = 0

    def script(peer):
        nonlocal sent
        peer.sock.sendall(b"\x81\xa3Seq\xc6\xff\xff\xff\xff")
        while True:  # until the client closes the connection
            sent += peer.sock.send(bytes(1 << 20))

    with server(script, handshakes=False) as addr, pytest.raises(SerfProtocolError, match="undecodable"):
        SerfClient.connect(addr, connect_timeout_s=LIMIT_S)
    assert sent < 64 << 20


def test_an_unresponsive_server_causes_a_timeout_that_names_the_command():
    with (
        server(Peer.until_closed, handshakes=False) as addr,
        pytest.raises(SerfTimeout, match=rf"{addr} .* \(asked for: handshake\)"),
    ):
        SerfClient.connect(addr, connect_timeout_s=0.1)


def test_a_client_that_was_suspended_still_waits_for_the_handshake(monkeypatch):
    def script(peer):
        seq = peer.expect("handshake")[0]
        time.sleep(0.1)
        peer.answer(seq)
        peer.until_closed()

    errors_s = iter([-2 * LIMIT_S])  # the client is suspended after its first reading
    replace_source(monkeypatch, monotonic=lambda: time.monotonic() + next(errors_s, 0))
    with server(script, handshakes=False) as addr:
        SerfClient.connect(addr, connect_timeout_s=LIMIT_S).close()


def test_slow_data_does_not_extend_the_deadline():
    def script(peer):
        peer.expect("handshake")
        peer.sock.sendall(b"\x81\xda\xff\xff")  # a text that takes ten minutes to arrive
        while not select.select([peer.sock], [], [], 0.01)[0]:  # until the client closes the connection
            peer.sock.sendall(b"x")

    started = time.monotonic()
    with server(script, handshakes=False) as addr, pytest.raises(SerfTimeout):
        SerfClient.connect(addr, connect_timeout_s=0.3)
    assert time.monotonic() - started > 0.25


def test_a_connection_closed_during_the_handshake_is_unreachable():
    with (
        server(lambda peer: None, handshakes=False) as addr,
        pytest.raises(SerfUnreachable, match=r"closed the connection.* \(asked for: handshake\)"),
    ):
        SerfClient.connect(addr)


def test_an_answer_may_arrive_byte_by_byte():
    def script(peer):
        peer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        seq, _ = peer.expect("stats")
        for byte in msgpack.packb({"Seq": seq, "Error": ""}) + msgpack.packb({"serf": {"members": "3"}}):
            peer.sock.sendall(bytes([byte]))

    with agent(script) as client:
        assert client.stats() == {"serf": {"members": "3"}}


def test_stream_items_may_arrive_together_with_the_answer():
    def script(peer):
        seq, _ = peer.expect("query")
        header = {"Seq": seq, "Error": ""}
        peer.send(header, header, {"Type": "ack", "From": "n1", "Payload": None}, header, DONE)
        peer.until_closed()

    with agent(script) as client:
        assert list(client.query("q")) == [Ack("n1"), Done()]


def test_an_unexpected_body_is_refused():
    def script(peer):
        peer.answer(peer.expect("event")[0], {"Num": 1})
        seq, _ = peer.expect("members")
        peer.answer(seq, {"Members": []})

    with agent(script) as client:
        client.event("deploy")
        with pytest.raises(SerfProtocolError, match="dict where a header belongs"):
            client.members()
        assert client.closed


def test_a_header_instead_of_a_body_is_refused():
    def script(peer):
        seq, _ = peer.expect("members")
        peer.answer(seq)
        peer.answer(seq)
        peer.until_closed()

    with agent(script) as client, pytest.raises(SerfProtocolError, match="a header where a body belongs"):
        client.members()


def test_a_body_without_a_header_is_refused():
    def script(peer):
        peer.expect("leave")
        peer.send({"Num": 1})
        peer.until_closed()

    with agent(script) as client, pytest.raises(SerfProtocolError, match=r"asked for: leave"):
        client.leave()


def test_the_error_of_a_join_may_lack_its_body():
    def script(peer):
        peer.answer(peer.expect("join")[0], error="no such thing here")
        peer.answer(peer.expect("stats")[0], {"agent": {}})
        peer.answer(peer.expect("list-keys")[0], error="going down")

    with agent(script) as client:
        with pytest.raises(SerfRequestError, match=r"^no such thing here$"):
            client.join(["10.0.0.1:7946"], timeout_s=0.1)
        assert client.stats() == {"agent": {}}
        with pytest.raises(SerfRequestError, match=r"^going down$"):
            client.list_keys()


def test_a_second_refusal_of_the_same_request_is_dropped():
    def script(peer):
        for command in ("members-filtered", "join", "query", "stream", "event"):
            seq, _ = peer.expect(command)
            peer.answer(seq, error="Authentication required")
            peer.answer(seq, error="Authentication required")
        peer.answer(peer.expect("list-keys")[0], error="Authentication required")
        peer.answer(peer.expect("auth")[0])
        peer.answer(peer.expect("stats")[0], {"agent": {"name": "n1"}})

    with agent(script) as client:
        asks = [
            lambda: client.members_filtered(name="n1"),
            lambda: client.join(["n2"]),
            lambda: client.query("q"),
            client.stream,
            lambda: client.event("e"),
            client.list_keys,
        ]
        for ask in asks:
            with pytest.raises(SerfAuthError, match=r"^Authentication required$"):
                ask()
        client.auth("token")
        assert client.stats() == {"agent": {"name": "n1"}}


def test_a_closed_connection_names_the_command():
    with (
        agent(lambda peer: peer.expect("members-filtered")) as client,
        pytest.raises(SerfUnreachable, match=r"closed the connection.*asked for: members-filtered") as caught,
    ):
        client.members_filtered(name="(")
    assert "regular expression" in caught.value.hint


def test_a_reset_connection_names_the_command():
    def script(peer):
        peer.expect("stats")
        peer.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    with agent(script) as client, pytest.raises(SerfUnreachable, match=r"[Rr]eset.*asked for: stats"):
        client.stats()


def test_late_answers_are_dropped():
    def script(peer):
        late = [peer.expect(command)[0] for command in ("members", "event", "join")]
        seq, _ = peer.expect("stats")
        peer.answer(late[2], {"Num": 9}, error="too late")
        peer.answer(late[0], {"Members": [MEMBER]})
        peer.answer(late[1])
        peer.answer(seq, {"agent": {"name": "n1"}})

    with agent(script, timeout_s=0.05) as client:
        with pytest.raises(SerfTimeout, match="asked for: members"):
            client.members()
        with pytest.raises(SerfTimeout, match="asked for: event"):
            client.event("e")
        with pytest.raises(SerfTimeout, match="asked for: join"):
            client.join(["x"])
        conn = client._connection("test")
        conn.timeout_s = LIMIT_S
        assert client.stats() == {"agent": {"name": "n1"}}
        assert conn._owners == {}, "calls that have ended must not be kept"


def test_an_agent_that_stops_reading_is_a_time_out_and_ends_the_connection():
    release = threading.Event()

    def script(peer):
        assert release.wait(LIMIT_S)

    with agent(script, timeout_s=0.2) as client:
        with pytest.raises(SerfTimeout, match="asked for: event"):
            client.event("big", b"x" * 16_000_000)
        with pytest.raises(SerfTimeout, match=r"stopped reading \(asked for: stats\)"):
            client.stats()
        release.set()


def test_streams_and_calls_share_a_connection():
    def script(peer):
        first, _ = peer.expect("stream")
        peer.answer(first)
        second, _ = peer.expect("monitor")
        peer.answer(second)
        seq, _ = peer.expect("stats")
        peer.answer(second, {"Log": "one"})
        peer.answer(first, USER)
        peer.answer(second, {"Log": "two"})
        peer.answer(seq, {"agent": {}})
        peer.until_closed()

    with agent(script) as client:
        events, log = client.stream(), client.monitor("debug")
        assert client.stats() == {"agent": {}}
        assert log.next(LIMIT_S) == "one"
        assert isinstance(events.next(LIMIT_S), UserEvent)
        assert log.next(LIMIT_S) == "two"


def test_wait_any_returns_the_stream_with_a_stream_item():
    def script(peer):
        seqs = [peer.expect("query")[0]]
        peer.answer(seqs[0])
        seqs.append(peer.expect("query")[0])
        peer.answer(seqs[1])
        peer.answer(peer.expect("stats")[0], {})
        peer.answer(seqs[1], {"Type": "response", "From": "n1", "Payload": b""})
        peer.until_closed()

    with agent(script) as client:
        first, second = client.query("a"), client.query("b")
        assert client.wait_any([first, second], 0.02) is None
        client.stats()
        assert client.wait_any([first, second], LIMIT_S) is second
        with agent(lambda peer: None) as other, pytest.raises(BadInput):
            other.wait_any([first], 0.0)
        client.close()
        assert client.wait_any([first], LIMIT_S) is first


def test_each_of_several_threads_gets_its_own_answer():
    """The answers arrive in reverse order, so each thread reads the answers of others."""
    count = 8

    def script(peer):
        asked = [peer.expect("get-coordinate") for _ in range(count)]
        for seq, body in reversed(asked):
            coord = {"Vec": [], "Error": int(body["Node"]), "Adjustment": 0, "Height": 0}
            peer.answer(seq, {"Ok": True, "Coord": coord})

    results = {}
    with agent(script) as client:

        def ask(number):
            coord = client.get_coordinate(str(number))
            results[number] = coord.error if coord else -1.0

        threads = [threading.Thread(target=ask, args=(number,), daemon=True) for number in range(count)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(LIMIT_S)
    assert results == {number: float(number) for number in range(count)}


def test_a_waiting_thread_takes_over_reading():
    go = threading.Event()

    def script(peer):
        stream, _ = peer.expect("stream")
        peer.answer(stream)
        seq, _ = peer.expect("stats")
        assert go.wait(LIMIT_S)
        peer.answer(seq, {"late": {}})
        peer.until_closed()

    with agent(script) as client:
        stream = client.stream()
        conn = client._connection("test")
        reader = threading.Thread(target=lambda: stream.next(0.3), daemon=True)
        reader.start()
        wait_for(lambda: conn._is_reading, LIMIT_S, "the reader to read")
        answers = []
        waiter = threading.Thread(target=lambda: answers.append(client.stats()), daemon=True)
        waiter.start()
        reader.join(LIMIT_S)
        assert answers == []
        go.set()
        waiter.join(LIMIT_S / 2)  # less than the waiter's own deadline
        assert answers == [{"late": {}}]


def test_closing_wakes_all_waiting_threads():
    def script(peer):
        peer.answer(peer.expect("stream")[0])
        peer.until_closed()

    with agent(script) as client:
        stream = client.stream()
        errors = []

        def wait():
            try:
                stream.next(None)
            except SerfError as error:
                errors.append(error)

        threads = [threading.Thread(target=wait, daemon=True) for _ in range(3)]
        for thread in threads:
            thread.start()
        conn = client._connection("test")
        wait_for(lambda: conn._is_reading, LIMIT_S, "a reader")
        client.close()
        for thread in threads:
            thread.join(LIMIT_S)
        assert len(errors) == 3
        assert all(isinstance(error, SerfUnreachable) and "closed here" in str(error) for error in errors)
        assert conn._sock.fileno() == -1


@contextlib.contextmanager
def line():
    """A connected client, and the agent's end of its socket after the handshake."""
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.sendall(encode({"Seq": 1, "Error": ""}))
    shipped = connection._open_socket
    caller = threading.get_ident()

    def open_socket(addr, deadline):
        """A background thread of an earlier test may still reconnect, and would close our socket."""
        return ours if threading.get_ident() == caller else shipped(addr, deadline)

    with pytest.MonkeyPatch.context() as patch, theirs:
        patch.setattr(connection, "_open_socket", open_socket)
        with SerfClient(timeout_s=2.0) as client:
            yield client, theirs


headers = st.fixed_dictionaries({"Seq": st.integers(1, 4), "Error": st.sampled_from(["", "", "no"])})
chatter = st.lists(headers | headers | values, max_size=12)


@pytest.mark.slow
@given(chatter, st.binary(max_size=10), st.lists(st.integers(0, 10_000), max_size=4))
def test_any_answer_ends_in_a_result_or_a_serf_error(values, tail, places):
    with line() as (client, theirs):
        for piece in cut(encode(*values) + tail, places):
            theirs.sendall(piece)
        theirs.shutdown(socket.SHUT_WR)
        asks = [
            lambda: list(client.query("q", timeout_s=1.0)),
            lambda: list(client.stream()),
            client.list_keys,
        ]
        for ask in asks:
            with contextlib.suppress(SerfError):
                ask()
        # The client then finds the end of the file, so it never waits for a time-out.
        with pytest.raises((SerfUnreachable, SerfProtocolError)):
            client.members()


@given(
    st.lists(
        st.sampled_from(["a", "b", "stopped", "late with body", "late without", "refused"]), max_size=30
    ),
    st.lists(st.integers(0, 10_000), max_size=6),
)
def test_records_reach_their_stream_and_others_are_dropped(order, places):
    with line() as (client, theirs):

        def send(*values):
            theirs.sendall(encode(*values))

        streams = []
        for seq in (2, 3, 4):
            send({"Seq": seq, "Error": ""})
            streams.append(client.stream())
        stopped, a, b = streams
        send({"Seq": 5, "Error": ""})
        stopped.stop()
        owners = {"a": 3, "b": 4, "stopped": 2, "late with body": 77, "late without": 78, "refused": 79}
        sent = []
        for number, kind in enumerate(order):
            error = "no" if kind == "refused" else ""
            sent.append({"Seq": owners[kind], "Error": error})
            if kind not in ("late without", "refused"):
                event = {"Event": "user", "LTime": number, "Name": kind, "Payload": b"", "Coalesce": False}
                sent.append(event)
        for piece in cut(encode(*sent), places):
            theirs.sendall(piece)
        for stream, name in ((a, "a"), (b, "b")):
            for number in (number for number, kind in enumerate(order) if kind == name):
                assert stream.next(5.0) == UserEvent(name, number, b"", False)
            assert stream.next(0.0) is None
        assert not client.closed
