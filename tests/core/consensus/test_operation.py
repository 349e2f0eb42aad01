"""The timing, messages and progress reports of an operation on a role."""

import pytest

from polity_cli.core.consensus import epochs
from polity_cli.core.consensus.machine import Progress
from polity_cli.core.consensus.messages import Accept, Register, Stand
from polity_cli.core.consensus.operation import Purpose
from tests.core.consensus.candidates import (
    B1,
    B2,
    FRESH,
    OTHERS,
    PACE,
    Candidate,
    accepted,
    giving,
    standing,
    yielded_after_a_stand,
)


def test_a_reason_is_sent_only_with_the_operations_own_tenure() -> None:
    c = giving(holder="n9", reason="why not", alive=[0, 1, 2], pace=PACE._replace(reads=1))
    c.hear_all(accepted(B1, OTHERS), Register(B2))
    c.wake()
    c.hear_all(*[accepted(B1, OTHERS, c.ballot)] * 2)
    assert isinstance(c.last, Accept)
    assert (c.last.tenure, c.last.reason) == (OTHERS, "")
    stands = Candidate(Purpose.ELECT, local=FRESH, reason="it is time")
    assert isinstance(stands.last, Stand)
    assert stands.last.reason == "it is time"


def test_waits_grow_with_the_answer_time_up_to_a_limit() -> None:
    quick, slow, slower, dead = (PACE.for_answers_after(s) for s in (0.2, 0.6, 0.9, 60.0))
    assert quick == PACE
    assert 0.6 < slow.ask_again_s < slower.ask_again_s < dead.ask_again_s <= 2.0
    for pace in (slow, slower, dead):
        times = pace.ask_again_s / PACE.ask_again_s
        assert pace.grace_s == pytest.approx(times * PACE.grace_s)
        assert (pace.yield_min_s, pace.yield_max_s) == pytest.approx(
            (times * PACE.yield_min_s, times * PACE.yield_max_s)
        )


def test_pauses_are_short_while_voters_answer_directly() -> None:
    assert PACE.for_answers_after(0.0) == PACE, "not known"
    quick = PACE.for_answers_after(0.003)
    assert quick.ask_again_s == PACE.ask_again_s
    assert quick.grace_s < PACE.grace_s / 5
    assert quick.yield_max_s < PACE.yield_min_s / 5


def test_progress_lists_unresponsive_voters_unless_waiting_for_a_competing_proposer() -> None:
    c = standing(n=5)
    c.hear_all(c.voted(), c.voted())
    assert c.c.progress == Progress("stand", 2, 3, ("n2", "n3", "n4"))
    assert yielded_after_a_stand().c.progress.silent == ()


def test_pages_of_a_newer_voter_list_count_from_any_node() -> None:
    """Its voters may all be new."""
    c = standing()
    op = c.c._replace(record_fetch=epochs.RecordFetch(b"fetching", b"d" * 16))
    stranger = c.answer(9, FRESH)
    assert not op.counts("n9", stranger)
    assert op.counts("n9", stranger._replace(attempt=b"fetching"))
