"""Encoded messages: they can be decoded, fit into Serf's, and invalid bytes are Garbled."""

import random
from collections.abc import Iterator
from typing import get_args

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import MAX_ROUND, Ballot
from polity_cli.core.consensus.rollback import NO_CHECK, SERIAL_ENTRY_BYTES
from polity_cli.core.consensus.tenure import MAX_TERM, Tenure
from polity_cli.core.wire import codec
from tests.core.wire.samples import (
    BALLOT,
    DIGEST,
    EPOCH,
    FILLED,
    ID,
    LARGEST,
    NODE,
    ROLE,
    SAMPLES,
    decode,
    flip,
    only_garbled,
    packed,
    with_field,
)
from tests.support import strategies as some

QUERY_KINDS = get_args(m.Query)
REPLY_KINDS = get_args(m.Reply)
ALL_KINDS = (*QUERY_KINDS, m.Beat, m.Announce, *REPLY_KINDS)


# Round trips


def test_every_kind_of_message_and_reply_has_a_strategy_and_a_largest_example() -> None:
    assert set(ALL_KINDS) == set(LARGEST)
    assert set(ALL_KINDS) == {*some.QUERIES, *some.NEWS, *some.REPLIES}


@given(some.messages)
def test_a_message_round_trips(message: m.Message) -> None:
    back = codec.decode_message(codec.encode(message))
    assert (type(back), back) == (type(message), message)


@given(some.replies)
def test_a_reply_round_trips(reply: m.Reply) -> None:
    back = codec.decode_reply(codec.encode(reply))
    assert (type(back), back) == (type(reply), reply)


@pytest.mark.parametrize("kind", ALL_KINDS)
def test_parts_of_a_decoded_message_have_the_right_classes(kind: type) -> None:
    """Records of different classes are equal if their fields are, so equality is not enough."""
    back = decode(codec.encode(LARGEST[kind]))
    assert list(map(type, back)) == list(map(type, LARGEST[kind]))


def test_queries_and_replies_cannot_be_decoded_as_each_other() -> None:
    for kind in ALL_KINDS:
        wrong = codec.decode_message if kind in REPLY_KINDS else codec.decode_reply
        with pytest.raises(codec.Garbled, match="came where a"):
            wrong(codec.encode(LARGEST[kind]))


# Sizes


def test_the_largest_message_of_each_kind_fits_serfs_limit_with_a_margin() -> None:
    for kind, message in LARGEST.items():
        size = len(codec.encode(message))
        if kind in REPLY_KINDS:
            assert size <= codec.RESPONSE_BYTES <= 900, kind
        elif kind is m.Announce:
            assert size <= codec.EVENT_BYTES <= 450, kind
        else:
            assert size <= codec.QUERY_BYTES <= 850, kind


def serf_query(payload: bytes) -> bytes:
    """A filtered query as Serf encodes it, with the longest names of node and namespace."""
    fields = {
        "Addr": b"\xff" * 16,
        "Filters": [msgpack.packb([1, {"Tag": "t" * 32, "Expr": "voter"}])],
        "Flags": 2**32 - 1,
        "ID": 2**32 - 1,
        "LTime": 2**32 - 1,
        "Name": "p" * 32,
        "Payload": payload,
        "Port": 65_535,
        "RelayFactor": 2,
        "SourceNode": NODE,
        "Timeout": 5 * 10**9,
    }
    return b"\x04" + packed(fields)[1:]


def serf_relayed_response(payload: bytes) -> bytes:
    """A relayed response as Serf encodes it, between nodes with the longest names."""
    header = {"DestAddr": {"IP": b"\xff" * 16, "Port": 65_535, "Zone": ""}, "DestName": NODE}
    fields = {"Flags": 0, "From": NODE, "ID": 2**32 - 1, "LTime": 2**32 - 1, "Payload": payload}
    return b"\x09" + packed(header)[1:] + b"\x05" + packed(fields)[1:]


def serf_event(payload: bytes) -> bytes:
    return b"\x03" + packed({"CC": False, "LTime": 2**32 - 1, "Name": "p" * 32, "Payload": payload})[1:]


def test_our_limits_fit_serfs_own_between_nodes_with_the_longest_names() -> None:
    assert len(serf_query(b"\xff" * codec.QUERY_BYTES)) <= 1024
    assert len(serf_relayed_response(b"\xff" * codec.RESPONSE_BYTES)) <= 1024
    assert len(serf_event(b"\xff" * codec.EVENT_BYTES)) <= 512


