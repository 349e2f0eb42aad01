"""Recovery from a quorum of promises, for all votes that 3 to 7 voters can have cast."""

from collections import Counter
from collections.abc import Iterator
from itertools import combinations, combinations_with_replacement

import pytest

from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.recovery import recover
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterSet

B1, B2 = Ballot(1, b"p"), Ballot(2, b"p")
BASE = B1
T2 = Tenure(2, None, b"claim-r0")
CANDIDATES = [T2.filled_by(f"n{i}", f"claim-{i}".encode()) for i in range(3)]
A, B, C = CANDIDATES


def voter_set(n: int, share: float = 0.5) -> VoterSet:
    return VoterSet(tuple(Enrolled(b"voter%03d" % i, f"n{i}") for i in range(n)), QuorumPercentage(share, 1))


def votes(*tenures: Tenure | None) -> dict[bytes, Register]:
    """Promises of the first voters, in order: votes in the fast round after BASE, None for a mere base."""
    return {
        b"voter%03d" % i: Register(B2, BASE, T2) if tenure is None else Register(B2, BASE.fast, tenure)
        for i, tenure in enumerate(tenures)
    }


def test_a_vacancy_is_recovered_if_nothing_was_ever_accepted() -> None:
    assert recover({b"voter000": Register(B1), b"voter001": Register(B1)}, voter_set(3)) == VACANT


def test_the_highest_classic_ballot_counts_and_one_voter_is_enough() -> None:
    seen = votes(A, A, None)
    seen[b"voter002"] = Register(B2, Ballot(1, b"q"), Tenure(9, "n7", b"claim-7"))
    assert recover(seen, voter_set(5)) == Tenure(9, "n7", b"claim-7")


def test_votes_after_an_older_base_do_not_count() -> None:
    seen = votes(A, A)
    seen[b"voter002"] = Register(B2, Ballot(1, b"z"), T2)
    assert recover(seen, voter_set(3)) == T2


def test_the_vacancy_is_restored_from_votes_with_its_claim() -> None:
    assert recover(votes(A, B), voter_set(3)) == T2
    assert recover(votes(A, B, A, B), voter_set(5)) == T2


def test_a_tenure_is_recovered_if_missing_answers_could_complete_its_fast_quorum() -> None:
    assert recover(votes(A, A), voter_set(3)) == A
    assert recover(votes(A, A, B), voter_set(4)) == A
    assert recover(votes(A, A, A, B), voter_set(5)) == A
    assert recover(votes(A, A, A, A, B), voter_set(6)) == A


def test_two_seen_votes_and_two_unseen_voters_may_be_a_fast_quorum() -> None:
    assert voter_set(5).f == 4
    assert recover(votes(A, A, B), voter_set(5)) == A
    assert recover(votes(A, B, C), voter_set(5)) == T2
    assert recover(votes(A, A, B, B), voter_set(5)) == T2


def test_the_vacancy_is_recovered_if_all_voters_answered_and_no_tenure_has_enough_votes() -> None:
    assert recover(votes(A, A, B), voter_set(3)) == T2
    assert recover(votes(A, A, B, B), voter_set(4)) == T2


def test_the_tenure_with_most_votes_is_not_recovered_if_it_cannot_have_been_chosen() -> None:
    assert recover(votes(A, A, A, B, B, C, C), voter_set(7)) == T2
    assert recover(votes(A, A, B, C), voter_set(4)) == T2


def test_voters_that_only_accepted_the_base_have_not_voted() -> None:
    assert recover(votes(A, None), voter_set(3)) == T2
    assert recover(votes(A, A, A, None, None), voter_set(5)) == T2


def ways_to_vote(n: int) -> Iterator[tuple[Tenure | None, ...]]:
    return combinations_with_replacement([*CANDIDATES, None], n)


@pytest.mark.parametrize("share", [0.5, 0.7, 1])
@pytest.mark.parametrize("n", [3, 4, 5, 6, 7])
def test_every_quorum_recovers_the_chosen_tenure_and_no_impossible_one(n: int, share: float) -> None:
    voter_list = voter_set(n, share)
    q, f = voter_list.q, voter_list.f
    for way in ways_to_vote(n):
        ledgers = votes(*way)
        chosen = [t for t, count in Counter(t for t in way if t is not None).items() if count >= f]
        for size in range(q, n + 1):
            for seen in combinations(ledgers, size):
                current = recover({v: ledgers[v] for v in seen}, voter_list)
                shown = [ledgers[v].tenure for v in seen if ledgers[v].accepted == BASE.fast]
                assert current == T2 or shown.count(current) + n - size >= f
                assert not chosen or current == chosen[0]


@pytest.mark.parametrize("n", [3, 4, 5, 6, 7])
def test_votes_cast_after_the_promises_cannot_make_another_winner(n: int) -> None:
    """After a quorum has promised, only unseen voters can vote, and recovery counts them as votes."""
    voter_list = voter_set(n)
    for way in ways_to_vote(voter_list.q):
        current = recover(votes(*way), voter_list)
        for late in CANDIDATES:
            reached = way.count(late) + n - voter_list.q >= voter_list.f
            assert not reached or current == late


def test_a_fresh_role_recovers_the_first_vacancy() -> None:
    first = [VACANT.filled_by(f"n{i}", f"claim-{i}".encode()) for i in range(2)]
    seen = {b"voter%03d" % i: Register(B1, ZERO.fast, tenure) for i, tenure in enumerate(first)}
    assert recover(seen, voter_set(3)) == VACANT
