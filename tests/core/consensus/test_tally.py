"""Conclusions from sets of answers."""

from itertools import product

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import tally
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register, State
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet, first_record

POLITY = b"a polity"
B1, B2, B3, B4 = (Ballot(number, b"p") for number in range(1, 5))
T1 = VACANT.filled_by("n0", b"claim-e0")
T1_OF_N1 = VACANT.filled_by("n1", b"claim-e1")
T2 = T1.emptied(b"claim-r0")
FRESH = Register()
VOTED = Register(B1, ZERO.fast, T1)


def voters(*numbers: int) -> tuple[Enrolled, ...]:
    return tuple(Enrolled(b"voter%03d" % i, f"n{i}") for i in numbers)


def voter_list(n: int, share: float = 0.5) -> VoterList:
    return first_record(POLITY, voters(*range(n)), QuorumPercentage(share, 1))


def joint(old: int, new: int) -> VoterList:
    rule = QuorumPercentage(0.5, 1)
    return VoterList(POLITY, 2, (VoterSet(voters(*range(old)), rule), VoterSet(voters(*range(new)), rule)))


def state(voter: int, register: Register) -> State:
    return State(b"attempt1", b"voter%03d" % voter, POLITY, 1, *register)


def states(*registers: Register | None) -> dict[bytes, State]:
    """The answers of voters 0, 1, ...; None for one that is silent."""
    return {b"voter%03d" % i: state(i, r) for i, r in enumerate(registers) if r is not None}


def ids(*numbers: int) -> frozenset[bytes]:
    return frozenset(b"voter%03d" % i for i in numbers)


# newer


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (FRESH, Register(B1)),
        (Register(B1), Register(B1, ZERO.fast, T1)),
        (Register(B1, B1, T1), Register(B1, B1, T1, B1, T1)),
        (Register(B1, B1, T1), Register(B2, B1, T1)),
    ],
)
def test_the_state_with_higher_ballots_is_newer(old: Register, new: Register) -> None:
    assert tally.newer(state(0, old), state(0, new)) == state(0, new)
    assert tally.newer(state(0, new), state(0, old)) == state(0, new)


# settled


def test_a_quorum_at_one_classic_ballot_settles_a_role() -> None:
    same = Register(B1, B1, T1)
    assert tally.settled(states(same, same), voter_list(3)) == Chosen(B1, T1)
    assert tally.settled(states(same, same, FRESH), voter_list(3)) == Chosen(B1, T1)
    assert tally.settled(states(same, FRESH), voter_list(3)) is None


@pytest.mark.parametrize("accepted", [(ZERO, VACANT), (ZERO.fast, T1), (B1, T1), (B2, T2)])
@pytest.mark.parametrize("confirmed", [(ZERO, VACANT), (ZERO.fast, T1), (B1, T1), (B2, T2)])
def test_the_shortcut_for_unanimous_answers_agrees_with_the_general_rule(accepted, confirmed) -> None:
    same = Register(max(accepted[0], B1), *accepted, *confirmed)
    tenure = tally.unanimous([same] * 2)
    settled = tally.settled(states(same, same), voter_list(3))
    assert tenure is None or (settled is not None and tenure == settled.tenure)
    assert (tenure is None) == (confirmed[0] > accepted[0] or (accepted[0].is_fast and confirmed != accepted))
    assert tally.unanimous([same, same._replace(promised=B4, accepted=B4)]) is None


def test_a_voter_that_voted_for_a_loser_lists_the_winner():
    loser = Register(B1, ZERO.fast, T1._replace(holder="loser"), ZERO.fast, T1)
    assert tally.unanimous([loser, VOTED]) == T1


def test_a_role_without_any_operation_is_settled_as_vacant() -> None:
    assert tally.settled(states(FRESH, FRESH), voter_list(3)) == Chosen(ZERO, VACANT)


def test_promises_do_not_affect_a_settled_role() -> None:
    assert tally.settled(states(Register(B3), Register(B4)), voter_list(3)) == Chosen(ZERO, VACANT)


def test_votes_settle_a_role_only_with_a_fast_quorum() -> None:
    assert tally.settled(states(VOTED, VOTED), voter_list(3)) is None
    assert tally.settled(states(VOTED, VOTED, VOTED), voter_list(3)) == Chosen(ZERO.fast, T1)
    assert tally.settled(states(VOTED, VOTED, VOTED), voter_list(5)) is None
    assert tally.settled(states(VOTED, VOTED, VOTED, VOTED), voter_list(5)) == Chosen(ZERO.fast, T1)


