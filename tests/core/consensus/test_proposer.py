"""The proposer: each step between its phases, and when it may report which outcome."""

import pytest

from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.machine import Step
from polity_cli.core.consensus.messages import Accept, Prepare, Read, Register, Stand
from polity_cli.core.consensus.operation import OperationPhase, Proposer, Purpose, Verdict
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.voter_list import VoterList, VoterSet
from tests.core.consensus.candidates import (
    B1,
    B2,
    B3,
    B4,
    EMPTIED,
    FRESH,
    GIVEN,
    HAD_7,
    IDLE,
    MINE,
    MINE_EMPTIED,
    MY_OLD,
    OTHERS,
    PACE,
    POLITY,
    THIRD,
    UNSETTLED,
    Candidate,
    accepted,
    giving,
    ids,
    known,
    recall_again,
    recalling,
    standing,
    using,
    voters,
    yielded_after_a_stand,
)

MAJORITY = QuorumPercentage(0.5, 1)


# begin


def test_an_election_starts_a_fast_round_from_the_vacancy_in_the_local_ledger() -> None:
    c = Candidate(local=accepted(B2, EMPTIED))
    assert isinstance(c.last, Stand)
    assert (c.last.base, c.last.vacancy) == (B2, EMPTIED)
    assert c.last.tenure == EMPTIED.filled_by("n0", MINE)
    assert c.last.ballot == Ballot(3, c.c.attempt)
    assert c.is_in(OperationPhase.STAND)


@pytest.mark.parametrize("purpose", Purpose)
def test_an_operation_reads_first_if_too_few_voters_are_alive(purpose: Purpose) -> None:
    c = Candidate(purpose, local=FRESH, alive=[1])
    assert c.is_in(OperationPhase.READ)


def test_no_fast_round_is_started_in_a_joint_configuration() -> None:
    both = VoterList(POLITY, 2, (VoterSet(voters(0, 1, 2), MAJORITY), VoterSet(voters(0, 1, 2, 3), MAJORITY)))
    assert Candidate(local=FRESH, voter_list=both).is_in(OperationPhase.PREPARE)
    c = Candidate(voter_list=both)
    assert c.is_in(OperationPhase.READ)
    c.hear_all(FRESH, FRESH, FRESH)
    assert c.is_in(OperationPhase.PREPARE)


@pytest.mark.parametrize("local", [None, accepted(B1, OTHERS)])
def test_a_recall_starts_with_a_prepare_message(local: Register | None) -> None:
    c = Candidate(Purpose.RECALL, local=local)
    assert isinstance(c.last, Prepare)
    assert c.last.ballot == c.ballot > B1 or local is None


def test_a_recall_reads_first_if_its_ledger_shows_nothing_to_recall() -> None:
    assert Candidate(Purpose.RECALL, local=FRESH).is_in(OperationPhase.READ)
    assert Candidate(Purpose.RECALL, local=accepted(B1, OTHERS), holder="n2").is_in(OperationPhase.READ)
    assert Candidate(Purpose.RECALL, local=accepted(B1, OTHERS), term=3).is_in(OperationPhase.READ)
    assert Candidate(Purpose.RECALL, local=accepted(B1, OTHERS), holder="n1", term=1).is_in(
        OperationPhase.PREPARE
    )


def test_a_query_starts_with_a_read_message() -> None:
    assert isinstance(Candidate(Purpose.QUERY, local=accepted(B1, OTHERS)).last, Read)


def test_a_ballot_is_above_every_known_round() -> None:
    c = Candidate(local=Register(B4, B1, EMPTIED))
    assert c.ballot.round == 5
    other = Candidate()
    other.on_reply(0, Register(Ballot(9, b"x"), B1, EMPTIED))
    other.on_reply(1, Register(B1, B1, EMPTIED, Ballot(1, b"a"), VACANT))
    assert other.is_in(OperationPhase.STAND)
    assert other.ballot.round == 10


def test_a_ballot_is_at_least_the_round_floor() -> None:
    c = Candidate(floor=1000)
    c.hear_all(known(B3, EMPTIED), known(B3, EMPTIED))
    assert c.is_in(OperationPhase.STAND)
    assert c.ballot.round == 1000
    other = Candidate(floor=1000, local=Register(Ballot(2000, b"x"), B1, EMPTIED))
    assert other.ballot.round == 2001


# STAND


