"""Which roles the lists of a quorum settle."""

from polity_cli.core.consensus import listing
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.tenure import VACANT
from tests.proofs.simulator.voter_lists import POLITY, THREE, first_voter_list, voter_id

FIRST = first_voter_list(THREE)
B1, B2 = Ballot(1, b"attempt1"), Ballot(2, b"attempt2")
HELD = VACANT.filled_by("n1", b"claim--1")
KNOWN = m.Register(B1, B1, HELD, B1, HELD)
RECALLING = KNOWN._replace(promised=B2, accepted=B2, tenure=HELD.emptied(b"claim--2"))


def answer(number, *, more=False, **registers):
    return m.RegisterList(b"attempt!", voter_id(number), POLITY, 1, tuple(registers.items()), more)


def test_a_listing_ends_with_the_shortest_incomplete_answer():
    answers = [
        answer(0, a=KNOWN, b=KNOWN, c=KNOWN, more=True),
        answer(1, a=KNOWN, b=KNOWN, more=True),
        answer(2, a=KNOWN),
    ]
    assert listing.read(answers, FIRST) == ({"a": HELD, "b": HELD}, [], "b")


def test_there_is_no_listing_if_a_register_fits_into_no_answer():
    assert listing.read([answer(0, a=KNOWN), answer(1, more=True)], FIRST) is None


def test_after_a_change_only_a_voter_without_a_horizon_counts_for_a_role_that_it_does_not_list():
    answers, later = [answer(0, a=KNOWN), answer(1)], FIRST._replace(epoch=3)
    assert listing.read(answers, FIRST).tenures == {"a": HELD}
    assert listing.read(answers, later).unsettled == ["a"]
    assert listing.read(answers, later, [voter_id(1)]).tenures == {"a": HELD}


def test_there_is_no_listing_with_more_unsettled_roles_than_the_caller_will_ask_for():
    answers = [answer(0, a=KNOWN, b=KNOWN), answer(1, a=RECALLING, b=RECALLING)]
    assert listing.read(answers, FIRST, most_unsettled=2).unsettled == ["a", "b"]
    assert listing.read(answers, FIRST, most_unsettled=1) is None