@pytest.mark.parametrize(
    ("message", "limit"),
    [
        (m.Stand(ID, ID, EPOCH, "r" * 400, BALLOT, FILLED, FILLED, BALLOT), codec.QUERY_BYTES),
        (m.Announce(ID, EPOCH, "r" * 300, BALLOT, FILLED), codec.EVENT_BYTES),
        (m.RoleList(ID, ID, ID, EPOCH, (ROLE,) * 5, True), codec.RESPONSE_BYTES),
    ],
    ids=["query", "event", "response"],
)
def test_a_message_that_is_too_long_is_not_encoded(message: m.Message | m.Reply, limit: int) -> None:
    with pytest.raises(ValueError, match=f"{limit} at most"):
        codec.encode(message)


# Invalid bytes


@given(st.binary(max_size=3 * codec.RESPONSE_BYTES))
def test_random_bytes_are_rejected_as_garbled(data: bytes) -> None:
    assert only_garbled(data)


@pytest.mark.slow
@given(
    st.recursive(
        st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats() | st.text() | st.binary(),
        lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    )
)
def test_msgpack_of_anything_else_is_rejected_as_garbled(value: object) -> None:
    assert only_garbled(msgpack.packb(value))
    assert only_garbled(packed(codec.VERSION, value))


def test_a_message_cut_short_at_any_byte_is_rejected_as_garbled() -> None:
    for whole in SAMPLES:
        assert all(only_garbled(whole[:size]) for size in range(len(whole)))


@given(some.messages | some.replies, st.randoms(use_true_random=False))
def test_a_mutated_message_is_garbled_or_another_valid_message(
    message: m.Message | m.Reply, rng: random.Random
) -> None:
    data = flip(codec.encode(message), rng)
    try:
        other = decode(data)
    except codec.Garbled:
        return
    assert decode(codec.encode(other)) == other


STRANGE: tuple[object, ...] = (
    None,
    True,
    False,
    -1,
    2**64 - 1,
    1.0,
    "x" * 200,
    b"x" * 600,
    "",
    b"",
    b"x",
    [],
    {},
    [None] * 9,
)


def paths(value: object, before: tuple[int, ...] = ()) -> Iterator[tuple[int, ...]]:
    """The places of everything inside nested arrays."""
    if isinstance(value, list):
        for at, inner in enumerate(value):
            yield (*before, at)
            yield from paths(inner, (*before, at))


@pytest.mark.parametrize("kind", ALL_KINDS)
def test_every_field_is_checked(kind: type) -> None:
    """A wrong value in any field is refused, or gives a message that is encoded as the same bytes."""
    whole = codec.encode(LARGEST[kind])
    for path in paths(msgpack.unpackb(whole)):
        refused = 0
        for value in STRANGE:
            data = with_field(whole, path, value)
            try:
                assert codec.encode(decode(data)) == data, (path, value)
            except codec.Garbled:
                refused += 1
        assert refused >= len(STRANGE) - 4, path


@pytest.mark.parametrize(
    "message",
    [
        m.Prepare(ID, ID, 1, "r", Ballot(MAX_ROUND + 1, ID)),
        m.Prepare(ID, ID, 1, "r", Ballot(2**64 - 1, ID)),
        m.Prepare(ID, ID, 1, "r", Ballot(-1, ID)),
        m.Prepare(ID, ID, 1, "r", Ballot(1, ID, 2)),
        m.Prepare(ID, ID, EPOCH + 1, "r", Ballot(1, ID)),
        m.Prepare(ID[:7], ID, 1, "r", Ballot(1, ID)),
        m.Prepare(b"", ID, 1, "r", Ballot(1, ID)),
        m.Accept(ID, ID, 1, "r", Ballot(1, ID), Tenure(MAX_TERM + 1, NODE, ID)),
        m.Accept(ID, ID, 1, "r", Ballot(1, ID), Tenure(1, "", ID)),
        m.Accept(ID, ID, 1, "r", Ballot(1, ID), Tenure(1, NODE + "n", ID)),
        m.Accept(ID, ID, 1, ROLE + "r", Ballot(1, ID), FILLED),
        m.Accept(ID, ID, 1, "é" * 65, Ballot(1, ID), FILLED),
        m.Prepare(ID, ID, True, "r", Ballot(1, ID)),
        m.Prepare(ID, ID, 1, "r", Ballot(True, ID)),
        m.Prepare(ID, ID, 1, "r", Ballot(1, ID, True)),
        m.Fetch(ID, DIGEST, True),
        m.Holding(ID, ID, ID, 1, DIGEST, 1),
        m.Offer(ID, DIGEST[:15], 0, 1, b"", False),
        m.Offer(ID, DIGEST, 0, 256, b"", False),
        m.Offer(ID, DIGEST, 0, 1, b"x" * (codec.PAGE_BYTES + 1), False),
    ],
)
def test_absurd_numbers_and_names_are_rejected_as_garbled(message: m.Message | m.Reply) -> None:
    assert only_garbled(codec.encode(message))


