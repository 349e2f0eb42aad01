"""What all decoders check alike: the end of the bytes, their length, texts and the version."""

import tracemalloc

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.core.wire.fields import array, each, pack
from tests.core.wire.samples import (
    DIGEST,
    ID,
    LARGEST,
    SAMPLES,
    decode,
    only_garbled,
    packed,
    voter_set,
    with_field,
)


@pytest.mark.parametrize("text", [b"\xff\xfe", b"\xed\xa0\x80", b"\xc0\x80", b"\xf5\x80\x80\x80"])
def test_a_text_that_is_not_utf8_is_rejected_as_garbled(text: bytes) -> None:
    whole = codec.encode(m.Read(ID, ID, 1, "r" * len(text)))
    assert whole.endswith(b"r" * len(text))
    assert only_garbled(whole[: -len(text)] + text)


def test_only_a_single_newline_may_follow_a_message() -> None:
    for whole in SAMPLES:
        assert decode(whole + b"\n") == decode(whole)
        for tail in (b"\n\n", b"\r\n", b" ", b"\0", b"\xc0", b"\n\0", whole):
            assert only_garbled(whole + tail)


def test_a_message_whose_last_byte_is_a_newline_is_read_with_and_without_another() -> None:
    """Serf adds a newline only if there is none, so the decoder must not remove one."""
    whole = codec.encode(m.Fetch(ID, DIGEST, 10))
    assert whole.endswith(b"\n")
    assert codec.decode_message(whole) == codec.decode_message(whole + b"\n") == m.Fetch(ID, DIGEST, 10)
    assert only_garbled(whole[:-1])


def test_a_future_version_is_reported_as_such() -> None:
    for fields in ((codec.VERSION + 1, 1, ID), (255, "anything"), (2**63, {"a": 1}, None)):
        for decoder in (codec.decode_message, codec.decode_reply):
            with pytest.raises(codec.FutureVersion, match=f"version {fields[0]}"):
                decoder(packed(*fields))
    with pytest.raises(codec.FutureVersion, match="voter list of version 2"):
        voter_list_codec.decode_record(packed(2, "of another shape"))


def test_a_message_of_the_previous_version_is_refused_by_its_version() -> None:
    with pytest.raises(
        codec.Garbled, match="a message of version 3; this program speaks version 4"
    ) as caught:
        codec.decode_message(packed(3, 1, ID, ID, 1, "r"))
    assert caught.type is codec.Garbled


@pytest.mark.parametrize("version", [0, -1, True, 1.0, "1", b"1", None, [1]])
def test_an_invalid_version_is_rejected_as_garbled(version: object) -> None:
    for whole in (*SAMPLES, voter_list_codec.encode_record(VoterList(ID, 1, (voter_set(3),)))):
        data = with_field(whole, (0,), version)
        for decoder in (codec.decode_message, codec.decode_reply, voter_list_codec.decode_record):
            with pytest.raises(codec.Garbled) as caught:
                decoder(data)
            assert caught.type is codec.Garbled


def test_a_message_with_a_non_minimal_header_is_rejected_as_garbled() -> None:
    """msgpack can write the same array in several ways, and polity uses the shortest."""
    data = codec.encode(LARGEST[m.BallotList])
    assert 0x90 <= data[0] <= 0x9F
    with pytest.raises(codec.Garbled):
        codec.decode_reply(b"\xdc\0" + bytes([data[0] & 0xF]) + data[1:], len(data) + 2)


def test_a_message_that_is_too_long_is_refused_before_it_is_decoded() -> None:
    with pytest.raises(codec.Garbled, match="too many"):
        codec.decode_message(b"\x90" * (2 * codec.RESPONSE_BYTES + 1))
    with pytest.raises(codec.Garbled, match="too many"):
        voter_list_codec.decode_record(b"\x90" * (codec.MAX_PAGES * codec.PAGE_BYTES + 1))


MOST = codec.MAX_PAGES * codec.PAGE_BYTES
BOMBS = {
    "array of 4 G items": b"\xdd\xff\xff\xff\xff",
    "map of 4 G items": b"\xdf\xff\xff\xff\xff",
    "text of 4 GB": b"\xdb\xff\xff\xff\xff",
    "bytes of 4 GB": b"\xc6\xff\xff\xff\xff",
    "extension of 4 GB": b"\xc9\xff\xff\xff\xff\x01",
    "arrays in arrays": b"\x91" * 1200,
    "maps in maps": b"\x81\x01" * 600,
    "arrays as keys of maps": b"\x81" * 600,
    "arrays that announce as much as fits, in one another": b"\xdc\x02\x00" * 400,
    "the same, as long as a record": b"\xdc\x02\x00" * (MOST // 3),
    "arrays that announce the length of a record": b"\xdd" + (MOST - 1).to_bytes(4, "big"),
    "the same, in one another": (b"\xdc" + (MOST // 2).to_bytes(2, "big")) * 1000,
    "a record nested as deep as it goes": b"\x91" * MOST,
    "a time of the wrong length": b"\xc7\x03\xff\x01\x02\x03",
}


@pytest.mark.parametrize("bomb", BOMBS.values(), ids=BOMBS.keys())
def test_an_array_that_announces_too_many_items_costs_no_memory(bomb: bytes) -> None:
    for data in (bomb, b"\x93\x01\x01" + bomb):
        tracemalloc.start()
        try:
            assert only_garbled(data[:MOST])
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert peak < 8_000_000


def test_equal_entries_of_lists_are_decoded_once_but_only_for_the_same_check() -> None:
    decoded: list[object] = []
    lenient = each(lambda value: decoded.append(value) or value)
    one, two = pack([1]), pack([2])
    assert lenient([one, one]) == ([1], [1])
    assert lenient([two, one]) == ([2], [1])
    assert decoded == [[1], [2]]
    with pytest.raises(codec.Garbled):
        each(lambda value: array(value, 2))([one])
