"""A voter counts as unable to vote only after a long, unbroken series of failed checks."""

import pytest

from polity_cli.core.membership.policy import PROBATION_S, UNABLE_GRACE_S
from polity_cli.core.membership.voter_health import CHECK_EVERY_S, NO_FINDINGS

GOOD, BAD, ABSENT = {"n1": True}, {"n1": False}, {}


def checked(health, result, seconds=CHECK_EVERY_S, *, voters=("n1",), members=("n1",)):
    for _ in range(round(seconds / CHECK_EVERY_S)):
        health = health.after_check(result, voters=voters, members=members, elapsed_s=CHECK_EVERY_S)
    return health


def test_the_grace_period_starts_at_the_first_failed_check():
    health = checked(NO_FINDINGS, BAD, UNABLE_GRACE_S)
    assert not health.overdue
    assert checked(health, BAD).overdue == {"n1"}


@pytest.mark.parametrize("result", [GOOD, ABSENT])
def test_any_other_result_ends_a_fault(result):
    assert checked(checked(NO_FINDINGS, BAD, 2 * UNABLE_GRACE_S), result) == NO_FINDINGS


def test_the_time_for_which_the_observer_was_suspended_does_not_count():
    health = checked(NO_FINDINGS, BAD).after_check(BAD, voters=["n1"], members=["n1"], elapsed_s=3600)
    assert not health.overdue


def test_only_a_node_that_was_replaced_after_several_failed_checks_is_on_probation():
    once = checked(NO_FINDINGS, BAD)
    assert not once.on_probation(voters=[])
    assert not checked(once, BAD).on_probation(voters=["n1"])
    assert checked(once, BAD).on_probation(voters=[]) == {"n1"}


@pytest.mark.parametrize("setback", [BAD, ABSENT])
def test_a_probation_ends_after_unbroken_work_or_when_serf_forgets_the_node(setback):
    health = checked(checked(NO_FINDINGS, BAD, UNABLE_GRACE_S), GOOD, PROBATION_S / 2, voters=[])
    health = checked(checked(health, setback, voters=[]), GOOD, PROBATION_S - CHECK_EVERY_S, voters=[])
    assert health.on_probation([]) == {"n1"}
    assert not checked(health, GOOD, voters=[]).on_probation([])
    assert not checked(health, ABSENT, voters=[], members=[]).on_probation([])