def test_a_fast_quorum_of_votes_wins_in_one_round_trip() -> None:
    c = standing()
    c.hear_all(c.voted(), c.voted())
    assert c.is_in(OperationPhase.STAND)
    c.on_reply(2, c.voted())
    assert c.verdict is Verdict.WON
    assert c.outcome.tenure == VACANT.filled_by("n0", MINE)
    assert c.outcome.chosen == Chosen(ZERO.fast, c.outcome.tenure)
    assert (c.outcome.yes, c.outcome.required, c.outcome.round_trips) == (ids(0, 1, 2), 3, 1)
    assert not c.outcome.may_take_effect


def test_a_vote_counts_even_if_the_voter_later_promised_a_higher_ballot() -> None:
    c = standing()
    c.hear_all(*[c.voted(promised=Ballot(7, b"x"))] * 3)
    assert c.verdict is Verdict.WON


def test_the_proposers_own_tenure_at_a_classic_ballot_is_not_a_fast_vote() -> None:
    c = standing()
    mine = c.voted().tenure
    c.hear_all(*[Register(c.ballot, c.ballot, mine)] * 3)
    assert not c.is_in(OperationPhase.DONE)


def test_a_candidate_that_can_no_longer_win_the_fast_round_sends_accept_immediately() -> None:
    c = standing()
    c.on_reply(0, c.voted())
    c.on_reply(1, Register(c.ballot, ZERO.fast, OTHERS))
    assert c.is_in(OperationPhase.ACCEPT)
    assert isinstance(c.last, Accept)
    assert c.last.ballot == c.ballot
    assert c.last.tenure == VACANT.filled_by("n0", MINE)


def test_a_tenure_that_may_be_chosen_is_completed_and_the_election_lost() -> None:
    c = standing()
    split = Register(c.ballot, ZERO.fast, OTHERS)
    c.hear_all(split, split)
    assert c.is_in(OperationPhase.STAND)
    c.wake()
    assert isinstance(c.last, Accept)
    assert c.last.tenure == OTHERS
    c.hear_all(accepted(c.ballot, OTHERS), accepted(c.ballot, OTHERS))
    assert c.verdict is Verdict.LOST
    assert c.outcome.chosen == Chosen(c.ballot, OTHERS)


def test_a_fast_quorum_for_another_candidate_ends_the_election() -> None:
    c = standing(n=5)
    c.on_reply(4, c.voted())
    for voter in range(3):
        c.on_reply(voter, Register(c.ballot, ZERO.fast, OTHERS))
        assert c.is_in(OperationPhase.STAND)
    c.on_reply(3, Register(Ballot(7, b"x"), ZERO.fast, OTHERS))
    assert (c.verdict, c.outcome.tenure, c.outcome.no) == (Verdict.LOST, OTHERS, ids(0, 1, 2, 3))
    assert not c.outcome.may_take_effect


def test_votes_of_another_round_do_not_count() -> None:
    c = standing(n=5)
    c.hear_all(*[Register(c.ballot, B1.fast, OTHERS)] * 2, *[Register(c.ballot, ZERO.fast, OTHERS)] * 2)
    assert not c.is_in(OperationPhase.DONE)


def test_slow_votes_that_may_decide_get_a_short_grace_period() -> None:
    c = standing()
    c.hear_all(c.voted(), c.voted())
    assert c.c.wake_at_s == c.now_s + PACE.grace_s
    c.wake()
    assert isinstance(c.last, Accept)
    c.hear_all(*[accepted(c.ballot, c.last.tenure)] * 2)
    assert c.verdict is Verdict.WON
    assert c.outcome.round_trips == 2


def test_dead_voters_get_no_grace_period() -> None:
    c = standing(alive=[0, 1])
    c.hear_all(c.voted(), c.voted())
    assert c.is_in(OperationPhase.ACCEPT)


def test_a_quorum_of_rejections_ends_the_election_without_an_accept() -> None:
    c = standing(n=5)
    c._take(Step[Proposer](c.c._replace(ballot=Ballot(5, c.ballot.proposer))))
    older, newer = known(B1, OTHERS), known(B3, THIRD)
    c.hear_all(older, older)
    assert c.is_in(OperationPhase.STAND)
    c.on_reply(2, newer)
    assert c.verdict is Verdict.LOST
    assert c.outcome.tenure == THIRD
    assert c.outcome.no == ids(0, 1, 2)
    assert len(c.sent) == 1
    assert c.outcome.chosen is None


def no(c: Candidate, tenure: Tenure) -> Register:
    assert ZERO.fast < c.ballot
    return known(ZERO.fast, tenure)


def test_rejections_can_show_that_the_candidate_holds_the_role_or_has_won() -> None:
    c = standing()
    c.hear_all(no(c, MY_OLD), no(c, MY_OLD))
    assert c.verdict is Verdict.HELD
    c = standing()
    mine = VACANT.filled_by("n0", MINE)
    c.hear_all(no(c, mine), no(c, mine))
    assert c.verdict is Verdict.WON


