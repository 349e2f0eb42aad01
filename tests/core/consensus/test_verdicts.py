"""What an operation concludes from the current tenure: also about its earlier attempts, and slots."""

import pytest

from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Accept, Read, Register, Stand
from polity_cli.core.consensus.operation import OperationPhase, Purpose, Verdict
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.core.consensus.verdicts import own_tenure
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
    THIRD,
    UNSETTLED,
    Candidate,
    accepted,
    giving,
    known,
    recall_again,
    recalling,
    standing,
    using,
    yielded_after_a_stand,
)


@pytest.mark.parametrize(
    ("local", "why"),
    [
        (None, "there is no ledger"),
        (accepted(ZERO.fast, OTHERS, B1), "a vote is no vacancy"),
        (accepted(B1, OTHERS), "the role is filled"),
        (Register(B3, B1, EMPTIED, B2, THIRD), "something newer is confirmed"),
    ],
)
def test_an_election_reads_first_if_its_ledger_has_no_vacancy(local: Register | None, why: str) -> None:
    c = Candidate(local=local)
    assert c.is_in(OperationPhase.READ), why
    assert isinstance(c.last, Read)


@pytest.mark.parametrize(
    ("settled", "verdict"),
    [
        (GIVEN, Verdict.TRANSFERRED),
        (OTHERS.transferred("n2", b"claim-t9"), Verdict.HELD),
        (OTHERS.transferred("n3", b"claim-t9"), Verdict.GUARD),
        (GIVEN.emptied(b"claim-r9"), Verdict.TRANSFERRED),
        (GIVEN.emptied(b"claim-r9").filled_by("n3", b"claim-e9"), Verdict.TRANSFERRED),
        (GIVEN.transferred("n3", b"claim-t9"), Verdict.TRANSFERRED),
        (GIVEN.emptied(b"claim-r9").filled_by("n3", b"claim-e9").emptied(b"claim-r8"), Verdict.UNKNOWN),
    ],
)
def test_a_preempted_transfer_recognises_its_own_tenure(settled: Tenure, verdict: Verdict) -> None:
    c = giving(term=1)
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    c.hear_all(*[Register(B4, B1, OTHERS)] * 2)
    assert (c.is_in(OperationPhase.YIELD), c.c.pending) == (True, (3, 3))
    c.wake()
    c.settle(B4, settled)
    assert c.verdict is verdict
    if verdict is Verdict.TRANSFERRED:
        assert (c.outcome.tenure[:3], c.outcome.previous_holder) == (GIVEN[:3], "n1")


def test_a_superseded_transfer_reports_its_slot() -> None:
    given = OTHERS._replace(slot="7").transferred("n2", b"claim-t1")
    order = giving().c.order._replace(to="n2", claim=given.claim)
    vacancy = given.emptied(b"claim-r9")
    for later in (vacancy, vacancy.filled_by("n3", b"claim-e9", "8"), given.transferred("n3", b"claim-t9")):
        assert own_tenure(order, later) == given._replace(after=given.claim_before)


def test_an_operation_that_ends_while_it_completes_another_cannot_take_effect() -> None:
    c = recalling(holder="n9", pace=PACE._replace(reads=1))
    c.hear_all(*UNSETTLED)
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    assert c.is_in(OperationPhase.ACCEPT)
    c.give_up()
    assert c.verdict is Verdict.NO_QUORUM


def test_a_void_candidacy_is_not_pending() -> None:
    c = standing(share=1)
    c.on_reply(0, Register(c.ballot, ZERO.fast, OTHERS))
    c.give_up()
    assert c.verdict is Verdict.NO_QUORUM
    c = standing(share=1)
    c.on_reply(0, c.voted())
    c.give_up()
    assert c.verdict is Verdict.UNKNOWN


def test_a_read_can_find_that_an_earlier_attempt_has_won() -> None:
    c = yielded_after_a_stand()
    mine = VACANT.filled_by("n0", MINE)
    c.wake()
    c.settle(B4, mine)
    assert (c.verdict, c.outcome.tenure) == (Verdict.WON, mine)


@pytest.mark.parametrize(("current", "verdict"), [(OTHERS, Verdict.LOST), (MY_OLD, Verdict.HELD)])
def test_a_read_can_find_that_the_proposed_term_belongs_to_another_claim(
    current: Tenure, verdict: Verdict
) -> None:
    c = yielded_after_a_stand()
    c.wake()
    c.settle(B4, current)
    assert (c.verdict, c.outcome.tenure) == (verdict, current)


@pytest.mark.parametrize("current", [MINE_EMPTIED, EMPTIED._replace(after=b""), THIRD])
def test_a_term_after_the_proposed_one_makes_the_outcome_unknown(current: Tenure) -> None:
    c = yielded_after_a_stand()
    c.wake()
    c.settle(B4, current)
    assert c.verdict is Verdict.UNKNOWN
    assert c.outcome.may_take_effect


