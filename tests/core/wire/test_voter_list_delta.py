"""Records encoded as deltas: they can be restored, fit into a message, and invalid ones are Garbled."""

from itertools import pairwise

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.quorum import SimpleMajority
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.core.wire.voter_list_delta import apply, delta_of
from tests.support import strategies as some

some_bytes = st.binary(max_size=300) | st.lists(st.sampled_from([b"abcdefgh", b"ijklmnop", b"x"])).map(
    b"".join
)


@given(some_bytes, some_bytes)
def test_a_delta_restores_any_data(base: bytes, data: bytes) -> None:
    assert apply(base, delta_of(base, data)) == data


@pytest.mark.slow
@given(some.records(), some.records())
def test_a_delta_restores_any_voter_list_from_any_other(base: VoterList, record: VoterList) -> None:
    old, new = voter_list_codec.encode_record(base), voter_list_codec.encode_record(record)
    made = voter_list_codec.delta(old, new)
    if made is not None:
        assert len(made) <= codec.PAGE_BYTES
        assert voter_list_codec.decode_record(apply(old, made)) == record


def voters(*numbers: int) -> VoterSet:
    """With the longest possible names."""
    ids = [number.to_bytes(8, "big") for number in numbers]
    return VoterSet(
        tuple(Enrolled(each, f"node-{each.hex()}".ljust(128, "x")) for each in ids), SimpleMajority
    )


@pytest.mark.parametrize(
    ("before", "after"),
    [(range(100), range(101)), (range(100), range(99)), (range(100), [*range(50), *range(51, 102)])],
    ids=["one more", "one less", "one replaced and one more"],
)
def test_a_change_of_a_hundred_voters_is_one_message_in_both_its_steps(
    before: list[int], after: list[int]
) -> None:
    old = VoterList(b"polity-1", 1, (voters(*before),))
    joint = old.joint_with(voters(*after))
    records = [voter_list_codec.encode_record(record) for record in (old, joint, joint.completed())]
    assert all(len(voter_list_codec.pages(record)) > 25 for record in records)
    for base, record in pairwise(records):
        made = voter_list_codec.delta(base, record)
        assert made is not None
        assert apply(base, made) == record


def test_there_is_no_delta_between_unrelated_voter_lists() -> None:
    old, new = (VoterList(b"polity-1", 1, (voters(*numbers),)) for numbers in (range(30), range(30, 60)))
    longer = voter_list_codec.encode_record(new).replace(b"x" * 40, b"y" * 40)
    assert voter_list_codec.delta(voter_list_codec.encode_record(old), longer) is None


BASE = b"0123456789"


@pytest.mark.parametrize(
    "pieces",
    [
        None,
        7,
        {"at": 1},
        ["text"],
        [[0, 11]],
        [[-1, 2]],
        [[10, 1]],
        [[0, 0]],
        [[0, -1]],
        [[0]],
        [[0, 1, 2]],
        [[True, b"x"]],
        [None],
    ],
)
def test_an_invalid_delta_is_rejected_as_garbled(pieces: object) -> None:
    with pytest.raises(codec.Garbled, match="delta"):
        apply(BASE, msgpack.packb(pieces))


@given(st.binary(max_size=codec.PAGE_BYTES))
def test_any_bytes_are_decoded_as_a_delta_or_rejected_as_garbled(data: bytes) -> None:
    try:
        made = apply(BASE, data)
    except codec.Garbled:
        return
    assert len(made) <= codec.MAX_PAGES * codec.PAGE_BYTES


def test_a_delta_with_a_result_that_is_too_long_is_rejected_as_garbled() -> None:
    base = b"x" * 70_000
    assert apply(base, msgpack.packb([[0, 70_000]])) == base
    with pytest.raises(codec.Garbled, match="too long"):
        apply(base, msgpack.packb([[0, 70_000]] * 2))
