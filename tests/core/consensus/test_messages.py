"""Batch messages, and the texts of refusals."""

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.tenure import VACANT


def test_every_reason_to_refuse_has_a_text() -> None:
    reasons = {
        m.NOT_BOOTSTRAPPED,
        m.BOOTSTRAPPED,
        m.OTHER_POLITY,
        m.OLD_EPOCH,
        m.BEHIND,
        m.NO_RECORD,
        m.UNUSABLE,
    }
    reasons.add(m.ROLLED_BACK)
    assert set(m.REASONS) == reasons
    assert len(set(m.REASONS.values())) == len(reasons) == 8


def test_a_batch_message_expands_to_one_message_per_role() -> None:
    head, ballot, held = (
        (b"attempt!", b"polity-1", 2),
        Ballot(3, b"attempt!"),
        VACANT.filled_by("n1", b"claim--1"),
    )
    assert m.PrepareMany(*head, ballot, ("a", "b")).parts == (
        m.Prepare(*head, "a", ballot),
        m.Prepare(*head, "b", ballot),
    )
    assert m.AcceptMany(*head, ballot, (("a", held), ("b", VACANT))).parts == (
        m.Accept(*head, "a", ballot, held),
        m.Accept(*head, "b", ballot, VACANT),
    )
