"""The table that `polity log` prints."""

import pytest

from polity_cli.cli.roles.log import _lines
from polity_cli.core.consensus.history import entry_of
from polity_cli.core.consensus.tenure import LEASED, PAUSED, VACANT, Tenure, marked_claim
from polity_cli.roles.run.slots.attempts import attempt_slot

ONE = VACANT.filled_by("n1", b"claim--1")
THREE = ONE.emptied(b"claim--2").filled_by("n2", b"claim--3")
FIVE = THREE.transferred("n3", b"claim--5")


def shown(*tenures: Tenure) -> list[str]:
    """The first word of each line, the oldest first. The tenures are given in the order of the log."""
    return [line.split()[0] for line in _lines([entry_of(t, 0, is_chosen=True) for t in tenures])]


def test_missing_terms_are_shown_except_the_one_that_a_transfer_skips() -> None:
    assert shown(FIVE, THREE) == ["3", "5"]
    assert shown(FIVE, ONE) == ["1", "...", "5"]
    assert shown(THREE, ONE) == ["1", "...", "3"]


def test_each_slot_shows_when_it_started_and_how_it_ended() -> None:
    begun = VACANT.filled_by("n1", b"claim--1", "2026-12-21")
    ended = entry_of(begun.emptied(b"claim--2"), 60, is_chosen=True, reason="the command ended with 4")
    first, last = _lines([ended, entry_of(begun, 0, is_chosen=True)])
    assert first.endswith("n1      for the slot 2026-12-21")
    assert "the command ended with 4" in last


@pytest.mark.parametrize(
    ("slot", "reason", "details"),
    [
        ("7", "[command 64f2]", "for the slot 7"),
        ("7", "nightly [cron 0 3 * * *; command 64f2]", "nightly; for the slot 7 of '0 3 * * *'"),
        (attempt_slot("7", 2), "[cron #12345678; command 64f2]", "attempt 2 for the slot 7"),
    ],
)
def test_a_job_shows_no_stored_digests(slot: str, reason: str, details: str) -> None:
    entry = entry_of(VACANT.filled_by("n1", b"claim--1", slot), 0, is_chosen=True, reason=reason)
    assert _lines([entry])[0].endswith(f"n1  {details}")


@pytest.mark.parametrize(
    ("node", "is_run", "reason", "details"),
    [
        ("n2", False, "", "by a transfer"),
        ("n2", False, "the lease of the rack ends", "the lease of the rack ends; by a transfer"),
        ("n2", False, "[by node n3]", "transferred by n3"),
        ("n2", True, "moved on request [by node n3]", "moved on request; transferred by n3"),
        (PAUSED, False, "new disk", "new disk; by a pause"),
        ("n2", True, "", "by a failover"),
        ("n2", False, "the lease of n1 was over", "the lease of n1 was over; by a failover"),
        ("n2", False, "the holder was gone for 60 s", "the holder was gone for 60 s; by a failover"),
        (
            "n1",
            True,
            "polity run begins a term of its own",
            "the node already held the role, and began a new term to start running it",
        ),
        ("n1", False, "nightly", "nightly"),
    ],
)
def test_only_a_requested_transfer_is_labelled_as_a_transfer(
    node: str, is_run: bool, reason: str, details: str
) -> None:
    tenure = ONE.transferred(node, marked_claim(b"claim--3", LEASED) if is_run else b"claim--3")
    log = [entry_of(tenure, 0, is_chosen=True, reason=reason), entry_of(ONE, 0, is_chosen=True)]
    assert _lines(log)[-1].endswith(f"{node}  {details}")
