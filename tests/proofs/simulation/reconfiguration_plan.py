"""Plans of random schedules in which the voter list changes.

There are one to three coordinators, which want the same voters or different ones. Each runs on some node,
knows the newest voter list or only the first one, and may die after any step. Operations go on all the time.
"""

from collections.abc import Callable, Collection, Sequence
from random import Random

from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES
from tests.proofs.simulation.plan import (
    ROLES,
    NodeEvent,
    Plan,
    PlannedChange,
    PlannedClock,
    PlannedEvent,
    PlannedList,
    PlannedOperation,
    QuietPhase,
    draw_agents,
    draw_clocks,
    draw_events,
    draw_faults,
    draw_operations,
    for_each_way,
)
from tests.proofs.simulator.faults import Caller, Fault, Only, Way
from tests.proofs.simulator.voter_lists import CHANGING, REPLACED, ROLE, node_count, node_of

SPAN_S = 5.0
"""The time in which operations begin; changes begin in the first half of it."""

FIRST_CHANGE = 40
"""The number of a schedule's first change."""
FIRST_LIST = 50


def draw_reconfiguration_plan(seed: int, shape: str, callers: Callable[[], Sequence[Caller]]) -> Plan:
    """The plan of a seed; answers may go astray to any of the `callers`."""
    rng = Random(seed)
    n, voter_lists = node_count(shape), CHANGING[shape]
    roles = (ROLE,) if rng.random() < 0.6 else ROLES[: rng.randrange(2, 4)]
    operations = tuple(
        it._replace(at_s=2 * it.at_s, stale=rng.random() < 0.4)
        for it in draw_operations(rng, n, rng.choice((3, 4, 5, 6)) + len(roles) - 1, roles)
    )
    changes = _random_changes(rng, n, len(voter_lists))
    voters = {voter for each in voter_lists for voter in each.numbers}
    replaced = frozenset(node_of(voter) for voter in voters if voter >= REPLACED)
    events = draw_events(rng, n, 0) + _random_losses(rng, replaced)
    faults = draw_faults(rng, n, callers)
    if rng.random() < 0.5:
        faults = tuple(fault for fault in faults if not _loses_queries_or_answers(fault))
    if agents := draw_agents(rng, n):
        events = (*events, *agents)
        faults = for_each_way(rng, faults, draw_faults(rng, n, callers))
    quiet = QuietPhase(tuple(rng.sample(range(n), n)), n, rng.random() < 0.8, Purpose.QUERY)
    goal = rng.randrange(len(voter_lists))
    clocks = draw_clocks(rng, n)
    if rng.random() < 0.4:
        operations = _random_forgetting(rng, n, roles)
        changes = tuple(it._replace(at_s=1.0 + 2 * it.at_s) for it in changes)
        if rng.random() < 0.8:  # roles are left behind only if their ballots are below those of the change
            clocks = tuple(PlannedClock(0.0, node, 1.0) for node in range(n + 1))
    lists = _random_lists(rng, n)
    if lists and rng.random() < 0.5:  # Serf then needs several pages for a list
        roles = tuple(role.ljust(MAX_ROLE_BYTES, ".") for role in roles)
        operations = tuple(it._replace(role=it.role.ljust(MAX_ROLE_BYTES, ".")) for it in operations)
    return Plan(seed, shape, roles, None, operations, events, faults, quiet, changes, goal, clocks, lists)


def _random_lists(rng: Random, n: int) -> tuple[PlannedList, ...]:
    times_s = sorted(2 * SPAN_S * rng.random() for _ in range(rng.choice((0, 0, 3))))
    return tuple(PlannedList(FIRST_LIST + i, at_s, rng.randrange(n + 1)) for i, at_s in enumerate(times_s))


def _random_forgetting(rng: Random, n: int, roles: tuple[str, ...]) -> tuple[PlannedOperation, ...]:
    """Each role is filled, emptied and forgotten in turn, so that its name comes back after a change."""
    turns = (Purpose.ELECT, Purpose.RECALL, Purpose.FORGET) * 2
    pause_s, change_s = rng.choice((0.3, 0.6)), rng.choice((0.0, 2.0, 4.0))
    operations = []
    for role in roles:
        for turn, it in enumerate(draw_operations(rng, n, len(turns), (role,))):
            number, at_s = len(operations), pause_s * (turn + rng.random()) + change_s * (turn // 3)
            operations.append(
                it._replace(number=number, at_s=at_s, purpose=turns[turn], holder=None, term=None)
            )
    return tuple(operations)


def _random_losses(rng: Random, nodes: Collection[int]) -> tuple[PlannedEvent, ...]:
    """Most of these nodes lose their ledger."""
    events: list[PlannedEvent] = []
    for node in nodes:
        if rng.random() < 0.8:
            at_s = SPAN_S * rng.random()
            events.append(PlannedEvent(at_s, node, NodeEvent.CRASH))
            events.append(PlannedEvent(at_s + 0.1, node, NodeEvent.LOSE_LEDGER))
    return tuple(events)


def _loses_queries_or_answers(fault: Fault) -> bool:
    return isinstance(fault, Only) and fault.what is not Way.NEWS


def _random_changes(rng: Random, n: int, voter_lists: int) -> tuple[PlannedChange, ...]:
    deaths = rng.choice((0.0, 0.3, 0.7))
    return tuple(
        PlannedChange(
            number=FIRST_CHANGE + number,
            at_s=SPAN_S / 2 * rng.random(),
            home=rng.randrange(n + 1),
            target=None if rng.random() < 0.1 else rng.choice((1, 1, rng.randrange(voter_lists))),
            stale=rng.random() < 0.3,
            rate=1.0 if rng.random() < 0.8 else 3.0,
            limit_s=2.0 + 8.0 * rng.random(),
            dies_after=rng.randrange(1, 45) if rng.random() < deaths else None,
        )
        for number in range(rng.choice((1, 1, 2, 2, 3)))
    )
