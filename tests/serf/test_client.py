"""The methods of the RPC client: what each sends, and what it returns."""

import pytest

from polity_cli.errors import (
    BadInput,
    SerfAuthError,
    SerfRequestError,
    SerfUnreachable,
)
from polity_cli.serf import connection
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import (
    KeyAnswer,
    SerfKeyError,
)
from tests.serf.servers import MEMBER, agent, server


def test_connecting_sends_handshake_and_token():
    def script(peer):
        seq, body = peer.expect("auth")
        assert body == {"AuthKey": "tökén"}
        peer.answer(seq)
        peer.until_closed()

    with agent(script, auth_key="tökén") as client:
        assert not client.closed
    assert client.closed


def test_a_wrong_token_is_an_auth_error_that_names_the_settings():
    def script(peer):
        peer.answer(peer.expect("auth")[0], error="Invalid authentication token")
        peer.until_closed()

    with (
        server(script) as addr,
        pytest.raises(SerfAuthError, match=r"^Invalid authentication token$") as caught,
    ):
        SerfClient.connect(addr, auth_key="wrong")
    assert "--rpc-auth-file" in caught.value.hint
    assert "SERF_RPC_AUTH" in caught.value.hint


def test_a_refused_handshake_raises_serfs_error_message():
    def script(peer):
        peer.answer(peer.expect("handshake")[0], error="Unsupported IPC version")

    with (
        server(script, handshakes=False) as addr,
        pytest.raises(SerfRequestError, match=r"^Unsupported IPC version$"),
    ):
        SerfClient.connect(addr)


def test_a_client_that_is_not_connected_says_how_to_connect():
    with pytest.raises(SerfUnreachable, match="asked for: stats") as caught:
        SerfClient().stats()
    assert "SerfClient.connect" in caught.value.hint


def test_join_returns_the_number_of_nodes():
    def script(peer):
        seq, body = peer.expect("join")
        assert body == {"Existing": ["10.0.0.1:7946"], "Replay": True}
        peer.answer(seq, {"Num": 1, "Later": "addition"})

    with agent(script) as client:
        assert client.join(["10.0.0.1:7946"], replay=True) == 1


def test_the_error_of_a_key_command_has_the_messages_of_the_nodes():
    body = {"Messages": {"n2": "no such key"}, "Keys": None, "NumNodes": 3, "NumResp": 2, "NumErr": 1}

    def script(peer):
        seq, asked = peer.expect("use-key")
        assert asked == {"Key": "c2VjcmV0"}
        peer.answer(seq, body, error="1/3 nodes reported failure")
        peer.answer(peer.expect("list-keys")[0], {**body, "Keys": {"c2VjcmV0": 3}, "NumErr": 0})

    with agent(script) as client:
        with pytest.raises(SerfKeyError, match=r"^1/3 nodes reported failure$") as caught:
            client.use_key("c2VjcmV0")
        assert caught.value.answer == KeyAnswer({"n2": "no such key"}, {}, num_nodes=3, num_resp=2, num_err=1)
        assert "n2: no such key" in caught.value.hint
        assert client.list_keys().keys == {"c2VjcmV0": 3}


def test_a_ping_has_nil_as_its_payload():
    payloads = []

    def script(peer):
        _, seq, body = peer.request()
        payloads.append(body["Payload"])
        peer.answer(seq)

    with agent(script) as client:
        client.query("_serf_ping", request_ack=True)
    assert payloads == [None]


