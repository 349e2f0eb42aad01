"""The order of ballots."""

from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.ballot import MAX_JUMP, MAX_ROUND, ZERO, Ballot
from tests.support.strategies import builds

classic = builds(Ballot, st.integers(0, MAX_ROUND), st.binary(min_size=8, max_size=8))
ballots = classic | classic.map(lambda b: b.fast)


def test_ballots_are_ordered_by_round_then_proposer_then_kind() -> None:
    assert Ballot(1, b"z", 1) < Ballot(2, b"a")
    assert Ballot(1, b"a", 1) < Ballot(1, b"b", 0)
    assert Ballot(1, b"a", 0) < Ballot(1, b"a", 1)


@given(classic, ballots)
def test_no_ballot_lies_between_a_ballot_and_its_fast_ballot(b: Ballot, other: Ballot) -> None:
    assert b < b.fast
    assert not b < other < b.fast


@given(ballots)
def test_the_zero_ballot_is_the_lowest_ballot(b: Ballot) -> None:
    assert b >= ZERO


@given(classic)
def test_a_fast_ballot_keeps_the_round_and_proposer_of_its_classic_ballot(b: Ballot) -> None:
    assert not b.is_fast
    assert b.fast.is_fast
    assert b.fast[:2] == b[:2]
    assert b.fast.fast == b.fast


def test_a_ballot_has_a_short_string_form() -> None:
    assert str(ZERO) == "0"
    assert str(ZERO.fast) == "0/fast"
    assert str(Ballot(3, bytes.fromhex("a1b2c3d4e5f60718"))) == "3.a1b2c3"
    assert str(Ballot(3, bytes.fromhex("a1b2c3d4e5f60718")).fast) == "3.a1b2c3/fast"


def test_the_successor_of_the_highest_round_still_fits_a_signed_64_bit_number() -> None:
    assert MAX_ROUND + MAX_JUMP < 2**63
