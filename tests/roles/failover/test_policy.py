"""When a node replaces a holder or requests a vacant role, as a function of what it observes."""

import pytest

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus.tenure import VACANT, Tenure
from polity_cli.roles.failover.policy import (
    ATTEMPT_S,
    MAX_BLIND_S,
    MAX_GAP_S,
    SETTLE_S,
    UNLISTED_DELAY_S,
    VACANCY_DELAY_S,
    Action,
    HolderState,
    Observation,
    RoleView,
    back_off,
    next_action,
    stagger_s,
    update,
)

HELD = Tenure(7, "n1", b"claim---")
EMPTY = HELD.emptied(b"claim-2-")
POLICY = FailoverPolicy("job", takeover_delay=10.0)
LONG_AGO = -1000.0


def view_after(*observations: tuple[float, Observation | str | None], node: str = "n2") -> RoleView:
    """The view after these observations; a word is Serf's status of the holder of HELD."""
    view = None
    for now_s, seen in observations:
        view = update(view, seen if isinstance(seen, Observation) else Observation(HELD, seen), node, now_s)
    assert view is not None
    return view


def action(
    view: RoleView, policy: FailoverPolicy = POLICY, *, turn_s: float = 0.0, quorum_since_s: float = LONG_AGO
) -> object:
    return next_action(view, policy, stagger_s=turn_s, quorum_since_s=quorum_since_s)


def every_second(status: str, start_s: int, end_s: int) -> list[tuple[float, str]]:
    return [(float(at_s), status) for at_s in range(start_s, end_s + 1)]


@pytest.mark.parametrize("status", ["alive", "leaving"])
def test_a_holder_whose_node_is_alive_keeps_the_role(status: str) -> None:
    view = view_after((0.0, status))
    assert (view.state, action(view)) == (HolderState.HELD, None)


@pytest.mark.parametrize("status", ["failed", "left"])
def test_a_lost_holder_is_replaced_after_the_delay_and_the_nodes_turn(status: str) -> None:
    view = view_after((100.0, status), (101.0, status))
    assert action(view) == (Action.REPLACE, 110.0)
    assert action(view, turn_s=0.5) == (Action.REPLACE, 110.5)
    assert action(view, POLICY._replace(takeover_delay=0)) == (Action.REPLACE, 100.0)


def test_the_delay_does_not_restart_as_a_holder_goes_from_failed_to_left_to_unlisted() -> None:
    view = view_after((100.0, "failed"), (101.0, "left"), (102.0, None))
    assert view.state is HolderState.UNLISTED
    assert action(view, POLICY._replace(takeover_delay=30.0)) == (Action.REPLACE, 130.0)


def test_an_unlisted_holder_is_given_time_because_serf_may_not_have_heard_of_it_yet() -> None:
    view = view_after((100.0, None))
    assert action(view, POLICY._replace(takeover_delay=0)) == (Action.REPLACE, 100.0 + UNLISTED_DELAY_S)
    assert action(view, POLICY._replace(takeover_delay=50.0)) == (Action.REPLACE, 150.0)


def test_a_holder_that_returns_and_fails_again_is_given_the_whole_delay_again() -> None:
    view = view_after(*every_second("failed", 100, 109), (109.5, "alive"))
    assert action(view) is None
    view = update(view, Observation(HELD, "failed"), "n2", 109.9)
    assert action(view) == (Action.REPLACE, 119.9)


def test_a_new_term_restarts_the_delay() -> None:
    next_term = HELD._replace(term=9)
    view = view_after(*every_second("failed", 100, 109), (109.5, Observation(next_term, "failed")))
    assert (view.tenure, action(view)) == (next_term, (Action.REPLACE, 119.5))


def test_after_a_long_gap_without_observations_the_delay_restarts() -> None:
    view = view_after((100.0, "failed"), (100.0 + MAX_GAP_S + 1, "failed"))
    assert action(view) == (Action.REPLACE, 100.0 + MAX_GAP_S + 1 + 10.0)


def test_no_holder_is_replaced_until_a_quorum_has_been_alive_for_a_while() -> None:
    view = view_after((100.0, "failed"))
    assert action(view, quorum_since_s=104.0) == (Action.REPLACE, 110.0)
    assert action(view, quorum_since_s=108.0) == (Action.REPLACE, 108.0 + SETTLE_S)
    at_once = POLICY._replace(takeover_delay=0)
    assert action(view, at_once, quorum_since_s=99.0) == (Action.REPLACE, 99.0 + SETTLE_S)


def test_after_a_gap_of_some_seconds_the_delay_restarts_but_failures_still_count() -> None:
    """The holder may have been back in the meantime, and its command may run since then."""
    before = view_after((100.0, "failed"), (100.0 + MAX_BLIND_S, "failed"))
    assert action(before) == (Action.REPLACE, 110.0)
    after = update(back_off(before, 104.5), Observation(HELD, "failed"), "n2", 110.0)
    assert action(after) == (Action.REPLACE, 120.0)
    assert after.failures == 1
    vacant = view_after((100.0, Observation(EMPTY, None)), (110.0, Observation(EMPTY, None)))
    assert action(vacant) == (Action.ELECT, 102.0), "a vacancy cannot end without a new term"


