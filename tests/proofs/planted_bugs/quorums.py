"""Bugs in what a set of answers means: who counts, how many are enough, what may have been chosen."""

from collections import Counter
from collections.abc import Callable

import pytest

from polity_cli.core.consensus import listing, proposer, tally, voter_list
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.machine import Randomness, Step
from polity_cli.core.consensus.messages import State
from polity_cli.core.consensus.operation import Proposer
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import Tenure
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from tests.proofs.model.operations.small_cases import (
    COMPLETED_BY_RIVAL,
    ELECTION_AND_RECALL,
    QUERY_AFTER_MISSED_RECALL,
    SECOND_AT_ONE_VOTER,
    SPLIT_VOTE,
    TWO_ELECTIONS,
    TWO_ELECTIONS_OF_FOUR,
)
from tests.proofs.model.operations.transitions import NOT_ANSWERS, NOT_READS
from tests.proofs.model.reconfiguration.cases import ANNOUNCED
from tests.proofs.planted_bugs.checks import Directed, ModelCheck, RandomSchedules
from tests.proofs.planted_bugs.registry import bug, harmless
from tests.proofs.simulation import scenarios

Patch = pytest.MonkeyPatch


@bug(ModelCheck(TWO_ELECTIONS, "S3"), RandomSchedules("3"))
def fast_quorum_is_the_classic_one(patch: Patch) -> None:
    patch.setattr(voter_list, "fast_quorum", lambda n, q: q)


@bug(ModelCheck(TWO_ELECTIONS, "S3", assume=NOT_ANSWERS), RandomSchedules("3"))
def a_voter_counts_twice(patch: Patch) -> None:
    shipped = proposer.on_state

    def on_reply(c: Proposer, state: State, now_s: float, rng: Randomness) -> Step[Proposer]:
        heard = dict(c.states)
        silent = [e.voter for e in c.voter_list.voters if e.voter not in heard]
        if state.voter in heard and silent:
            state = state._replace(voter=silent[0])
        return shipped(c, state, now_s, rng)

    patch.setattr(proposer, "on_state", on_reply)


@bug(Directed(scenarios.replies_to_others_do_not_count))
def replies_of_other_attempts_count(patch: Patch) -> None:
    shipped = proposer.on_state

    def on_reply(c: Proposer, state: State, now_s: float, rng: Randomness) -> Step[Proposer]:
        return shipped(c, state._replace(attempt=c.attempt), now_s, rng)

    patch.setattr(proposer, "on_state", on_reply)


@bug(
    ModelCheck(COMPLETED_BY_RIVAL, "S3", assume=NOT_ANSWERS),
    Directed(scenarios.a_classic_acceptance_is_no_vote),
)
def votes_at_a_classic_ballot_count_as_yes(patch: Patch) -> None:
    def votes(states: tally.States, base: Ballot, tenure: Tenure) -> frozenset[bytes]:
        return tally.select(states, lambda s: s.tenure.claim == tenure.claim)

    patch.setattr(tally, "votes", votes)


@bug(ModelCheck(ELECTION_AND_RECALL, "S3", assume=NOT_ANSWERS), RandomSchedules("5"))
def a_promise_counts_as_acceptance(patch: Patch) -> None:
    patch.setattr(tally, "acceptances", tally.promises)


def _votes_at_the_highest(promises: dict[bytes, State]) -> tuple[Ballot, Counter[Tenure]]:
    highest = max(state.accepted for state in promises.values())
    return highest, Counter(s.tenure for s in promises.values() if s.accepted == highest)


def _recover_with(patch: Patch, pick: Callable[[Counter[Tenure], int, VoterSet], Tenure]) -> None:
    """Have recovery `pick` among the votes of a fast ballot; it gets the number of unseen voters."""

    def recover(promises: dict[bytes, State], voter_set: VoterSet) -> Tenure:
        highest, votes = _votes_at_the_highest(promises)
        return pick(votes, voter_set.n - len(promises), voter_set) if highest.is_fast else min(votes)

    patch.setattr(tally, "recover", recover)


@bug(ModelCheck(ELECTION_AND_RECALL, "S2"), RandomSchedules("5"))
def recovery_ignores_unseen_votes(patch: Patch) -> None:
    def pick(votes: Counter[Tenure], unseen: int, voter_set: VoterSet) -> Tenure:
        tenure, count = votes.most_common(1)[0]
        return tenure if count >= voter_set.f else tenure.vacancy_before()

    _recover_with(patch, pick)


@bug(ModelCheck(SPLIT_VOTE, "S1"), RandomSchedules("4"))
def recovery_takes_any_vote(patch: Patch) -> None:
    """This is safe with three voters: see `recovery_takes_any_vote_of_three`."""
    _recover_with(patch, lambda votes, unseen, voter_set: min(votes, key=lambda t: t.claim))


@bug(ModelCheck(ELECTION_AND_RECALL, "S2"), RandomSchedules("5"))
def recovery_takes_no_vote(patch: Patch) -> None:
    _recover_with(patch, lambda votes, unseen, voter_set: next(iter(votes)).vacancy_before())


