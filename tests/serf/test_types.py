"""The answers of an agent become typed records, and malformed ones are refused."""

import contextlib
from collections.abc import Callable

import pytest
from hypothesis import given

from polity_cli.errors import (
    SerfProtocolError,
)
from polity_cli.serf import types
from polity_cli.serf.types import (
    Coordinate,
    MemberEvent,
    QueryEvent,
    Response,
    UserEvent,
)
from tests.serf.noise import values
from tests.serf.servers import LIMIT_S, MEMBER, USER, agent


def members_from(*members):
    def script(peer):
        peer.answer(peer.expect("members")[0], {"Members": list(members)})

    with agent(script) as client:
        return client.members()


@pytest.mark.parametrize(
    ("raw", "text"),
    [
        (b"\x0a\0\0\1", "10.0.0.1"),
        (b"\0" * 10 + b"\xff\xff\x0a\0\0\1", "10.0.0.1"),
        (b"\0" * 15 + b"\1", "::1"),
        (b"\x20\1\x0d\xb8" + b"\0" * 11 + b"\1", "2001:db8::1"),
        ("\x7f\0\0\1", "127.0.0.1"),
        (b"\x0a\xff\xfe\1".decode("utf-8", "surrogateescape"), "10.255.254.1"),
    ],
)
def test_an_address_of_4_or_16_bytes_becomes_text(raw, text):
    assert members_from({**MEMBER, "Addr": raw})[0].addr == text


def test_unknown_keys_are_ignored_and_tags_may_be_nil():
    (member,) = members_from({**MEMBER, "Tags": None, "Shoe": {"size": [43]}})
    assert member == ("n1", "127.0.0.1", 7946, {}, "alive", 1, 5, 2, 2, 5, 4)


@pytest.mark.parametrize("key", sorted(MEMBER))
def test_a_member_without_a_key_is_refused(key):
    with pytest.raises(SerfProtocolError, match=f"^members: '{key}' is missing"):
        members_from({k: v for k, v in MEMBER.items() if k != key})


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("Name", b"n1"),
        ("Name", None),
        ("Addr", b"\1\2\3"),
        ("Addr", None),
        ("Addr", 1),
        ("Port", "7946"),
        ("Port", True),
        ("Tags", []),
        ("Tags", {"a": 1}),
        ("Tags", {1: "a"}),
        ("Status", 1),
        ("DelegateCur", 4.0),
    ],
)
def test_a_member_with_a_value_of_a_wrong_type_is_refused(key, value):
    with pytest.raises(SerfProtocolError, match=r"^members: "):
        members_from({**MEMBER, key: value})


def test_get_coordinate_parses_a_valid_answer_and_rejects_a_malformed_one():
    coord = {"Vec": [0.5, 1, -2.0], "Error": 1.5, "Adjustment": 0, "Height": 1e-5}

    def script(peer):
        peer.answer(peer.expect("get-coordinate")[0], {"Coord": coord, "Ok": True})
        peer.answer(peer.expect("get-coordinate")[0], {"Coord": {**coord, "Error": "big"}, "Ok": True})

    with agent(script) as client:
        assert client.get_coordinate("n1") == Coordinate((0.5, 1.0, -2.0), 1.5, 0.0, 1e-5)
        with pytest.raises(SerfProtocolError, match="get-coordinate: 'Error'"):
            client.get_coordinate("n1")


@pytest.mark.parametrize("body", [[], {"agent": "n1"}, {"agent": {"name": 1}}, {1: {}}])
def test_malformed_statistics_are_refused(body):
    def script(peer):
        peer.answer(peer.expect("stats")[0], body)

    with agent(script) as client, pytest.raises(SerfProtocolError, match=r"^stats: "):
        client.stats()


def test_stream_events_are_parsed_into_typed_objects():
    def script(peer):
        seq, body = peer.expect("stream")
        assert body == {"Type": "user:deploy,query"}
        peer.answer(seq)
        peer.answer(seq, USER)
        peer.answer(seq, {"Event": "query", "ID": 7, "LTime": 9, "Name": "load", "Payload": None})
        peer.answer(seq, {"Event": "member-join", "Members": [MEMBER]})
        peer.answer(peer.expect("stop")[0])

    with agent(script) as client, client.stream(["user:deploy", "query"]) as stream:
        user, query, joined = (stream.next(LIMIT_S) for _ in range(3))
    assert user == UserEvent("deploy", 3, b"v1", True)
    assert query == QueryEvent(7, "load", 9, b"")
    assert isinstance(joined, MemberEvent)
    assert joined.event == "member-join"
    assert joined.members[0].name == "n1"


def test_a_payload_that_an_old_agent_sends_as_text_becomes_bytes():
    def script(peer):
        seq, _ = peer.expect("query")
        peer.answer(seq)
        payload = bytes(range(256)).decode("utf-8", "surrogateescape")
        peer.answer(seq, {"Type": "response", "From": "n1", "Payload": payload})
        peer.until_closed()

    with agent(script) as client:
        assert client.query("q").next(LIMIT_S) == Response("n1", bytes(range(256)))


PARSERS: list[Callable[[object], object]] = [
    types.parse_members,
    types.parse_joined,
    types.parse_stats,
    types.parse_keys,
    types.parse_coordinate,
    types.parse_event,
    types.parse_log,
    types.parse_query_record,
]


@pytest.mark.slow
@given(values)
def test_parsers_raise_only_protocol_errors(value):
    for parse in PARSERS:
        with contextlib.suppress(SerfProtocolError):
            parse(value)