def test_a_candidate_requests_a_vacant_role_after_a_short_delay() -> None:
    view = view_after((0.0, "alive"), (5.0, Observation(EMPTY, None)))
    assert action(view) == (Action.ELECT, 5.0 + VACANCY_DELAY_S)
    assert action(view, turn_s=0.25, quorum_since_s=5.0) == (Action.ELECT, 5.25 + VACANCY_DELAY_S)
    never_held = view_after((5.0, Observation(VACANT, None)))
    assert action(never_held) == (Action.ELECT, 5.0 + VACANCY_DELAY_S)


def test_the_previous_holder_lets_the_others_go_first() -> None:
    empty = Observation(EMPTY, None)
    view = view_after((0.0, "alive"), (5.0, empty), (6.0, empty), node="n1")
    assert action(view) == (Action.ELECT, 5.0 + 2 * VACANCY_DELAY_S)


def test_candidate_and_recall_can_be_disabled_separately() -> None:
    gone, vacant = view_after((0.0, "failed")), view_after((0.0, Observation(EMPTY, None)))
    only_recall = POLICY._replace(candidate=False)
    assert (action(gone, only_recall), action(vacant, only_recall)) == ((Action.REPLACE, 10.0), None)
    only_stand = POLICY._replace(recall=False)
    assert (action(gone, only_stand), action(vacant, only_stand)) == (None, (Action.ELECT, VACANCY_DELAY_S))


def test_takeover_is_delayed_while_another_node_runs_an_election() -> None:
    failed, changed = (Observation(HELD, "failed", register) for register in ("register", "changed"))
    view = view_after(*((float(at_s), failed) for at_s in range(100, 110)), (109.9, changed))
    assert action(view) == (Action.REPLACE, 109.9 + ATTEMPT_S)
    view = update(view, changed, "n2", 110.5)
    assert action(view) == (Action.REPLACE, 109.9 + ATTEMPT_S)
    emptied = view_after(
        (0.0, Observation(HELD, "alive", "register")), (5.0, Observation(EMPTY, None, "changed"))
    )
    assert action(emptied) == (Action.ELECT, 5.0 + VACANCY_DELAY_S), "the recall itself is no attempt"


def test_the_pause_doubles_after_each_failed_attempt() -> None:
    view = view_after((0.0, "failed"))
    pauses = []
    for _ in range(8):
        view = back_off(view, 100.0)
        found = action(view)
        assert isinstance(found, tuple)
        pauses.append(found[1] - 100.0)
    assert pauses == [1.0, 2.0, 4.0, 8.0, 16.0, 30.0, 30.0, 30.0]
    assert action(view, turn_s=20.0) == (Action.REPLACE, 130.0), "the turn is not waited for again"
    assert update(view, Observation(HELD, "alive"), "n2", 1.0).failures == 0


def test_after_an_attempt_by_another_node_the_turns_apply_again() -> None:
    changed = Observation(HELD, "failed", "changed")
    view = view_after((100.0, Observation(HELD, "failed", "register")), (101.0, changed))
    view = update(view, changed, "n2", 150.0)._replace(since_s=0.0)
    assert [action(view, turn_s=turn_s) for turn_s in (0.0, 0.25, 0.5)] == [
        (Action.REPLACE, 101.0 + ATTEMPT_S + turn_s) for turn_s in (0.0, 0.25, 0.5)
    ]


@pytest.mark.parametrize("count", [2, 3, 5, 40, 200])
def test_few_nodes_get_their_turn_before_they_learn_of_the_first_attempt(count: int) -> None:
    nodes = {f"n{number}" for number in range(1, count + 1)}
    for role in ("job", "primary", "x"):
        turns = sorted(stagger_s(node, nodes, role, 0) for node in nodes)
        assert turns[:4] == pytest.approx([0.0, 0.75, 1.0425, 1.25][:count], abs=0.0001)
        assert len(set(turns)) == count
        assert [sum(turn < at_s for turn in turns) for at_s in (1.5, 2.0, 2.5)] == [
            min(count, most) for most in (5, 11, 22)
        ]
        assert turns[-1] < 4.5
        next_priority_s = min(stagger_s(node, nodes, role, 1) for node in nodes)
        assert next_priority_s - turns[-1] == pytest.approx(0.75)


def test_the_roles_of_one_machine_do_not_all_move_to_the_same_node() -> None:
    nodes = {f"n{number}" for number in range(1, 6)}
    firsts = {min(nodes, key=lambda node: stagger_s(node, nodes, role, 0)) for role in "abcde"}
    assert firsts == nodes
    assert stagger_s("n9", nodes, "job", 0) < 1.5, "a node that does not see itself alive has a turn too"