def test_a_fast_round_without_a_possible_quorum_backs_off() -> None:
    c = standing(share=1)
    c.hear_all(no(c, OTHERS), c.promised())
    assert c.is_in(OperationPhase.YIELD)


def test_a_fast_round_backs_off_if_all_voters_promised_a_higher_ballot() -> None:
    c = standing()
    c.on_reply(0, Register(B4))
    assert c.is_in(OperationPhase.STAND)
    c.on_reply(1, Register(B4))
    assert c.is_in(OperationPhase.YIELD)
    assert c.c.pending == (1, 1)


def test_a_fast_round_can_be_won_even_if_one_voter_promised_a_higher_ballot() -> None:
    c = standing()
    c.on_reply(0, Register(B4))
    c.on_reply(1, c.voted())
    c.on_reply(2, c.voted())
    assert c.is_in(OperationPhase.ACCEPT)


# PREPARE and ACCEPT


def test_a_recall_applies_to_the_recovered_tenure() -> None:
    c = recalling()
    now = accepted(B1, OTHERS, c.ballot)
    c.on_reply(0, now)
    assert c.is_in(OperationPhase.PREPARE)
    c.on_reply(1, now)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == OTHERS.emptied(MINE)
    c.on_reply(0, accepted(c.ballot, c.last.tenure))
    assert c.is_in(OperationPhase.ACCEPT)
    c.on_reply(1, accepted(c.ballot, c.last.tenure))
    assert c.verdict is Verdict.RECALLED
    assert (c.outcome.tenure, c.outcome.previous_holder) == (OTHERS.emptied(MINE), "n1")
    assert c.outcome.chosen == Chosen(c.ballot, OTHERS.emptied(MINE))


def test_a_transfer_changes_the_holder_with_one_accept() -> None:
    c = giving(reason="n1 is to be repaired")
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert (c.last.tenure, c.last.reason) == (GIVEN, "n1 is to be repaired")
    c.hear_all(*[accepted(c.ballot, GIVEN)] * 2)
    assert (c.verdict, c.outcome.previous_holder) == (Verdict.TRANSFERRED, "n1")
    assert c.outcome.chosen == Chosen(c.ballot, GIVEN)


def test_a_transfer_to_the_holder_can_begin_a_new_term() -> None:
    c = giving("n1", anew=True, term=1)
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    own = OTHERS.transferred("n1", MINE)
    c.hear_all(*[accepted(c.ballot, own)] * 2)
    assert (c.verdict, c.outcome.tenure) == (Verdict.TRANSFERRED, own)


def test_no_outcome_is_reported_before_a_quorum_has_accepted_it() -> None:
    c = recalling(holder="n2", alive=[0, 1, 2], pace=PACE._replace(reads=1))
    c.hear_all(accepted(B1, OTHERS), Register(B2))
    c.wake()
    assert c.is_in(OperationPhase.PREPARE)
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == OTHERS
    assert c.c.verdict is Verdict.GUARD
    assert c.is_in(OperationPhase.ACCEPT)
    c.hear_all(*[accepted(c.ballot, OTHERS)] * 2)
    assert c.verdict is Verdict.GUARD


@pytest.mark.parametrize(
    ("purpose", "current", "verdict", "proposal"),
    [
        (Purpose.ELECT, EMPTIED, Verdict.WON, EMPTIED.filled_by("n0", MINE)),
        (Purpose.ELECT, OTHERS, Verdict.LOST, OTHERS),
        (Purpose.ELECT, MY_OLD, Verdict.HELD, MY_OLD),
        (Purpose.RECALL, OTHERS, Verdict.RECALLED, OTHERS.emptied(MINE)),
        (Purpose.RECALL, EMPTIED, Verdict.VACANT, EMPTIED),
        (Purpose.TRANSFER, THIRD, Verdict.TRANSFERRED, THIRD.transferred("n1", MINE)),
        (Purpose.TRANSFER, OTHERS, Verdict.HELD, OTHERS),
        (Purpose.TRANSFER, EMPTIED, Verdict.VACANT, EMPTIED),
        (Purpose.QUERY, OTHERS, Verdict.ANSWER, OTHERS),
        (Purpose.QUERY, EMPTIED, Verdict.ANSWER, EMPTIED),
    ],
)
def test_the_resulting_tenure_is_sent_in_an_accept_message_before_the_outcome_is_reported(
    purpose: Purpose, current: Tenure, verdict: Verdict, proposal: Tenure
) -> None:
    c = Candidate(purpose, to="n1", pace=PACE._replace(reads=1))
    if c.is_in(OperationPhase.READ):
        c.hear_all(accepted(B1, current), Register(B1))
        c.wake()
    assert c.is_in(OperationPhase.PREPARE)
    c.hear_all(accepted(B1, current, c.ballot), Register(c.ballot))
    assert isinstance(c.last, Accept)
    assert c.last.tenure == proposal
    c.hear_all(*[accepted(c.ballot, proposal)] * 2)
    assert (c.verdict, c.outcome.tenure) == (verdict, proposal)


