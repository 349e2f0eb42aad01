"""A proposer reports success only for its own tenure, and only with the votes that it was asked to get."""

import pytest

from polity_cli.core.consensus import epochs, proposer, verdicts
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import OperationPhase, Order, Purpose, Verdict
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.wire import voter_list_codec
from tests.core.consensus.candidates import (
    B1,
    B2,
    FRESH,
    MINE,
    OTHERS,
    POLITY,
    THIRD,
    Candidate,
    accepted,
    ids,
    known,
    recall_again,
    standing,
    yielded_after_a_stand,
)

WON = VACANT.filled_by("n0", MINE)


def test_a_competitor_that_drew_the_same_claim_is_not_taken_for_this_candidate():
    candidate = Candidate()
    candidate.settle(B1, VACANT.filled_by("n1", MINE))
    outcome = candidate.outcome
    assert (outcome.verdict, outcome.yes, outcome.no) == (Verdict.LOST, ids(), ids(0, 1))


def test_a_read_confirms_a_win_that_has_exactly_the_demanded_votes():
    candidate = Candidate(n=5, at_least=4)
    candidate.hear_all(*[accepted(B1, WON)] * 4)
    outcome = candidate.outcome
    assert (outcome.verdict, outcome.yes, outcome.no) == (Verdict.WON, ids(0, 1, 2, 3), ids())
    assert not outcome.silent


def test_a_vacancy_in_the_term_of_an_abandoned_attempt_leaves_the_outcome_unknown():
    candidate = yielded_after_a_stand()
    candidate.wake()
    candidate.settle(B2, VACANT._replace(term=1, claim=b"claim-r1"))
    assert candidate.verdict is Verdict.UNKNOWN


@pytest.mark.parametrize("verdict", [Verdict.WON, Verdict.LOST])
def test_a_stand_that_cannot_get_its_promises_still_waits_for_the_deciding_reply(verdict):
    candidate = standing(floor=2)
    higher = candidate.ballot._replace(round=9)
    if verdict is Verdict.WON:
        replies = [candidate.voted(promised=higher)] * 3
    else:
        replies = [m.Register(higher), known(B1, OTHERS), known(B1, OTHERS)]
    candidate.hear_all(*replies[:2])
    assert candidate.is_in(OperationPhase.STAND)
    candidate.on_reply(2, replies[2])
    assert candidate.verdict is verdict


def is_offered_the_record(candidate):
    refusal = m.Refusal(candidate.c.attempt, b"voter001", POLITY, 0, b"", m.BEHIND)
    candidate.c, sent, _ = proposer.on_reply(
        candidate.c, "n1", refusal, candidate.now_s, candidate.rng, voter_list_codec
    )
    return any(isinstance(message, m.Offer) and message.chosen for message in sent)


def test_a_voter_that_is_behind_gets_the_record_again_if_the_first_offer_was_lost():
    candidate = standing()
    assert is_offered_the_record(candidate)
    candidate.wake()
    assert is_offered_the_record(candidate)
    assert not is_offered_the_record(yielded_after_a_stand())


def test_a_proposal_of_an_earlier_epoch_may_still_take_effect():
    candidate = standing()
    newer = candidate.voter_list._replace(epoch=3)
    moved = proposer.enter_epoch(candidate.c, newer, candidate.now_s, candidate.rng).state
    assert proposer.give_up(moved).state.outcome.verdict is Verdict.UNKNOWN


def test_an_operation_continues_with_new_voters_although_the_old_ones_were_dead():
    candidate = Candidate(alive=[])
    newer = candidate.voter_list._replace(epoch=3)
    candidate.c = proposer.enter_epoch(candidate.c, newer, candidate.now_s, candidate.rng).state
    candidate.wake()
    candidate.wake()
    assert candidate.is_in(OperationPhase.READ)
    candidate.wake(alive=[0])
    assert candidate.verdict is Verdict.NO_QUORUM


def back_off(candidate):
    while not candidate.is_in(OperationPhase.YIELD):
        candidate.wake()


def test_a_new_attempt_outbids_an_earlier_one_that_no_voter_has_answered():
    candidate = standing()
    first = candidate.ballot
    back_off(candidate)
    candidate.wake()
    candidate.hear_all(FRESH, FRESH)
    assert candidate.ballot.round > first.round


def test_a_late_promise_does_not_decide_the_proposal_of_an_earlier_ballot():
    candidate = recall_again()
    candidate.settle(B1, OTHERS)
    back_off(candidate)
    candidate.hear_all(*[accepted(B1, OTHERS, candidate.ballot)] * 3)
    assert candidate.c.outcome is None


@pytest.mark.parametrize("released", [False, True])
def test_a_vacancy_shows_whether_the_holder_had_stopped_even_after_the_role_is_forgotten(released):
    vacancy = verdicts.applied(Order(Purpose.RECALL, "job", "n1", MINE, released=released), OTHERS)
    assert vacancy.released is vacancy.forgotten(b"claim-f1").released is released


def test_a_fetch_that_stays_unanswered_is_abandoned_and_can_start_again():
    candidate = Candidate()
    refusal = m.Refusal(candidate.c.attempt, b"voter001", POLITY, 3, b"d" * 16, m.OLD_EPOCH)
    for _ in range(2):
        candidate.c, (fetch,), _ = proposer.on_reply(
            candidate.c, "n1", refusal, candidate.now_s, candidate.rng, voter_list_codec
        )
        for _ in range(epochs.MAX_FETCH_ATTEMPTS):
            candidate.wake()
            assert (candidate.last, candidate.c.wake_at_s > candidate.now_s) == (fetch, True)
        candidate.wake()
        assert isinstance(candidate.last, m.Read)


def test_late_promises_do_not_change_the_tenure_that_a_ballot_has_proposed():
    candidate = Candidate(Purpose.RECALL, n=5, floor=10)
    candidate.hear_all(*[accepted(B1, OTHERS, candidate.ballot)] * 3)
    proposal = candidate.last
    candidate.on_reply(2, accepted(B1, OTHERS, candidate.ballot))
    for voter in (3, 4):
        candidate.on_reply(voter, accepted(B2, THIRD, candidate.ballot))
    candidate.wake()
    assert isinstance(proposal, m.Accept)
    assert candidate.last == proposal


def test_a_quorum_that_has_answered_counts_although_serf_shows_it_failed():
    candidate = Candidate(alive=[0])
    candidate.wake()
    candidate.hear_all(accepted(B1, OTHERS))
    candidate.wake(alive=[0, 1, 2])
    candidate.on_reply(1, FRESH)
    assert candidate.is_in(OperationPhase.READ)
    candidate.wake(alive=[0])
    assert candidate.c.outcome is None


@pytest.mark.parametrize(("if_slot", "verdict"), [("6", Verdict.GUARD), ("7", None), (None, None)])
def test_a_recall_is_refused_if_the_holder_has_used_another_slot_meanwhile(if_slot, verdict):
    op = Candidate(Purpose.RECALL).c
    op = op._replace(order=op.order._replace(if_slot=if_slot))
    assert verdicts.verdict(op, VACANT.filled_by("n1", b"claim-e1", "7")) is verdict


def test_an_election_that_may_not_fill_a_vacancy_does_not_stand_on_its_own_ledger():
    other = Candidate()
    order = other.c.order._replace(fills_vacancy=False)
    step = proposer.start(order, other.voter_list, local=FRESH, alive=None, now_s=0.0, rng=other.rng)
    assert [type(message) for message in step.send] == [m.Read]
