"""Rolled-back ledgers are rejected once they show a lower serial number, and intact ones never are."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.rollback import (
    ROLLED_BACK,
    SERIAL_ENTRY_BYTES,
    RollbackDetector,
    rollback_advice,
    serials_for,
)

V1, V2 = b"voter--1", b"voter--2"
FIRST, SECOND = b"question", b"another-"


def reply(question: bytes, voter: bytes, serial: int) -> m.Reply:
    return m.Holding(question, voter, b"", 0, b"", False, serial)


def asked(*questions: bytes, remembered: dict[tuple[str, bytes], int] | None = None) -> RollbackDetector:
    detector = RollbackDetector(remembered or {})
    for question in questions:
        detector.asked(question)
    return detector


def test_a_serial_number_lower_than_the_one_known_before_the_request_shows_a_rollback() -> None:
    detector = asked(FIRST, remembered={("n1", V1): 5})
    assert not detector.check("n1", reply(FIRST, V1, 4))
    assert detector.found == {"n1": V1}
    assert detector.new_serials() == {("n1", V1): ROLLED_BACK}


def test_an_equal_or_higher_serial_number_shows_no_rollback() -> None:
    detector = asked(FIRST, remembered={("n1", V1): 5})
    assert detector.check("n1", reply(FIRST, V1, 5))
    assert detector.new_serials() == {}, "nothing grew, nothing to write"
    assert detector.check("n1", reply(FIRST, V1, 8))
    assert detector.new_serials() == {("n1", V1): 8}
    assert not detector.found


def test_answers_to_one_request_may_arrive_in_any_order() -> None:
    detector = asked(FIRST)
    assert detector.check("n1", reply(FIRST, V1, 9))
    assert detector.check("n1", reply(FIRST, V1, 3))
    assert detector.new_serials() == {("n1", V1): 9}


def test_a_late_answer_to_an_earlier_request_does_not_indicate_a_rollback() -> None:
    detector = asked(FIRST, SECOND)
    assert detector.check("n1", reply(SECOND, V1, 9))
    assert detector.check("n1", reply(FIRST, V1, 3))


def test_a_lower_serial_number_in_answer_to_a_later_request_shows_a_rollback() -> None:
    detector = asked(FIRST)
    assert detector.check("n1", reply(FIRST, V1, 9))
    detector.asked(SECOND)
    assert not detector.check("n1", reply(SECOND, V1, 8))


def test_a_repeated_request_counts_from_when_it_was_first_sent() -> None:
    """The answer may be to the first copy of the question."""
    detector = asked(FIRST, SECOND)
    detector.check("n1", reply(SECOND, V1, 9))
    detector.asked(FIRST)
    assert detector.check("n1", reply(FIRST, V1, 3))


def test_an_answer_to_an_unknown_request_does_not_indicate_a_rollback() -> None:
    detector = asked(remembered={("n1", V1): 5})
    assert detector.check("n1", reply(FIRST, V1, 4))


def test_a_ledger_copy_on_another_node_does_not_affect_the_original() -> None:
    detector = asked(FIRST, remembered={("n1", V1): 5})
    assert detector.check("n2", reply(FIRST, V1, 2))
    assert detector.check("n3", reply(FIRST, V1, 50))
    detector.asked(SECOND)
    assert detector.check("n1", reply(SECOND, V1, 6))
    assert not detector.found


def test_a_new_voter_on_the_node_of_a_rolled_back_one_counts() -> None:
    detector = asked(FIRST, remembered={("n1", V1): ROLLED_BACK})
    assert detector.check("n1", reply(FIRST, V2, 1))


def test_a_rolled_back_voter_stays_rejected_however_high_its_serial_number_grows() -> None:
    detector = asked(FIRST, remembered={("n1", V1): 5})
    detector.check("n1", reply(FIRST, V1, 4))
    assert not detector.check("n1", reply(FIRST, V1, 6))
    later = asked(SECOND, remembered=detector.new_serials())
    assert later.has("n1", V1)
    assert not later.check("n1", reply(SECOND, V1, 1000))
    assert not later.check("n1", reply(FIRST, V1, 1000)), "whichever question it answers"
    assert later.new_serials() == {}


@pytest.mark.slow
@given(
    remembered=st.integers(0, 3),
    steps=st.lists(st.tuples(st.integers(0, 3), st.integers(0, 2)), min_size=1, max_size=20),
    order=st.randoms(use_true_random=False),
)
def test_a_voter_that_was_never_rolled_back_is_never_refused(
    remembered: int, steps: list[tuple[int, int]], order: object
) -> None:
    """Questions are sent while the serial grows. Answers arrive in any order, some twice, some never."""
    detector = RollbackDetector({("n1", V1): remembered})
    serial = remembered
    under_way: list[m.Reply] = []
    for number, (grows, heard) in enumerate(steps):
        question = number.to_bytes(8)
        detector.asked(question)
        serial += grows
        under_way += [reply(question, V1, serial)] * 2
        for at in [reply(n.to_bytes(8), V1, serial) for n in range(number)]:
            under_way.append(at)  # the answer to a delayed copy of an earlier question
        order.shuffle(under_way)
        for _ in range(heard):
            assert detector.check("n1", under_way.pop())
    assert all(detector.check("n1", answer) for answer in under_way)
    assert not detector.found


@given(seen=st.integers(1, 9), missing=st.integers(1, 9), late=st.integers(0, 9))
def test_a_rolled_back_voter_is_refused_as_soon_as_it_shows_a_lower_serial_number(
    seen: int, missing: int, late: int
) -> None:
    detector = asked(FIRST)
    detector.check("n1", reply(FIRST, V1, seen))
    detector.asked(SECOND)
    shown = max(0, seen - missing)
    assert not detector.check("n1", reply(SECOND, V1, shown))
    assert not detector.check("n1", reply(SECOND, V1, seen + late))


def test_each_voter_is_sent_only_its_own_highest_serial_number() -> None:
    detector = asked(FIRST, remembered={("n1", V1): 5, ("n2", V2): ROLLED_BACK})
    detector.check("n1", reply(FIRST, V1, 8))
    detector.check("n3", reply(FIRST, V1, 2**62))
    detector.check("n4", reply(FIRST, V2, 0))
    serial_entries = detector.serial_entries()
    assert all(len(each) == SERIAL_ENTRY_BYTES for each in serial_entries)
    joined = b"".join(serial_entries)
    assert list(serials_for(("n1", V1), joined)) == [8]
    assert list(serials_for(("n3", V1), joined)) == [2**62], "a copy on another node counts as another voter"
    assert [list(serials_for(source, joined)) for source in (("n2", V2), ("n4", V2), ("n1", V2))] == [
        [],
        [],
        [],
    ]


def test_a_voter_that_reports_its_own_rollback_is_rejected_permanently() -> None:
    detector = asked(FIRST)
    assert detector.check("n1", m.Refusal(FIRST, V1, b"", 0, b"", m.OTHER_POLITY, 7))
    assert not detector.check("n1", m.Refusal(FIRST, V1, b"", 0, b"", m.ROLLED_BACK, 7))
    assert detector.new_serials() == {("n1", V1): ROLLED_BACK}
    assert not detector.check("n1", reply(FIRST, V1, 9))


def test_the_recovery_hint_includes_the_nodes_and_the_command() -> None:
    assert rollback_advice(["n3"]).startswith("n3: its ledger was rolled back")
    assert "`polity voters add n1 n3`" in rollback_advice(["n3", "n1"])