def test_a_promise_of_a_higher_ballot_does_not_count() -> None:
    c = recalling()
    c.on_reply(0, Register(Ballot(9, b"x"), B1, OTHERS))
    c.on_reply(1, accepted(B1, OTHERS, c.ballot))
    assert c.is_in(OperationPhase.PREPARE)
    c.on_reply(2, Register(Ballot(9, b"x"), B1, OTHERS))
    assert c.is_in(OperationPhase.YIELD)


def test_a_promise_is_not_an_acceptance() -> None:
    c = recalling()
    now = accepted(B1, OTHERS, c.ballot)
    c.hear_all(now, now)
    assert c.is_in(OperationPhase.ACCEPT)
    c.hear_all(now, now, now)
    assert c.is_in(OperationPhase.ACCEPT)


def test_promises_after_the_accept_change_nothing() -> None:
    c = recalling()
    now = accepted(B1, OTHERS, c.ballot)
    c.hear_all(now, now)
    sent = len(c.sent)
    c.on_reply(2, accepted(B3, THIRD, c.ballot))
    assert len(c.sent) == sent
    assert c.c.proposal == OTHERS.emptied(MINE)


def test_a_preempted_accept_backs_off_and_stays_pending() -> None:
    c = recalling()
    now = accepted(B1, OTHERS, c.ballot)
    c.hear_all(now, now)
    c.on_reply(0, accepted(c.ballot, OTHERS.emptied(MINE)))
    c.on_reply(1, Register(Ballot(9, b"x"), B1, OTHERS))
    assert c.is_in(OperationPhase.ACCEPT)
    c.on_reply(2, Register(Ballot(9, b"x"), B1, OTHERS))
    assert c.is_in(OperationPhase.YIELD)
    assert c.c.pending == (2, 2)


def test_an_acceptance_counts_even_if_the_voter_later_promised_a_higher_ballot() -> None:
    c = recalling()
    now = accepted(B1, OTHERS, c.ballot)
    c.hear_all(now, now)
    later = accepted(c.ballot, OTHERS.emptied(MINE), Ballot(9, b"x"))
    c.hear_all(later, later)
    assert c.verdict is Verdict.RECALLED


def test_a_voter_that_accepts_and_then_promises_a_higher_ballot_is_not_a_rejection() -> None:
    c = recalling()
    now = accepted(B1, OTHERS, c.ballot)
    c.hear_all(now, now)
    c.on_reply(0, accepted(c.ballot, OTHERS.emptied(MINE), Ballot(9, b"x")))
    c.on_reply(1, Register(Ballot(9, b"x"), B1, OTHERS))
    assert c.is_in(OperationPhase.ACCEPT)
    c.on_reply(2, accepted(c.ballot, OTHERS.emptied(MINE)))
    assert c.verdict is Verdict.RECALLED


def test_a_joint_configuration_needs_both_quorums() -> None:
    both = VoterList(POLITY, 2, (VoterSet(voters(0, 1, 2), MAJORITY), VoterSet(voters(2, 3, 4), MAJORITY)))
    c = recalling(voter_list=both)
    now = accepted(B1, OTHERS, c.ballot)
    for voter in (0, 1):
        c.on_reply(voter, now)
    assert c.is_in(OperationPhase.PREPARE)
    for voter in (3, 4):
        c.on_reply(voter, now)
    assert c.is_in(OperationPhase.ACCEPT)
    for voter in (0, 1, 3):
        c.on_reply(voter, accepted(c.ballot, OTHERS.emptied(MINE)))
    assert c.is_in(OperationPhase.ACCEPT)
    c.on_reply(4, accepted(c.ballot, OTHERS.emptied(MINE)))
    assert c.verdict is Verdict.RECALLED


# READ


@pytest.mark.parametrize(
    ("purpose", "current", "verdict"),
    [
        (Purpose.ELECT, OTHERS, Verdict.LOST),
        (Purpose.ELECT, MY_OLD, Verdict.HELD),
        (Purpose.QUERY, OTHERS, Verdict.ANSWER),
        (Purpose.QUERY, EMPTIED, Verdict.ANSWER),
    ],
)
def test_a_read_ends_the_operation_in_one_round_trip_if_a_quorum_agrees_on_the_tenure(
    purpose: Purpose, current: Tenure, verdict: Verdict
) -> None:
    c = Candidate(purpose)
    c.on_reply(0, accepted(B1, current))
    assert c.is_in(OperationPhase.READ)
    c.on_reply(1, accepted(B1, current))
    assert (c.verdict, c.outcome.tenure, c.outcome.round_trips) == (verdict, current, 1)


