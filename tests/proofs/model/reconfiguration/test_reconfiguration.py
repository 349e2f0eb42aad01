"""The real code keeps its invariants in every state of small voter changes; no reduction hides a state.

`python -m tests.proofs.model` explores the same cases and prints a line for each; with `--full` it explores
more.
"""

import pytest

from polity_cli.core.consensus.ballot import ZERO
from tests.proofs.model import parallel
from tests.proofs.model.parallel import explore_all
from tests.proofs.model.reconfiguration.cases import (
    CI,
    FLOORS,
    FULL,
    JOINT,
    STANDS,
    across,
    elect,
    recall,
)
from tests.proofs.model.reconfiguration.space import ReconfigurationSpace
from tests.proofs.model.reconfiguration.unreduced import Reached, reached
from tests.proofs.model.search import explore
from tests.proofs.model.ways import BOTH

QUICK = STANDS["1-3"]


def _marks(case):
    if case == QUICK:
        return []
    return pytest.mark.slow if FLOORS[case.name] < 3_000 else pytest.mark.release


@pytest.mark.parametrize(
    "case",
    [pytest.param(case, id=case.name, marks=_marks(case)) for case in CI],
)
def test_a_voter_change_keeps_all_invariants_in_every_state(case):
    states = 0
    for _, _, found in explore_all([case], processes=1):
        assert not found.violation, "\n".join((found.violation, *found.trace))
        assert found.reads, "no read was checked"
        states += found.states
    assert states >= FLOORS[case.name]


def test_every_case_has_a_minimum_size_and_a_unique_name():
    names = [case.name for case in (*parallel.CI, *parallel.FULL)]
    assert len(names) == len(set(names))
    assert set(parallel.FLOORS) == set(names)


def test_a_truncated_case_is_reported_as_such():
    for case in (*CI, *FULL):
        assert ("the first" in case.bound) == (case.limit is not None)
    assert all(case.limit is None for case in CI)


def test_an_exploration_stops_at_its_limit():
    case = STANDS["3-others"]
    space = ReconfigurationSpace(case, next(case.orders()))
    assert explore(space, limit=300).states in range(300, 400)


ALONE = across("1-3", "one alone", elect("A", 0, 1, stands=True))
UNTIL = across("1-3", "one in two epochs", elect("A", 0, 1, 2))
TWO_WAYS = across("1-other", "one by both ways", elect("A", 0, 1)).by(BOTH)
EMPTIED = across("3-1", "a recall of nothing", recall("R", 2))


@pytest.mark.release
@pytest.mark.parametrize("case", [ALONE, UNTIL, EMPTIED, TWO_WAYS], ids=lambda case: case.name)
def test_state_space_reductions_reach_the_same_results_with_fewer_states(case):
    for order in case.orders():
        full, reduced = reached(case, order, reduced=False), reached(case, order, reduced=True)
        assert _without_count(full) == _without_count(reduced)
        assert full.states > reduced.states > 10


def _without_count(it: Reached) -> Reached:
    return it._replace(states=0)


def test_nodes_may_vote_before_they_join_the_voter_set():
    """Their votes of the first epoch do not count there, and go with them into the next one."""
    case = STANDS["3-others"]
    space = ReconfigurationSpace(case, next(case.orders()))
    state = space.start()
    seen = {state}
    for _, then in space.acts(state):
        seen |= {then, *(after for _, after in space.acts(then))}
    voted = set()
    for sent, progress, _, *voters in seen:
        for kind, voter in zip(space.kinds, voters, strict=True):
            for after in space.voters.reachable(voter, sent, space.asked(progress)) if kind == 2 else ():
                it = space.voters.voters.items[after]
                voted |= {(vote.epoch, it.epoch) for vote in space.votes.votes_of(it.votes)}
                assert it.epoch or it.role.promised == ZERO
    assert voted >= {(1, 1), (1, 2), (2, 2)}


def test_all_ballot_orders_are_explored_up_to_symmetry():
    assert len(list(STANDS["1-3"].orders())) == 6
    assert len(list(JOINT["1-3"].orders())) == 12
    alike = across("1-3", "alike", elect("A", 0, 2), elect("B", 5, 2))
    assert len(list(alike.orders())) == 3
    assert len(list(alike._replace(highest=(1, 2)).orders())) == 2