def test_requests_have_the_keys_that_serf_expects():
    asked = []

    def script(peer):
        for _ in range(9):
            command, seq, body = peer.request()
            asked.append((command, body))
            keys = {"Messages": None, "Keys": None, "NumNodes": 0, "NumResp": 0, "NumErr": 0}
            bodies = {
                "members-filtered": {"Members": None},
                "get-coordinate": {"Ok": False, "Coord": None},
                "install-key": keys,
                "remove-key": keys,
            }
            peer.answer(seq, *([bodies[command]] if command in bodies else []))

    with agent(script) as client:
        client.event("deploy", b"\xff\0", coalesce=True)
        client.force_leave("n9", prune=True)
        assert client.members_filtered(status="alive", tags={"a": "b"}) == ()
        client.tags({"a": "1"}, delete=["b"])
        client.respond(2**64 - 1, b"yes")
        assert client.get_coordinate("n9") is None
        client.install_key("a2V5")
        client.remove_key("a2V5")
        client.query(
            "q",
            b"p",
            filter_nodes=["n1"],
            filter_tags={"r": "x"},
            request_ack=True,
            relay_factor=3,
            timeout_s=0.5,
        )
    assert asked == [
        ("event", {"Name": "deploy", "Payload": b"\xff\0", "Coalesce": True}),
        ("force-leave", {"Node": "n9", "Prune": True}),
        ("members-filtered", {"Status": "alive", "Tags": {"a": "b"}}),
        ("tags", {"Tags": {"a": "1"}, "DeleteTags": ["b"]}),
        ("respond", {"ID": 2**64 - 1, "Payload": b"yes"}),
        ("get-coordinate", {"Node": "n9"}),
        ("install-key", {"Key": "a2V5"}),
        ("remove-key", {"Key": "a2V5"}),
        (
            "query",
            {
                "FilterNodes": ["n1"],
                "FilterTags": {"r": "x"},
                "RequestAck": True,
                "RelayFactor": 3,
                "Timeout": 500_000_000,
                "Name": "q",
                "Payload": b"p",
            },
        ),
    ]


@pytest.mark.parametrize(
    "ask",
    [
        lambda c: c.event("e", "text"),
        lambda c: c.event(b"e"),
        lambda c: c.event("e", b"", 1),
        lambda c: c.join("10.0.0.1"),
        lambda c: c.join([1]),
        lambda c: c.join(None),
        lambda c: c.tags({"a": 1}),
        lambda c: c.tags(["a"]),
        lambda c: c.members_filtered(name=1),
        lambda c: c.query("q", b"", timeout_s=0),
        lambda c: c.query("q", b"", timeout_s=-1.0),
        lambda c: c.query("q", b"", timeout_s=float("nan")),
        lambda c: c.query("q", b"", timeout_s=float("inf")),
        lambda c: c.query("q", b"", timeout_s=True),
        lambda c: c.query("q", b"", relay_factor=256),
        lambda c: c.query("q", b"", relay_factor=True),
        lambda c: c.respond(-1, b""),
        lambda c: c.respond(2**64, b""),
        lambda c: c.respond(1.0, b""),
        lambda c: c.handshake(2**31),
        lambda c: c.auth(None),
        lambda c: c.force_leave("\ud800"),  # a lone surrogate that stands for no byte
    ],
)
def test_an_argument_of_a_wrong_type_is_refused_before_anything_is_sent(ask):
    def script(peer):
        assert peer.sock.recv(1) == b"", "something was sent"

    with agent(script) as client, pytest.raises(BadInput):
        ask(client)


def test_a_name_that_is_not_utf8_is_sent_back_unchanged():
    name = b"n\xff\xfe".decode("utf-8", "surrogateescape")

    def script(peer):
        peer.answer(peer.expect("members")[0], {"Members": [{**MEMBER, "Name": name}]})
        seq, body = peer.expect("force-leave")
        assert body["Node"] == name
        peer.answer(seq)

    with agent(script) as client:
        client.force_leave(client.members()[0].name)


def test_every_command_of_serf_is_a_method():
    commands = ["handshake", "auth", "event", "force-leave", "join", "members", "members-filtered", "tags"]
    commands += ["stream", "monitor", "stop", "leave", "query", "respond", "install-key", "use-key"]
    commands += ["remove-key", "list-keys", "stats", "get-coordinate"]
    assert len(commands) == 20
    assert all(callable(getattr(SerfClient, command.replace("-", "_"))) for command in commands)
    assert connection.parse_address(SerfClient().addr) == ("127.0.0.1", 7373)