def test_a_settled_vacancy_ends_a_recall() -> None:
    c = Candidate(Purpose.RECALL, local=FRESH)
    c.settle(B1, EMPTIED)
    assert (c.verdict, c.outcome.tenure) == (Verdict.VACANT, EMPTIED)


def test_a_settled_tenure_that_fails_the_precondition_ends_a_recall() -> None:
    c = recalling(holder="n2")
    c.settle(B1, OTHERS)
    assert (c.verdict, c.outcome.tenure) == (Verdict.GUARD, OTHERS)


def test_a_recall_prepares_after_it_has_found_a_holder() -> None:
    c = Candidate(Purpose.RECALL, local=FRESH)
    c.settle(B1, OTHERS)
    assert isinstance(c.last, Prepare)
    assert c.ballot.round == 2


def test_a_settled_vacancy_is_the_base_of_a_fast_round() -> None:
    c = Candidate()
    c.settle(B2, EMPTIED)
    assert isinstance(c.last, Stand)
    assert (c.last.base, c.last.vacancy) == (B2, EMPTIED)


def test_a_settled_tenure_is_announced_if_a_voter_has_missed_it() -> None:
    c = Candidate(Purpose.QUERY)
    c.hear_all(known(B1, OTHERS), known(B1, OTHERS))
    assert c.outcome.chosen is None
    c = Candidate(Purpose.QUERY)
    c.hear_all(known(B1, OTHERS), accepted(B1, OTHERS))
    assert c.outcome.chosen == Chosen(B1, OTHERS)


def test_a_read_without_agreement_waits_for_slow_voters_and_then_backs_off() -> None:
    c = Candidate(Purpose.QUERY)
    c.hear_all(accepted(B1, OTHERS), FRESH)
    assert c.is_in(OperationPhase.READ)
    assert c.c.wake_at_s == c.now_s + PACE.grace_s
    c.wake()
    assert c.is_in(OperationPhase.YIELD)


def test_a_read_without_agreement_backs_off_once_all_live_voters_have_answered() -> None:
    c = Candidate(Purpose.QUERY, alive=[0, 1])
    c.hear_all(accepted(B1, OTHERS), FRESH)
    assert c.is_in(OperationPhase.YIELD)


def test_a_query_completes_a_pending_proposal_after_three_reads_without_agreement() -> None:
    c = Candidate(Purpose.QUERY)
    for _ in range(2):
        c.hear_all(*UNSETTLED)
        assert c.is_in(OperationPhase.YIELD)
        c.wake()
        assert c.is_in(OperationPhase.READ)
    c.hear_all(*UNSETTLED)
    assert c.is_in(OperationPhase.PREPARE)


def test_a_query_reads_twice_before_it_preempts_other_proposers_again() -> None:
    c = Candidate(Purpose.QUERY, pace=PACE._replace(reads=1))
    c.hear_all(*UNSETTLED)
    assert c.is_in(OperationPhase.PREPARE)
    assert c.c.unsettled == 1
    c = Candidate(Purpose.QUERY)
    for _ in range(3):
        c.hear_all(*UNSETTLED)
        if c.is_in(OperationPhase.YIELD):
            c.wake()
    reads = 0
    c.hear_all(*[Register(Ballot(9, b"x"))] * 3)
    while not c.is_in(OperationPhase.PREPARE):
        c.wake()
        c.hear_all(*UNSETTLED)
        reads += 1
    assert reads == 2


# which answers count


def test_answers_of_other_voters_epochs_and_attempts_are_ignored() -> None:
    c = standing()
    good = c.answer(0, c.voted())
    for bad in (
        good._replace(voter=b"stranger"),
        good._replace(polity=b"another!"),
        good._replace(epoch=2),
        good._replace(attempt=b"attempt0"),
    ):
        before = c.c
        c.on_state(bad)
        assert c.c == before, bad
    c.on_state(good)
    assert len(c.c.states) == 1


def test_three_answers_of_one_voter_count_once() -> None:
    c = standing()
    for _ in range(3):
        c.on_reply(0, c.voted())
    assert c.is_in(OperationPhase.STAND)
    assert len(c.c.states) == 1


