"""Encoded voter records: each has one encoding and one digest, and is sent in pages."""

import random

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.wire import codec, voter_list_codec
from tests.core.wire.samples import (
    EPOCH,
    ID,
    SIMPLE,
    flip,
    packed,
    voter_set,
)
from tests.support import strategies as some


def named_in_full(size: int) -> VoterSet:
    """Voters whose nodes have names of 128 bytes."""
    return VoterSet(tuple(Enrolled(i.to_bytes(8, "big"), f"{i:0128d}") for i in range(size)), SIMPLE)


@given(some.records())
def test_a_voter_list_round_trips(record: VoterList) -> None:
    back = voter_list_codec.decode_record(voter_list_codec.encode_record(record))
    assert back == record
    assert all(
        type(voter_set) is VoterSet and type(voter_set.rule) is QuorumRule for voter_set in back.voter_sets
    )
    assert all(type(e) is Enrolled for e in back.voters)


@pytest.mark.slow
@given(some.records(), some.records())
def test_two_voter_lists_have_one_digest_only_if_they_are_equal(one: VoterList, two: VoterList) -> None:
    digests = [voter_list_codec.digest(voter_list_codec.encode_record(record)) for record in (one, two)]
    assert (digests[0] == digests[1]) == (one == two)
    assert {len(digest) for digest in digests} == {codec.DIGEST_BYTES}


@pytest.mark.parametrize(
    "record",
    [
        VoterList(ID, EPOCH - 1, (named_in_full(100),)),
        VoterList(ID, EPOCH, (named_in_full(100), named_in_full(100))),
        VoterList(
            ID,
            EPOCH,
            (named_in_full(voter_list_codec.MAX_VOTERS), named_in_full(voter_list_codec.MAX_VOTERS)),
        ),
    ],
    ids=["100 voters", "100 voters, joint", "255 voters, joint"],
)
def test_the_voter_list_of_many_voters_with_the_longest_names_travels_in_pages(record: VoterList) -> None:
    data = voter_list_codec.encode_record(record)
    pages = voter_list_codec.pages(data)
    assert 1 < len(pages) <= codec.MAX_PAGES
    carried = []
    for at, page in enumerate(pages):
        offer = m.Offer(ID, voter_list_codec.digest(data), at, len(pages), page, True)
        shown = m.Page(ID, ID, ID, EPOCH, voter_list_codec.digest(data), at, len(pages), page)
        assert codec.decode_message(codec.encode(offer)) == offer
        carried.append(codec.decode_reply(codec.encode(shown)))
    assert (
        voter_list_codec.decode_record(b"".join(page.data for page in carried if type(page) is m.Page))
        == record
    )


def test_a_small_voter_list_has_one_page_and_a_missing_voter_list_has_none() -> None:
    data = voter_list_codec.encode_record(VoterList(ID, 1, (voter_set(5),)))
    assert voter_list_codec.pages(data) == [data]
    assert voter_list_codec.pages(b"") == []


@pytest.mark.parametrize(
    ("record", "why"),
    [
        (VoterList(ID, 1, (voter_set(voter_list_codec.MAX_VOTERS + 1),)), "1 to 255 distinct voters"),
        (VoterList(ID, 1, (voter_set(0),)), "1 to 255 distinct voters"),
        (VoterList(ID, 1, (VoterSet(voter_set(3).voters[::-1], SIMPLE),)), "in sorted order"),
        (VoterList(ID, 1, (VoterSet(voter_set(3).voters + voter_set(3).voters, SIMPLE),)), "distinct"),
        (VoterList(ID, 1, (voter_set(5, rule=QuorumRule(300_000, 1)),)), "unsafe"),
        (VoterList(ID, 1, (voter_set(2),)), "votes, but there are only"),
        (VoterList(ID, 1, (voter_set(5, rule=QuorumRule(500_000, 300)),)), "0 to 255"),
        (VoterList(ID, 1, (voter_set(5, rule=QuorumRule(1_000_001, 3)),)), "0 to 1000000"),
        (VoterList(ID, 1, (voter_set(3, names=43),)), "1 to 128 bytes"),
        (VoterList(ID, 1, (VoterSet((Enrolled(ID, ""),), QuorumRule(500_000, 1)),)), "1 to 128 bytes"),
        (VoterList(ID, 0, (voter_set(3),)), "invalid version number"),
        (VoterList(ID, 2, (voter_set(3),)), "invalid version number"),
        (VoterList(ID, 3, (voter_set(3), voter_set(4))), "invalid version number"),
        (VoterList(ID, EPOCH + 1, (voter_set(3),)), "number"),
        (VoterList(b"", 1, (voter_set(3),)), "8 bytes"),
        (VoterList(ID, 1, ()), "array"),
        (VoterList(ID, 1, (voter_set(3), voter_set(3), voter_set(3))), "array"),
    ],
)
def test_an_invalid_voter_list_is_neither_encoded_nor_decoded(record: VoterList, why: str) -> None:
    voter_sets = [
        [[[e.voter, e.node] for e in voter_set.voters], voter_set.rule.millionths, voter_set.rule.min_votes]
        for voter_set in record.voter_sets
    ]
    with pytest.raises(codec.Garbled, match=why):
        voter_list_codec.decode_record(
            packed(voter_list_codec.RECORD_VERSION, record.polity, record.epoch, voter_sets)
        )
    with pytest.raises(codec.Garbled, match=why):
        voter_list_codec.encode_record(record)


def test_a_voter_list_has_one_encoding_only() -> None:
    """With a second encoding, one record would have two digests."""
    record = VoterList(ID, 1, (voter_set(3),))
    data = voter_list_codec.encode_record(record)
    longer = data[:1] + b"\xcc\x01" + data[2:]  # the version as an uint8 instead of a fixint
    assert msgpack.unpackb(longer) == msgpack.unpackb(data)
    for other in (longer, data + b"\n"):
        with pytest.raises(codec.Garbled, match="canonical encoding"):
            voter_list_codec.decode_record(other)


@given(some.records(), st.randoms(use_true_random=False))
def test_a_mutated_voter_list_is_garbled_or_another_valid_voter_list(
    record: VoterList, rng: random.Random
) -> None:
    data = flip(voter_list_codec.encode_record(record), rng)
    try:
        other = voter_list_codec.decode_record(data)
    except codec.Garbled:
        return
    assert voter_list_codec.encode_record(other) == data