def test_one_tenure_at_different_ballots_is_not_a_quorum() -> None:
    mixed = states(VOTED, Register(B1, B1, T1), Register(B2, B2, T1))
    assert tally.settled(mixed, voter_list(5)) is None


def test_one_ballot_with_different_votes_is_not_a_quorum() -> None:
    split = states(VOTED, VOTED, VOTED, VOTED._replace(tenure=T1_OF_N1))
    assert tally.settled(split, voter_list(5)) is None


def test_a_confirmed_tenure_settles_a_role_if_a_quorum_accepted_nothing_newer() -> None:
    knows = Register(B1, B1, T1, B1, T1)
    assert tally.settled(states(knows, FRESH), voter_list(3)) == Chosen(B1, T1)
    assert tally.settled(states(knows, Register(B2, B2, T2)), voter_list(3)) is None
    assert tally.settled(states(knows, FRESH, Register(B2, B2, T2)), voter_list(3)) == Chosen(B1, T1)


def test_a_tenure_confirmed_at_a_fast_ballot_settles_a_role() -> None:
    knows = Register(B1, ZERO.fast, T1, ZERO.fast, T1)
    assert tally.settled(states(knows, VOTED), voter_list(3)) == Chosen(ZERO.fast, T1)


def test_a_confirmed_tenure_does_not_settle_a_role_if_newer_ones_were_accepted() -> None:
    past = Register(B2, B2, T2, B1, T1)
    assert tally.settled(states(past, past), voter_list(3)) == Chosen(B2, T2)
    other = Register(B3, B3, T2, B1, T1)
    assert tally.settled(states(past, other), voter_list(3)) is None


def test_the_newest_of_several_settlements_counts() -> None:
    old = Register(B1, B1, T1)
    knows = Register(B2, B2, T2, B2, T2)
    assert tally.settled(states(old, old, knows), voter_list(3)) == Chosen(B2, T2)


def test_a_joint_configuration_settles_by_both_voter_sets_and_never_by_fast_votes() -> None:
    same = Register(B1, B1, T1)
    both = joint(1, 3)
    assert tally.settled(states(None, same, same), both) is None
    assert tally.settled(states(same), both) is None
    assert tally.settled(states(same, same), both) == Chosen(B1, T1)
    assert tally.settled(states(VOTED, VOTED, VOTED), both) is None


# votes, noes, promises, acceptances


@pytest.mark.parametrize("size", [1, 2, 3, 5])
def test_registers_from_a_list_settle_a_role_as_states_do(size: int) -> None:
    """Equal registers take a shorter way, which states never do, as each names its voter."""
    tenures = {ZERO: VACANT, ZERO.fast: T1, B1: T1, B3: T2}
    kinds = [Register(B4, a, tenures[a], c, tenures[c]) for a, c in product(tenures, tenures)]
    for first, other in product(kinds, kinds):
        registers = (*[first] * (size - 1), other)
        listed = {b"voter%03d" % i: register for i, register in enumerate(registers)}
        assert tally.settled(listed, voter_list(size)) == tally.settled(states(*registers), voter_list(size))


def test_a_yes_vote_requires_the_exact_tenure_at_the_fast_ballot() -> None:
    heard = states(
        VOTED,
        VOTED._replace(tenure=T1_OF_N1),
        Register(B2, B2, T1),
        VOTED._replace(tenure=T1._replace(after=b"claim-r9")),
        FRESH,
    )
    assert tally.votes(heard, ZERO, T1) == ids(0)


def test_a_no_vote_requires_a_holder_between_base_and_ballot_and_nothing_newer_accepted() -> None:
    heard = states(
        Register(B2, B2, T1, B2, T1),
        Register(B1, B1, T1, B1, T1),
        Register(B3, B3, T1, B3, T1),
        Register(B2, B2, T2, B2, T2),
        Register(B2.fast, B2.fast, T1, B2, T1),
    )
    assert tally.noes(heard, B1, B3) == ids(0)


def test_promises_and_acceptances_must_match_the_ballot_exactly() -> None:
    heard = states(Register(B2, B1, T1), Register(B3, B2, T1), Register(B2, B2, T1), Register(B1))
    assert tally.promises(heard, B2) == ids(0, 2)
    assert tally.acceptances(heard, B2) == ids(1, 2)