def test_the_later_state_of_a_voter_counts_in_any_order_of_arrival() -> None:
    c = standing()
    c.on_reply(0, Register(Ballot(9, b"x"), ZERO, VACANT))
    c.on_reply(0, Register(B1))
    assert dict(c.c.states)[b"voter000"].promised == Ballot(9, b"x")


def test_answers_to_an_earlier_attempt_do_not_count_in_the_next() -> None:
    c = Candidate(Purpose.QUERY)
    late = c.c.attempt
    c.hear_all(*UNSETTLED)
    c.wake()
    assert c.c.attempt != late
    for voter in range(3):
        c.on_state(c.answer(voter, FRESH)._replace(attempt=late))
    assert c.is_in(OperationPhase.READ)
    assert not c.c.states


def test_late_votes_decide_a_fast_round_during_backoff() -> None:
    c = yielded_after_a_stand()
    c.on_reply(1, c.promised())
    assert c.is_in(OperationPhase.YIELD)
    c.hear_all(*[c.voted()] * 3)
    assert (c.verdict, c.outcome.chosen) == (Verdict.WON, Chosen(c.c.base.ballot.fast, c.voted().tenure))


def test_late_acceptances_decide_a_proposal_during_backoff() -> None:
    c = recalling()
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    done = accepted(c.ballot, c.last.tenure)
    c.on_reply(0, done)
    while not c.is_in(OperationPhase.YIELD):
        c.wake()
    c.on_reply(1, accepted(B1, OTHERS, c.ballot))
    assert c.is_in(OperationPhase.YIELD)
    c.on_reply(2, done)
    assert (c.verdict, c.outcome.yes) == (Verdict.RECALLED, ids(0, 2))


def test_answers_to_a_read_do_not_decide_an_earlier_ballot() -> None:
    c = yielded_after_a_stand()
    vote = c.voted(promised=Ballot(2**40, b"x"))
    c.wake()
    c.hear_all(accepted(B2, OTHERS), Register(B2))
    while not c.is_in(OperationPhase.YIELD):
        c.wake()
    c.hear_all(*[vote] * 3)
    assert c.is_in(OperationPhase.YIELD)


def test_a_finished_operation_ignores_all_events() -> None:
    c = yielded_after_a_stand()
    c.give_up()
    done = c.c
    c.hear_all(*[c.voted()] * 3)
    c.wake()
    c.give_up()
    assert c.c == done


# asking again, yielding, giving up


def test_no_message_is_repeated_while_voters_answer_one_by_one() -> None:
    c = standing(n=5)
    began_s = c.now_s

    def heard(voter: int, after_s: float) -> float:
        c.now_s = began_s + after_s
        c.on_reply(voter, c.voted())
        return round(c.c.wake_at_s - began_s, 3)

    assert heard(0, 0.1) == 0.55
    assert heard(0, 0.2) == 0.55, "this voter had already answered"
    assert heard(1, 0.4) == 0.85
    assert heard(2, 0.5) == 0.72, "with a quorum, only the grace for a fast win is left"


def test_an_unanswered_message_is_resent_unchanged() -> None:
    c = standing()
    assert c.c.wake_at_s == c.now_s + PACE.ask_again_s
    for _ in range(PACE.asks - 1):
        c.wake()
    assert c.sent == [c.sent[0]] * PACE.asks
    c.wake()
    assert c.is_in(OperationPhase.YIELD)


@pytest.mark.parametrize("phase", [OperationPhase.PREPARE, OperationPhase.ACCEPT])
def test_every_phase_resends_its_message_and_then_backs_off(phase: OperationPhase) -> None:
    c = recalling()
    if phase is OperationPhase.ACCEPT:
        c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    assert c.is_in(phase)
    first, known_messages = c.last, len(c.sent)
    while c.is_in(phase):
        c.wake()
    assert c.is_in(OperationPhase.YIELD)
    assert c.sent[known_messages:] == [first] * (PACE.asks - 1)


def test_a_read_repeats_its_message_until_the_time_limit() -> None:
    c = Candidate(Purpose.QUERY)
    for _ in range(20):
        c.wake()
    assert c.is_in(OperationPhase.READ)
    assert c.sent == [c.sent[0]] * 21


@pytest.mark.parametrize(("jitter", "wait_s"), [(0.0, PACE.yield_min_s), (1.0, PACE.yield_max_s)])
def test_backoff_waits_for_a_random_time(jitter: float, wait_s: float) -> None:
    c = standing()
    c.rng.jitter_value = jitter
    c.hear_all(Register(B4), Register(B4))
    assert c.is_in(OperationPhase.YIELD)
    assert c.c.wake_at_s == pytest.approx(c.now_s + wait_s)