@pytest.mark.parametrize("kind", [0, 18, 32, 43, -1, 2**40, True, None, "1", [1], {}])
def test_an_unknown_kind_is_rejected_as_garbled(kind: object) -> None:
    assert only_garbled(packed(codec.VERSION, kind, ID, ID, 1, "r"))


@pytest.mark.parametrize("kind", ALL_KINDS)
def test_a_field_too_many_or_too_few_is_rejected_as_garbled(kind: type) -> None:
    fields = msgpack.unpackb(codec.encode(LARGEST[kind]))
    assert only_garbled(packed(*fields, None))
    assert only_garbled(packed(*fields[:-1]))


# Serial entries

ENTRIES = [bytes([at]) * SERIAL_ENTRY_BYTES for at in range(100)]


@given(some.messages, st.integers(0, 100), st.integers(0, codec.QUERY_BYTES))
def test_a_query_carries_as_many_serial_entries_as_fit_and_is_the_same_query(
    message: m.Message, count: int, most: int
) -> None:
    if isinstance(message, m.Announce):
        return
    data = codec.encode_with_serials(message, ENTRIES[:count], most)
    decoded, serial_entries = codec.decode_with_serials(data)
    assert decoded == message
    assert codec.decode_message(data) == message
    carried = [
        serial_entries[at : at + SERIAL_ENTRY_BYTES]
        for at in range(0, len(serial_entries), SERIAL_ENTRY_BYTES)
    ]
    assert len(set(carried)) == len(carried)
    assert set(carried) <= set(ENTRIES[:count])
    alone = len(codec.encode(message))
    assert len(data) <= max(most, alone)
    if len(carried) < count:
        assert len(data) + SERIAL_ENTRY_BYTES > most - 3, "there was room for one more"


def test_several_attempts_send_every_serial_entry() -> None:
    seen: set[bytes] = set()
    for attempt in range(256):
        query = m.Read(bytes([attempt]) * 8, ID, EPOCH, ROLE)
        _, serial_entries = codec.decode_with_serials(codec.encode_with_serials(query, ENTRIES))
        seen |= {
            serial_entries[at : at + SERIAL_ENTRY_BYTES]
            for at in range(0, len(serial_entries), SERIAL_ENTRY_BYTES)
        }
    assert seen == set(ENTRIES)


def test_the_no_check_entry_is_sent_in_every_attempt_however_many_voters_there_are() -> None:
    for attempt in range(256):
        query = m.Read(bytes([attempt]) * 8, ID, EPOCH, ROLE)
        assert (
            NO_CHECK in codec.decode_with_serials(codec.encode_with_serials(query, [NO_CHECK, *ENTRIES]))[1]
        )


@pytest.mark.parametrize(
    "serial_entries", [b"", b"x" * (SERIAL_ENTRY_BYTES + 1), "x" * SERIAL_ENTRY_BYTES, [], None, 16]
)
def test_invalid_serial_entries_are_rejected_as_garbled(serial_entries: object) -> None:
    query = m.Fetch(ID, DIGEST, 1)
    with pytest.raises(codec.Garbled):
        codec.decode_message(packed(codec.VERSION, 7, *query, serial_entries))


@pytest.mark.parametrize("kind", REPLY_KINDS)
def test_a_reply_has_no_serial_entries(kind: type) -> None:
    fields = msgpack.unpackb(codec.encode(LARGEST[kind]))
    with pytest.raises(codec.Garbled, match="fields"):
        codec.decode_reply(packed(*fields, b"x" * SERIAL_ENTRY_BYTES))