@harmless(ModelCheck(TWO_ELECTIONS_OF_FOUR, ""), RandomSchedules("4", 150), RandomSchedules("5", 150))
def recovery_takes_the_most_voted(patch: Patch) -> None:
    """A tenure that may be chosen has more than half of the votes seen; without one, any will do."""
    _recover_with(patch, lambda votes, unseen, voter_set: votes.most_common(1)[0][0])


@harmless(ModelCheck(TWO_ELECTIONS, ""), RandomSchedules("3", 150))
def recovery_takes_any_vote_of_three(patch: Patch) -> None:
    """The fast quorum of three voters is all of them, so if two tenures have votes, neither is chosen."""
    recovery_takes_any_vote(patch)


def _settled_with(
    patch: Patch,
    *,
    fast_is_classic: bool = False,
    any_confirmed: bool = False,
    same_tenure: bool = False,
    highest: bool = False,
) -> None:
    """Replace `settled` by one without some of its conditions."""

    def settled(states: tally.States, voter_list: VoterList) -> Chosen | None:
        chosen = []
        newest = max(states.values(), key=lambda s: s.confirmed_ballot)
        behind = tally.select(states, lambda s: s.accepted <= newest.confirmed_ballot)
        if voter_list.is_quorum(behind) or (any_confirmed and not newest.confirmed.is_vacant):
            chosen.append(Chosen(newest.confirmed_ballot, newest.confirmed))
        for found in {Chosen(s.accepted, s.tenure) for s in states.values()}:
            same = tally.select(states, lambda s, found=found: (s.accepted, s.tenure) == found)
            if same_tenure:
                same = tally.select(states, lambda s, found=found: s.tenure == found.tenure)
            fast = found.ballot.is_fast and not fast_is_classic
            is_enough = voter_list.is_fast_quorum if fast else voter_list.is_quorum
            if highest or is_enough(same):
                chosen.append(found)
        return max(chosen, key=lambda c: c.ballot, default=None)

    patch.setattr(tally, "settled", settled)


@bug(ModelCheck(TWO_ELECTIONS, "S3", assume=NOT_READS), RandomSchedules("5"))
def settled_by_a_classic_quorum_of_fast_votes(patch: Patch) -> None:
    _settled_with(patch, fast_is_classic=True)


@bug(ModelCheck(TWO_ELECTIONS, "S3", assume=NOT_READS), RandomSchedules("5"))
def settled_by_the_highest_accepted(patch: Patch) -> None:
    _settled_with(patch, highest=True)


@bug(ModelCheck(QUERY_AFTER_MISSED_RECALL, "S3", assume=NOT_READS), RandomSchedules("3"))
def settled_by_any_confirmation(patch: Patch) -> None:
    _settled_with(patch, any_confirmed=True)


@bug(ModelCheck(ANNOUNCED, "S3"), RandomSchedules("3-4", 600))
def listed_by_any_confirmation(patch: Patch) -> None:
    def confirmed(registers, _):
        tenure = max(registers.values(), key=lambda it: it.confirmed_ballot).confirmed
        return None if tenure.is_vacant else tenure

    patch.setattr(listing, "_still_confirmed", confirmed)


@bug(ModelCheck(TWO_ELECTIONS, "S3", assume=NOT_READS), RandomSchedules("5"))
def settled_by_one_tenure_at_several_ballots(patch: Patch) -> None:
    _settled_with(patch, same_tenure=True)


@bug(ModelCheck(SECOND_AT_ONE_VOTER, "S3"), RandomSchedules("3all"))
def a_stand_is_void_one_voter_early(patch: Patch) -> None:
    def is_void(states: tally.States, voter_list: VoterList, ballot: Ballot, tenure: Tenure) -> bool:
        voter_set = voter_list.current
        lost = tally.select(states, lambda s: s.promised == ballot and s.tenure != tenure)
        return voter_set.count(lost) >= 2 * voter_set.n - voter_set.q - voter_set.f

    patch.setattr(tally, "is_void", is_void)


@bug(ModelCheck(TWO_ELECTIONS, "S3"), RandomSchedules("5"))
def a_stand_is_always_void(patch: Patch) -> None:
    patch.setattr(tally, "is_void", lambda *_: True)


@bug(ModelCheck(TWO_ELECTIONS, "S3"))
def two_answers_of_a_voter_count_as_two_voters(patch: Patch) -> None:
    """A voter answers twice if both ways reach it, or a copy does; in between it may have promised more."""
    shipped = proposer.on_state

    def on_state(c: Proposer, state: State, now_s: float, rng: Randomness) -> Step[Proposer]:
        heard = dict(c.states)
        silent = [e.voter for e in c.voters if e.voter not in heard]
        if silent and heard.get(state.voter, state) != state:
            state = state._replace(voter=silent[0])
        return shipped(c, state, now_s, rng)

    patch.setattr(proposer, "on_state", on_state)
