"""The voter set checker rejects each bad history for the right reason, and accepts good ones."""

import pytest

from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.voter_lists import Seen, check_voter_lists, seen


def shown(epoch: int, voters: str, started: float = 0.0) -> Seen:
    return Seen("voters", "n1", started, started + 1, epoch, frozenset(voters))


def changed(epoch: int, started: float, ended: float) -> Seen:
    return Seen("voters sync", "n1", started, ended, epoch, changed=True)


def test_voter_lists_may_be_reported_late_and_with_gaps():
    check_voter_lists(
        [
            shown(1, "abc", 50.0),
            shown(2, "abcd"),
            shown(3, "abcd"),
            shown(3, "abcd", 9.0),
            shown(6, "abcdef"),
            shown(7, "bcdef"),
            changed(3, 0.0, 5.0),
            changed(7, 4.0, 9.0),
            changed(5, 4.5, 8.0),
        ]
    )


@pytest.mark.parametrize(
    ("history", "reason"),
    [
        ([shown(3, "abc"), shown(3, "abd")], "two records"),
        ([shown(1, "abc"), shown(2, "bcd")], "without some"),
        ([shown(2, "abc"), shown(3, "abcd")], "without some"),
        ([shown(1, "abc"), shown(2, "abcd"), shown(3, "abc")], "without some"),
        ([changed(2, 0.0, 1.0)], "ended in a joint epoch"),
        ([changed(5, 0.0, 1.0), changed(3, 1.5, 2.0)], "to an older epoch"),
    ],
)
def test_the_checker_reports_the_violation_in_an_invalid_voter_list_history(history, reason):
    with pytest.raises(Violation, match=reason):
        check_voter_lists(history)


def test_an_unexpected_exit_code_is_rejected_and_a_failure_reports_nothing():
    failure = {"command": "voters", "outcome": "error", "error": "x", "hint": "", "exit_code": 5}
    assert seen("voters", "n1", 0.0, 1.0, 5, failure) is None
    assert seen("voters", "n1", 0.0, 1.0, -9, {}) is None
    with pytest.raises(Violation, match="no answer at all"):
        seen("voters", "n1", 0.0, 1.0, 1, failure)
    with pytest.raises(Violation, match="not the promised JSON"):
        seen("voters", "n1", 0.0, 1.0, 0, {"command": "voters"})
