"""The names of attempts."""

from itertools import pairwise

import pytest

from polity_cli.core.consensus.slot import check_slot, is_after
from polity_cli.roles.run.reasons import ended_with
from polity_cli.roles.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.roles.run.slots.runs import slot_runs, with_missed
from tests.roles.run.slots.logs import log


@pytest.mark.parametrize(
    ("slot", "following"),
    [("2026-11-24T03:00Z", "2026-11-24T03:01Z"), ("5", "5.1"), ("v2.0.0-rc1", "v2.0.0"), ("a-9", "a-10")],
)
def test_attempts_sort_between_their_slot_and_the_next(slot: str, following: str) -> None:
    names = [check_slot(attempt_slot(slot, attempt)) for attempt in range(1, 13)]
    assert names[:2] == [slot, f"{slot}+try2"]
    assert all(is_after(later, earlier) for earlier, later in pairwise([*names, following]))
    assert list(map(split_attempt, names)) == [(slot, attempt) for attempt in range(1, 13)]


@pytest.mark.parametrize("slot", ["", "7+try1", "7+try02", "7+try", "+try2"])
def test_a_slot_without_an_attempt_suffix_is_the_first_attempt(slot: str) -> None:
    assert split_attempt(slot) == (slot, 1)


def test_a_slot_has_a_run_for_each_attempt() -> None:
    runs = with_missed(slot_runs(log(("7", ended_with(1)), ("7+try2", ended_with(0)))), ["8", "7"])
    assert [(run.slot, run.attempt, run.exit_code) for run in runs] == [
        ("8", 1, None),
        ("7", 2, 0),
        ("7", 1, 1),
    ]