def test_waits_grow_with_each_attempt_up_to_eight_times() -> None:
    c = recalling()
    waits = []
    for _ in range(10):
        for _ in range(10):
            if not c.is_in(OperationPhase.PREPARE):
                c.wake()
                c.hear_all(*UNSETTLED)
        c.hear_all(*[Register(Ballot(c.ballot.round + 1, b"x"))] * 3)
        assert c.is_in(OperationPhase.YIELD)
        waits.append(round((c.c.wake_at_s - c.now_s) / (PACE.yield_min_s + PACE.yield_max_s) * 2, 3))
    assert waits == [1, 2, 3, 4, 5, 6, 7, 8, 8, 8]


def test_a_new_attempt_has_a_new_id_and_a_higher_ballot() -> None:
    c = standing()
    first = c.ballot
    c.hear_all(Register(Ballot(20, b"x")), Register(Ballot(20, b"x")))
    c.wake()
    c.settle(ZERO, VACANT)
    assert c.is_in(OperationPhase.PREPARE)
    assert c.ballot.round == 21
    assert c.ballot.proposer == c.c.attempt != first.proposer


def test_an_operation_ends_after_two_requests_if_too_few_voters_are_alive() -> None:
    c = Candidate(local=FRESH, alive=[0])
    c.wake([0])
    assert c.is_in(OperationPhase.READ)
    c.wake([0])
    assert c.verdict is Verdict.NO_QUORUM
    assert c.outcome.silent == ("n0", "n1", "n2")


def test_an_operation_with_retry_keeps_asking() -> None:
    c = Candidate(local=FRESH, alive=[0], retry=True)
    for _ in range(10):
        c.wake([0])
    assert c.is_in(OperationPhase.READ)
    c.hear_all(FRESH, FRESH)
    assert c.is_in(OperationPhase.STAND)


def test_a_quorum_that_answers_counts_although_serf_shows_it_dead() -> None:
    c = Candidate(local=FRESH, alive=[0])
    c.hear_all(FRESH, FRESH)
    assert c.is_in(OperationPhase.STAND)


def test_an_operation_that_ends_before_a_proposal_cannot_take_effect() -> None:
    for c in (Candidate(), recalling(), Candidate(Purpose.QUERY)):
        c.give_up()
        assert c.verdict is Verdict.NO_QUORUM
        assert not c.outcome.may_take_effect
        assert c.outcome.tenure is None


def test_an_operation_that_ends_after_a_stand_or_accept_message_has_an_unknown_outcome() -> None:
    stood = standing()
    accepting = recalling()
    accepting.hear_all(*[accepted(B1, OTHERS, accepting.ballot)] * 2)
    for c in (stood, accepting, yielded_after_a_stand()):
        c.give_up()
        assert c.verdict is Verdict.UNKNOWN
        assert c.outcome.may_take_effect


# trying again