def test_a_settled_vacancy_after_another_claim_resolves_an_unknown_outcome() -> None:
    c = yielded_after_a_stand()
    c.wake()
    c.settle(B4, EMPTIED)
    assert c.is_in(OperationPhase.PREPARE)
    assert c.c.pending is None
    c.hear_all(*[accepted(B4, EMPTIED, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    mine = EMPTIED.filled_by("n0", MINE)
    assert c.last.tenure == mine
    c.hear_all(*[accepted(c.ballot, mine)] * 2)
    assert (c.verdict, c.outcome.tenure) == (Verdict.WON, mine)


def test_a_recall_recognises_its_own_vacancy_and_the_holder_before() -> None:
    c = recall_again()
    c.settle(B4, OTHERS.emptied(MINE))
    assert c.verdict is Verdict.RECALLED
    assert c.outcome.previous_holder == "n1"


def test_a_recall_recognises_its_own_vacancy_although_another_node_has_filled_it() -> None:
    c = recall_again()
    vacancy = OTHERS.emptied(MINE)
    c.settle(B4, vacancy.filled_by("n2", b"claim-e9"))
    assert (c.verdict, c.outcome.tenure, c.outcome.previous_holder) == (Verdict.RECALLED, vacancy, "n1")


def test_a_recall_reports_the_vacancy_that_another_recall_made() -> None:
    c = recall_again()
    c.settle(B4, EMPTIED)
    assert (c.verdict, c.outcome.tenure) == (Verdict.VACANT, EMPTIED)


def test_a_recall_does_not_touch_a_later_holder() -> None:
    c = recall_again()
    c.settle(B4, THIRD)
    assert c.verdict is Verdict.UNKNOWN


def test_a_later_slot_can_be_won_and_is_kept_in_the_tenure() -> None:
    c = Candidate(slot="8", local=accepted(B1, HAD_7))
    assert isinstance(c.last, Stand)
    assert (c.last.vacancy, c.last.tenure) == (HAD_7, HAD_7.filled_by("n0", MINE, "8"))
    assert c.last.tenure.vacancy_before() == HAD_7


def test_a_held_role_is_reported_as_held_for_any_slot() -> None:
    theirs = VACANT.filled_by("n1", b"claim-e1", "7")
    c = Candidate(slot="7")
    c.hear_all(*[known(B1, theirs)] * 2)
    assert (c.verdict, c.outcome.tenure) == (Verdict.LOST, theirs)


@pytest.mark.parametrize(
    ("vacancy", "verdict"),
    [
        (HAD_7, Verdict.TAKEN),
        (VACANT.filled_by("n0", MINE, "7").emptied(b"claim-r1"), Verdict.UNKNOWN),
        (HAD_7._replace(after=b""), Verdict.UNKNOWN),
    ],
)
def test_a_slot_is_reported_as_taken_only_if_the_winner_is_known(vacancy: Tenure, verdict: Verdict) -> None:
    c = Candidate(slot="7", local=FRESH)
    c.on_reply(0, accepted(ZERO.fast, VACANT.filled_by("n0", MINE, "7"), c.c.ballot))
    for _ in range(PACE.asks):
        c.wake()
    assert c.is_in(OperationPhase.YIELD)
    c.wake()
    c.hear_all(*[known(B3, vacancy)] * 2)
    assert c.verdict is verdict


def test_an_election_can_check_its_slot_without_using_it_yet() -> None:
    c = Candidate(slot="8", leaves_slot_free=True, local=accepted(B1, HAD_7))
    assert c.c.stood == IDLE
    taken = Candidate(slot="7", leaves_slot_free=True, local=accepted(B1, HAD_7))
    taken.settle(B1, HAD_7)
    assert taken.verdict is Verdict.TAKEN


def test_using_a_slot_adds_it_to_the_tenure_that_was_already_won() -> None:
    c = using()
    c.hear_all(*[accepted(B1, IDLE, c.ballot)] * 2)
    used = IDLE._replace(slot="8")
    assert (c.last.tenure, used.vacancy_before()) == (used, HAD_7)
    c.hear_all(*[accepted(c.ballot, used)] * 2)
    assert (c.verdict, c.outcome.tenure) == (Verdict.USED, used)
    again = using()
    again.hear_all(*[accepted(B1, used, again.ballot)] * 2)
    assert again.last.tenure == used, "to try again is harmless"


@pytest.mark.parametrize(
    ("current", "slot", "verdict"),
    [
        (IDLE.emptied(b"claim-r1"), "8", Verdict.GUARD),
        (IDLE.transferred("n0", b"claim-t1"), "8", Verdict.GUARD),
        (IDLE, "7", Verdict.TAKEN),
        (IDLE._replace(slot="9"), "8", Verdict.TAKEN),
    ],
    ids=["it was recalled", "it is over", "the slot was used before", "a later slot was used"],
)
def test_a_failed_slot_claim_leaves_the_tenure_unchanged(
    current: Tenure, slot: str, verdict: Verdict
) -> None:
    c = using(slot)
    c.hear_all(*[accepted(B1, current, c.ballot)] * 2)
    assert c.last.tenure == current
    c.hear_all(*[accepted(c.ballot, current)] * 2)
    assert c.verdict is verdict


def test_a_recall_can_free_the_slot_of_a_command_that_never_began() -> None:
    c = Candidate(Purpose.RECALL, leaves_slot_free=True)
    used = IDLE._replace(claim=b"claim-e9", slot="8")
    c.hear_all(*[accepted(B1, used, c.ballot)] * 2)
    assert c.last.tenure.slot == "7"