# is_void

PROMISED_ONLY = Register(B1)


@pytest.mark.parametrize(
    ("n", "share", "lost", "void"),
    [
        (3, 1, 0, False),
        (3, 1, 1, True),
        (3, 0.5, 1, False),
        (3, 0.5, 2, True),
        (4, 0.5, 2, False),
        (4, 0.5, 3, True),
        (5, 0.5, 3, False),
        (5, 0.5, 4, True),
        (5, 0.7, 2, False),
        (5, 0.7, 3, True),
    ],
)
def test_a_candidacy_is_void_once_too_few_voters_can_still_vote_for_it(
    n: int, share: float, lost: int, void: bool
) -> None:
    heard = states(*[PROMISED_ONLY] * lost)
    assert tally.is_void(heard, voter_list(n, share), B1, T1) is void


def test_votes_higher_promises_and_missing_answers_do_not_void_a_candidacy() -> None:
    five = voter_list(5)
    assert not tally.is_void(states(*[VOTED] * 5), five, B1, T1)
    assert not tally.is_void(states(*[Register(B2)] * 5), five, B1, T1)
    assert not tally.is_void({}, five, B1, T1)
    assert tally.is_void(states(*[VOTED._replace(tenure=T1_OF_N1)] * 4), five, B1, T1)


def test_no_candidacy_is_void_in_a_joint_configuration() -> None:
    assert not tally.is_void(states(*[PROMISED_ONLY] * 3), joint(3, 3), B1, T1)


@pytest.mark.parametrize("share", [0.5, 0.6, 0.7, 0.8, 1])
@pytest.mark.parametrize("n", [3, 4, 5, 6, 7])
def test_a_void_candidacy_is_neither_chosen_nor_recovered_by_any_quorum(n: int, share: float) -> None:
    """All other voters vote for the stand. Then recovery is tried with every quorum."""
    many = voter_list(n, share)
    q, f = many.current.q, many.current.f
    for lost in range(n + 1):
        left = n - lost
        if tally.is_void(states(*[PROMISED_ONLY] * lost), many, B1, T1):
            assert left < f
            assert all(min(left, seen) + n - seen < f for seen in range(q, n + 1))
        elif lost < n:
            assert left >= f or min(left, q) + n - q >= f


# current_of


def test_the_current_tenure_is_recovered_from_those_that_promised() -> None:
    heard = states(Register(B2, ZERO.fast, T1), Register(B2, ZERO.fast, T1), Register(B3, B3, T2))
    assert tally.current_of(heard, voter_list(3), B2) == T1


def test_fast_votes_in_a_joint_configuration_are_counted_against_the_old_voter_set() -> None:
    vote = Register(B2, ZERO.fast, T1)
    assert tally.current_of(states(vote, Register(B2), Register(B2)), joint(1, 3), B2) == T1
    assert tally.current_of(states(vote, vote, Register(B2)), joint(3, 5), B2) == VACANT


# vote_of


@pytest.mark.parametrize(
    ("register", "word"),
    [
        (Register(B1, ZERO.fast, T1), "YES"),
        (Register(B2, B2, T1, B1.fast, T1), "has promised more"),
        (Register(B1, B1, T1_OF_N1, B1, T1_OF_N1), "NO"),
        (Register(B3), "promises"),
        (Register(B4), "has promised more"),
    ],
)
def test_the_answer_to_a_stand_message_is_summarized_in_one_word(register: Register, word: str) -> None:
    message = m.Stand(b"attempt1", POLITY, 1, "leader", ZERO, VACANT, T1, B3)
    assert tally.vote_of(message, state(0, register)) == word


def test_answers_to_other_messages_are_summarized_in_one_word() -> None:
    head = (b"attempt1", POLITY, 1, "leader")
    assert tally.vote_of(m.Prepare(*head, B1), state(0, Register(B1))) == "promises"
    assert tally.vote_of(m.Prepare(*head, B1), state(0, Register(B2))) == "has promised more"
    assert tally.vote_of(m.Accept(*head, B1, T1), state(0, Register(B1, B1, T1))) == "accepts"
    assert tally.vote_of(m.Accept(*head, B1, T1), state(0, Register(B2))) == "has promised more"
    assert tally.vote_of(m.Accept(*head, B1, T1), state(0, Register(B1))) == "promises"
    assert tally.vote_of(m.Read(*head), state(0, FRESH)) == ""