def test_a_recovered_vacancy_does_not_resolve_an_unknown_outcome() -> None:
    c = yielded_after_a_stand()
    c.wake()
    c.settle(ZERO, VACANT)
    c.hear_all(*[accepted(B4, EMPTIED, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == EMPTIED.filled_by("n0", MINE)
    c.hear_all(*[Register(Ballot(9, b"x"), B4, EMPTIED)] * 3)
    assert c.c.pending == (1, 3)


def test_a_second_attempt_prepares_with_the_same_claim() -> None:
    c = yielded_after_a_stand()
    c.wake()
    c.settle(ZERO, VACANT)
    assert c.is_in(OperationPhase.PREPARE)
    c.hear_all(*[Register(c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == VACANT.filled_by("n0", MINE)


def pending_in_term_three() -> Candidate:
    """A candidate that stood on the vacancy of term 2, which only its own ledger showed."""
    c = Candidate(local=accepted(B2, EMPTIED))
    c.on_reply(0, c.voted())
    while not c.is_in(OperationPhase.YIELD):
        c.wake()
    assert c.c.pending == (3, 3)
    c.wake()
    return c


@pytest.mark.parametrize(("current", "verdict"), [(OTHERS, Verdict.LOST), (MY_OLD, Verdict.HELD)])
def test_a_read_reports_no_outcome_for_a_term_below_the_pending_one(
    current: Tenure, verdict: Verdict
) -> None:
    c = pending_in_term_three()
    c.settle(B1, current)
    assert c.is_in(OperationPhase.PREPARE)
    c.hear_all(*[accepted(B1, current, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == current
    c.hear_all(*[accepted(c.ballot, current)] * 2)
    assert c.verdict is verdict


def test_both_terms_stay_pending_if_a_lower_vacancy_is_filled() -> None:
    c = pending_in_term_three()
    c.settle(ZERO, VACANT)
    c.hear_all(*[Register(c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == VACANT.filled_by("n0", MINE)
    c.hear_all(*[Register(Ballot(99, b"x"))] * 3)
    assert c.is_in(OperationPhase.YIELD)
    assert c.c.pending == (1, 3)
    c.wake()
    c.settle(B4, OTHERS)
    assert c.is_in(OperationPhase.PREPARE)


def test_the_outcome_can_remain_unknown_after_a_successful_accept_phase() -> None:
    c = yielded_after_a_stand()
    c.wake()
    c.settle(ZERO, VACANT)
    c.hear_all(*[accepted(B4, MINE_EMPTIED, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == MINE_EMPTIED
    c.hear_all(*[accepted(c.ballot, MINE_EMPTIED)] * 2)
    assert c.verdict is Verdict.UNKNOWN


def test_a_recall_tries_again_if_the_holder_is_still_there() -> None:
    c = recall_again()
    c.settle(B1, OTHERS)
    assert c.is_in(OperationPhase.PREPARE)
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert c.last.tenure == OTHERS.emptied(MINE)


# more votes than the rule


def test_a_fast_win_needs_the_requested_votes() -> None:
    c = standing(n=5, at_least=5)
    c.hear_all(*[c.voted()] * 4)
    assert not c.is_in(OperationPhase.DONE)
    c.on_reply(4, c.voted())
    assert c.verdict is Verdict.WON
    assert c.outcome.required == 5


def test_an_accept_needs_the_requested_votes() -> None:
    c = recalling(n=5, at_least=4)
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 3)
    assert c.is_in(OperationPhase.PREPARE)
    c.on_reply(3, accepted(B1, OTHERS, c.ballot))
    vacancy = accepted(c.ballot, OTHERS.emptied(MINE))
    c.hear_all(vacancy, vacancy, vacancy)
    assert c.is_in(OperationPhase.ACCEPT)
    c.on_reply(3, vacancy)
    assert c.verdict is Verdict.RECALLED


def test_the_requested_votes_never_lower_the_quorum() -> None:
    c = standing(at_least=1)
    c.on_reply(0, c.voted())
    assert c.is_in(OperationPhase.STAND)


def test_a_read_reports_no_win_with_fewer_than_the_requested_votes() -> None:
    c = standing(at_least=3)
    c.hear_all(c.voted(), c.voted())
    c.wake()
    mine = accepted(c.ballot, VACANT.filled_by("n0", MINE))
    c.hear_all(mine, mine)
    while not c.is_in(OperationPhase.YIELD):
        c.wake()
    c.wake()
    c.hear_all(mine, mine, FRESH)
    assert not c.is_in(OperationPhase.DONE), f"won with two votes, and says {len(c.outcome.yes)}"


@pytest.mark.parametrize("number", range(4))
def test_unresponsive_voters_are_listed_if_there_is_no_quorum(number: int) -> None:
    c = Candidate(Purpose.QUERY, n=4)
    for voter in range(number):
        c.on_reply(voter, Register(B1, Ballot(1, b"%d" % voter), OTHERS))
    c.give_up()
    assert c.outcome.silent == tuple(f"n{i}" for i in range(number, 4))


# Slots


@pytest.mark.parametrize("slot", ["7", "6"])
def test_a_used_slot_returns_taken_in_both_the_accept_and_read_phases(slot: str) -> None:
    c = Candidate(slot=slot, local=accepted(B1, HAD_7))
    assert c.is_in(OperationPhase.READ), "the own ledger decides nothing"
    c.hear_all(*[known(B1, HAD_7)] * 2)
    assert (c.verdict, c.outcome.tenure) == (Verdict.TAKEN, HAD_7)
    assert c.outcome.no == ids(0, 1)
    recovering = Candidate(slot=slot, pace=PACE._replace(reads=1), local=accepted(B1, HAD_7))
    recovering.hear_all(accepted(B1, HAD_7), FRESH)
    recovering.wake()
    recovering.hear_all(accepted(B1, HAD_7, recovering.c.ballot), Register(recovering.c.ballot))
    assert isinstance(recovering.last, Accept)
    assert recovering.last.tenure == HAD_7
    recovering.hear_all(*[accepted(recovering.c.ballot, HAD_7)] * 2)
    assert recovering.verdict is Verdict.TAKEN


def test_an_unfinished_slot_claim_has_an_unknown_outcome() -> None:
    c = using()
    c.hear_all(*[accepted(B1, IDLE, c.ballot)] * 2)
    c.give_up()
    assert c.verdict is Verdict.UNKNOWN
    early = using()
    early.give_up()
    assert early.verdict is Verdict.NO_QUORUM
