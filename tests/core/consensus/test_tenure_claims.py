"""What a tenure's claim tells about its origin, which determines who may take the role over."""

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.tenure import (
    FORGOTTEN,
    LEASED,
    PINNED,
    VACANT,
    Tenure,
    exited_claim,
    marked_claim,
    rescued_claim,
)
from polity_cli.core.operations.holder_kinds import may_expire

HELD = VACANT.filled_by("n1", b"claim--1")


def test_a_vacancy_keeps_the_exit_code_of_its_command():
    claim = exited_claim(b"claim--2", 7)
    assert len(claim) == ID_BYTES
    assert HELD.emptied(claim).exit_code == 7
    assert HELD.emptied(b"claim--2").exit_code is None


def test_a_holder_is_recognised_by_its_original_term_after_several_rescues():
    tenure = HELD
    assert not tenure.is_rescued
    for term in (1001, 2001):
        claim = rescued_claim(b"a rescue", tenure)
        tenure = Tenure(term, "n1", claim, claim)
        assert tenure.is_rescued_from(HELD.term)
        assert not tenure.is_rescued_from(1001)


def test_only_the_transfer_that_unpins_a_work_lock_ends_a_pin():
    pinned = HELD.transferred("n1", marked_claim(b"claim--2", PINNED))
    assert pinned.transferred("n1", b"claim--3").ends_pin
    assert not pinned.transferred("n1", marked_claim(b"claim--3", PINNED)).ends_pin
    assert not pinned.emptied(b"claim--3").filled_by("n2", b"claim--4").ends_pin
    assert not HELD.transferred("n1", b"claim--3").ends_pin


def test_a_role_that_was_won_without_a_lease_or_a_slot_is_not_taken_for_a_run():
    with_slot = VACANT.filled_by("n1", b"claim--1", "7")
    assert may_expire(with_slot)
    assert may_expire(VACANT.filled_by("n1", marked_claim(b"claim--1", LEASED)))
    assert not may_expire(with_slot.emptied(b"claim--2").filled_by("n1", b"claim--3"))


def test_a_role_is_new_at_a_horizon_but_not_after_it_was_forgotten():
    assert VACANT.is_initial
    assert horizon.vacancy(horizon.at(5, 1000)).is_initial
    assert not HELD.emptied(b"claim--2").forgotten(marked_claim(b"claim--3", FORGOTTEN)).is_initial


def test_a_negative_term_from_a_user_matches_no_rescued_holder():
    claim = rescued_claim(b"a rescue", HELD)
    assert not Tenure(1001, "n1", claim, claim).is_rescued_from(-1)


def test_the_vacancy_within_a_transfer_has_its_claim_but_no_lease_or_pin():
    assert not HELD.transferred("n2", marked_claim(b"claim--2", LEASED)).vacancy_before().kind.expires
    assert not HELD.transferred("n1", marked_claim(b"claim--2", PINNED)).vacancy_before().is_pinned


def test_a_vacancy_is_taken_neither_for_a_run_nor_for_a_rescued_holder():
    assert not may_expire(VACANT.filled_by("n1", b"claim--1", "7").emptied(b"claim--2"))
    assert not HELD.emptied(b"claim--2").forgotten(marked_claim(b"claim--3", FORGOTTEN)).is_rescued


def test_a_holder_whose_random_claim_looks_marked_is_an_ordinary_holder():
    assert not VACANT.filled_by("n1", marked_claim(b"claim--1", FORGOTTEN)).is_forgotten
    assert VACANT.filled_by("n1", exited_claim(b"claim--1", 7)).exit_code is None
    assert not VACANT.filled_by("n2", rescued_claim(b"claim--2", HELD)).is_rescued_from(HELD.term)
