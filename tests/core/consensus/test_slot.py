"""The order of slots, and their syntax."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.slot import MAX_SLOT_BYTES, check_slot, is_after
from polity_cli.errors import BadInput

slots = st.lists(st.sampled_from(["0", "1", "12", "a", "b", "rc", "-", "."]), max_size=6).map("".join)


@pytest.mark.parametrize(
    "in_order",
    [
        ["", "0", "7", "12", "100"],
        ["2026-11-09", "2026-11-24", "2026-12-01", "2027-01-01"],
        ["2026-11-24T03:00Z", "2026-11-24T03:05Z", "2026-11-24T12:00Z", "2026-11-25T00:00Z"],
        ["2026-W9", "2026-W48", "2027-W1"],
        ["build-7", "build-12"],
        ["a", "a1", "b"],
        ["", "rc1", "v1"],
        ["v2.0.0-alpha", "v2.0.0-beta.2", "v2.0.0-rc1", "v2.0.0-rc2", "v2.0.0", "v2.0.0-1", "v2.0.1-rc1"],
        ["2026-11-24-rc1", "2026-11-24", "2026-11-24-2", "2026-11-24-again", "2026-11-25"],
        ["007", "7", "08"],
    ],
)
def test_slots_are_in_natural_order(in_order: list[str]) -> None:
    for one, other in itertools.combinations(in_order, 2):
        assert is_after(other, one), (one, other)
        assert not is_after(one, other), (one, other)


@given(slots, slots, slots)
def test_slots_have_a_total_order(a: str, b: str, c: str) -> None:
    assert is_after(a, b) + is_after(b, a) + (a == b) == 1
    if is_after(a, b) and is_after(b, c):
        assert is_after(a, c)


@pytest.mark.parametrize("slot", ["7", "2026-11-24T03:00Z", "run_1,a=b/c@d+e", "x" * MAX_SLOT_BYTES])
def test_a_valid_slot_is_returned_unchanged(slot: str) -> None:
    assert check_slot(slot) == slot


@pytest.mark.parametrize("slot", ["", " ", "a b", "x" * (MAX_SLOT_BYTES + 1), "é", "७", "a\n", "a;b"])
def test_an_invalid_slot_is_refused_with_an_example(slot: str) -> None:
    with pytest.raises(BadInput, match="invalid slot ID") as caught:
        check_slot(slot)
    assert "2026-11-24" in caught.value.hint


@pytest.mark.parametrize("slot", ["30.11.2026", "12/31/2026", "12/31/26", "1-12-2026", "30.11.2026-2"])
def test_a_date_with_its_year_at_the_end_is_refused_with_the_form_to_use(slot: str) -> None:
    with pytest.raises(BadInput, match="year at the end") as caught:
        check_slot(slot)
    assert "date +%F" in caught.value.hint


@pytest.mark.parametrize("version", ["10.0.20261", "1.2.3026", "1.2-2026", "1.2.26", "26/12/31"])
def test_a_version_is_not_mistaken_for_a_date(version: str) -> None:
    assert check_slot(version) == version
