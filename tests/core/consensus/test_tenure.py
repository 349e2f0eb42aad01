"""The chain of tenures, and the names of roles."""

import pytest

from polity_cli.core.consensus.tenure import (
    MAX_REASON_BYTES,
    MAX_ROLE_BYTES,
    VACANT,
    Tenure,
    check_name,
    check_role,
    usable_reason,
)
from polity_cli.errors import BadInput


def test_terms_grow_through_holders_and_vacancies() -> None:
    first = VACANT.filled_by("n0", b"claim-e0")
    vacant = first.emptied(b"claim-r0")
    second = vacant.filled_by("n1", b"claim-e1")
    assert [t.term for t in (VACANT, first, vacant, second)] == [0, 1, 2, 3]
    assert [t.is_vacant for t in (VACANT, first, vacant, second)] == [True, False, True, False]
    assert (second.holder, second.claim) == ("n1", b"claim-e1")


def test_the_preceding_vacancy_can_be_reconstructed_from_a_tenure() -> None:
    vacant = Tenure(4, None, b"claim-r1")
    assert vacant.filled_by("n0", b"claim-e0").vacancy_before() == vacant
    assert VACANT.filled_by("n0", b"claim-e0").vacancy_before() == VACANT


def test_a_slot_is_kept_through_vacancies_and_elections_without_a_slot() -> None:
    vacant = VACANT.filled_by("n0", b"claim-e0", "7").emptied(b"claim-r0")
    assert (vacant.slot, vacant.after_slot) == ("7", "")
    unslotted = vacant.filled_by("n1", b"claim-e1")
    assert (unslotted.slot, unslotted.after_slot) == ("7", "7")
    assert unslotted.vacancy_before() == vacant
    later = unslotted.emptied(b"claim-r1").filled_by("n2", b"claim-e2", "8")
    assert (later.slot, later.vacancy_before().slot) == ("8", "7")
    assert (later.emptied(b"claim-r2").slot, later.emptied(b"claim-r2", spares_slot=True).slot) == ("8", "7")
    assert [later.has_had(slot) for slot in ("", "7", "8", "9")] == [False, True, True, False]
    assert not VACANT.has_had("0")


def test_a_tenure_shows_which_of_two_vacancies_it_fills() -> None:
    one, other = Tenure(2, None, b"claim-r0"), Tenure(2, None, b"claim-r1")
    assert one.filled_by("n0", b"e") != other.filled_by("n0", b"e")


def test_a_tenure_has_a_short_string_form() -> None:
    assert str(VACANT) == "term 0 vacant"
    assert str(Tenure(3, "n1", b"c")) == "term 3 n1"


@pytest.mark.parametrize(
    "name", ["a", "backup", "leader of the pack", "größe", "x" * MAX_ROLE_BYTES, "a/b:c"]
)
def test_a_valid_role_name_is_returned_unchanged(name: str) -> None:
    assert check_role(name) == name


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("", "is empty"),
        ("x" * (MAX_ROLE_BYTES + 1), "129 bytes long, but the maximum is 128"),
        ("ü" * 65, "130 bytes long"),
        ("a\nb", "control character"),
        ("a\tb", "control character"),
        ("a\x7fb", "control character"),
        ("a\x85b", "control character"),
        (" a", "begins or ends with whitespace"),
        ("a\u3000", "begins or ends with whitespace"),
        ("a\udcffb", "not valid UTF-8"),
    ],
)
def test_an_invalid_role_name_is_refused_with_the_reason_and_a_hint(name: str, why: str) -> None:
    with pytest.raises(BadInput, match=why) as caught:
        check_role(name)
    assert str(caught.value).startswith("the role name ")
    assert caught.value.hint


def test_the_error_says_which_kind_of_name_is_invalid() -> None:
    with pytest.raises(BadInput, match="the holder is empty"):
        check_name("", "holder", 10)


def test_a_transfer_is_a_recall_and_an_election_in_one() -> None:
    held = VACANT.filled_by("n0", b"claim-e0", "7")
    given = held.transferred("n1", b"claim-t0")
    assert (given.term, given.holder, given.claim, given.slot) == (3, "n1", b"claim-t0", "7")
    assert given.vacancy_before() == held.emptied(b"claim-t0")
    assert given.has_had("7")


def test_a_preceding_released_vacancy_can_be_reconstructed_from_a_tenure() -> None:
    released = VACANT.filled_by("n0", b"claim-e0").emptied(b"claim-r0", released=True)
    assert released.released
    filled = released.filled_by("n1", b"claim-e1")
    assert filled.released
    assert filled.vacancy_before() == released
    assert not filled.emptied(b"claim-r1").released
    assert not filled.transferred("n2", b"claim-t0").released


@pytest.mark.parametrize(
    ("given", "usable"),
    [
        ("", ""),
        ("kernel upgrade", "kernel upgrade"),
        (" two\nlines\t\x00here ", "two lines here"),
        ("é" * 60, "é" * 48 + "..."),
        ("caf\udce9", "caf"),
    ],
)
def test_a_reason_is_shortened_to_fit(given: str, usable: str) -> None:
    assert usable_reason(given) == usable
    assert len(usable.encode()) <= MAX_REASON_BYTES
