"""The real code keeps its invariants in every state of the smaller cases; no reduction hides a state.

`python -m tests.proofs.model` explores the same cases and prints a line for each; with `--full` it explores
more.
"""

from typing import NamedTuple

import pytest

from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import Message, Register
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import Tenure
from tests.proofs.model.operations.cases import CI, FULL, Case, elect, query, recall
from tests.proofs.model.operations.reads import check_reads
from tests.proofs.model.operations.small_cases import (
    ELECTION_AND_RECALL,
    ONE_ELECTION,
    OUTLIVED,
    PENDING_VACANCY,
    QUERY_AFTER_MISSED_RECALL,
    SECOND_AT_ONE_VOTER,
    SPLIT_VOTE,
    UNDONE,
)
from tests.proofs.model.operations.space import EVERY, OperationSpace, Reductions
from tests.proofs.model.operations.transitions import ALL, NOT_ANSWERS, NOT_MESSAGES, NOT_READS, Assumptions
from tests.proofs.model.parallel import FLOORS, explore_all
from tests.proofs.model.search import Search
from tests.proofs.model.ways import BOTH, DIRECT, NAMES
from tests.proofs.planted_bugs.registry import all_bugs

QUICK = ("elect+recall",)


def _marks(case):
    if case.name in QUICK:
        return []
    return pytest.mark.slow if FLOORS[case.name] < 10_000 else pytest.mark.release


@pytest.mark.parametrize(
    "case",
    [pytest.param(case, id=case.name, marks=_marks(case)) for case in CI],
)
def test_the_real_code_keeps_all_invariants_in_every_state(case):
    states = 0
    for _, _, found in explore_all([case], processes=1):
        assert not found.violation, "\n".join((found.violation, *found.trace))
        assert found.transitions > found.states
        assert found.lone_runs, "no operation was alone with a quorum"
        assert found.reads, "no read was checked"
        states += found.states
    assert states >= FLOORS[case.name]


class Reached(NamedTuple):
    """What an exploration reached, in values that do not depend on its numbers."""

    ledgers: set[tuple[Register, ...]]
    outcomes: set[tuple[Verdict, Tenure | None, str | None]]
    messages: set[Message]
    denied: set[int]
    """The operations that may have ended without effect in some state, if reads are assumed."""


def _reached(case: Case, assume: Assumptions = ALL, reductions: Reductions = EVERY) -> Reached:
    """What is reached with the last of the case's orders of ballots."""
    space = OperationSpace(case, list(case.orders())[-1], assume=assume, reductions=reductions, traced=True)
    search = Search(space, traced=True)
    search.run()
    ended = space.outcomes | {action.outcome for action in space.actions.items if action.outcome is not None}
    states = list(search.states())
    ops = range(len(case.all_ops)) if assume.reads else ()
    return Reached(
        {tuple(sorted(space.registers(state))) for state in states},
        # With `assume.answers`, an operation that never asked anything does not give up.
        {(o.verdict, o.tenure, o.previous_holder) for o in ended if o.verdict is not Verdict.NO_QUORUM},
        set(space.messages.items),
        {op for op in ops if any(space.progress_of(state, op).denied for state in states)},
    )


@pytest.mark.parametrize("ways", [DIRECT, BOTH], ids=NAMES.get)
def test_operations_on_one_role_reach_the_same_states_over_each_transport(ways):
    """Their messages fit into a Serf query, and a pace only says when a wait ends."""
    assert _reached(OUTLIVED.by(ways), NOT_READS) == _reached(OUTLIVED, NOT_READS)


# The reductions.


@pytest.mark.release
@pytest.mark.parametrize(
    ("case", "assume", "symmetric"),
    [
        (ONE_ELECTION, NOT_READS, False),
        (ONE_ELECTION, Assumptions(answers=False, messages=False, reads=False), True),
        (OUTLIVED, NOT_READS, False),
        (OUTLIVED, Assumptions(messages=False, reads=False), True),
        (OUTLIVED, NOT_ANSWERS, True),
        (UNDONE, Assumptions(messages=False, reads=False), True),
        (ONE_ELECTION, ALL, False),
        (OUTLIVED, ALL, False),
        (ONE_ELECTION, NOT_MESSAGES, True),
        (UNDONE, NOT_MESSAGES, True),
    ],
)
def test_the_same_states_are_reached_without_an_assumption(case, assume, symmetric):
    reduced = _reached(case, ALL._replace(reads=assume.reads))
    assert _reached(case, assume, EVERY._replace(symmetric=symmetric)) == reduced
    assert len(reduced.ledgers) >= 10


@pytest.mark.release
@pytest.mark.parametrize(
    "case", [ONE_ELECTION, OUTLIVED, UNDONE, SECOND_AT_ONE_VOTER, SPLIT_VOTE], ids=lambda case: case.name
)
@pytest.mark.parametrize("reduction", ["dead_votes", "hopeless_operations"])
def test_the_same_states_are_reached_without_pruning(case, reduction):
    assert _reached(case) == _reached(case, reductions=EVERY._replace(**{reduction: False}))


@pytest.mark.release
@pytest.mark.parametrize(
    "case",
    [
        ONE_ELECTION,
        OUTLIVED,
        UNDONE,
        QUERY_AFTER_MISSED_RECALL,
        PENDING_VACANCY,
        SPLIT_VOTE,
        ELECTION_AND_RECALL,
    ],
    ids=lambda case: case.name,
)
def test_nothing_is_missed_where_reads_and_endings_take_no_steps(case):
    """More may be reached: what is chosen is announced at once, and a read finds whatever it might."""
    with_steps, without = _reached(case, NOT_READS), _reached(case)
    for reached, expected in zip(without, with_steps, strict=True):
        assert reached >= expected
    assert len(without.ledgers) >= 10


def test_the_checker_finds_injected_bugs_that_treat_an_undecided_read_as_decided(monkeypatch):
    space = OperationSpace(ONE_ELECTION, next(ONE_ELECTION.orders()))
    Search(space, traced=False).run()
    shown = {voter.register._replace(promised=ZERO) for voter in space.voters.items}
    tried, problem = check_reads(space.rules, shown)
    assert tried > 20
    assert not problem
    planted = [bug for name, bug in all_bugs().items() if name.startswith("settled_by_")]
    assert len(planted) == 4
    for bug in planted:
        with monkeypatch.context() as patch:
            bug.plant(patch)
            assert check_reads(space.rules, shown)[1], bug.name


def test_all_ballot_orders_are_explored_up_to_symmetry():
    def count(*ops):
        return len(list(Case("", 3, ops).orders()))

    assert count(elect("E0", 0), elect("E1", 1)) == 1
    assert count(elect("E", 0), recall("R")) == 2
    assert count(elect("E0", 0), elect("E1", 1), recall("R")) == 3
    assert count(elect("E", 0), recall("R"), query("Q")) == 6
    assert count(elect("E", 0, 2), recall("R")) == 3


def test_a_case_reports_its_bounds():
    for case in (*CI, *FULL):
        assert case.bound.startswith("; one ballot each") != ("-again" in case.name)
