"""Scripts for `maintenance.py`: a schedule of runs, and the drains and pauses that operators order in it."""

from enum import Enum
from math import inf
from random import Random
from typing import Any, NamedTuple

from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.roles.run.spec import Bounds
from tests.proofs.simulation.runs import plan as plans
from tests.proofs.simulation.runs.plan import BOUNDS, SPAN_S, Incident, Kind, RunPlan, Schedule, Stall
from tests.proofs.simulator.voter_lists import ROLE

SERVICE, JOB, LOCK, STEP = ROLE, "job", "lock", "step"
ENDLESS_S = 1e4
"""A time limit that no schedule reaches. A run that waits without any limit would be a service."""
ROLL_CALL = "read_voter_status"
STALLED = (*plans.STALLED, "elect", "recall", "holders", "tenure_of", "list_leases")
"""The methods of `Session` between which the races lie. An operator may also stall at the `ROLL_CALL`."""
_REPAIRS = Kind.CLEAR, Kind.RESTART, Kind.RESUME


class Verb(Enum):
    DRAIN = "drain"
    UNDRAIN = "undrain"
    PAUSE = "pause"
    RESUME = "resume"


class Order(NamedTuple):
    """An operator on `node` gives a command for the node or the role `target`, with a time limit.

    After a drain that has succeeded, the target stays up for `lingers_s`, and is then down for `reboot_s`.
    The opposite command follows `undo_s` after the end of this one, whatever its result.
    """

    at_s: float
    node: str
    verb: Verb
    target: str
    force: bool = False
    limit_s: float = 40.0
    stalls: tuple[Stall, ...] = ()
    lingers_s: float = 0.0
    reboot_s: float = 0.0
    undo_s: float = inf


class Nest(NamedTuple):
    """`inner.at_s` after the work of `outer` has started, `inner` starts as a step of that work.

    It has the variables of an outer command, or is a block inside an outer block. Nothing ends it with the
    outer work, as if `systemd-run` had started it. If it `is_awaited`, the outer work ends after it.
    """

    outer: RunPlan
    inner: RunPlan
    is_awaited: bool = False


class Script(NamedTuple):
    """`unfit` has the nodes on which `only_if` fails, each with the time from which it does."""

    schedule: Schedule
    orders: tuple[Order, ...]
    unfit: tuple[tuple[str, float], ...] = ()
    span_s: float = SPAN_S
    nests: tuple[Nest, ...] = ()


def service(node: str, at_s: float = 1.0, **fields: Any) -> RunPlan:
    """A run that stands by, and that systemd starts again after each end."""
    plan = RunPlan(at_s, node, inf, wait=True, takes_over=True, repeats=99, rest_s=1.0)
    return plan._replace(**fields)


def job(node: str, at_s: float, seconds: float, slot: str = "slot-0", **fields: Any) -> RunPlan:
    return RunPlan(at_s, node, seconds, role=JOB, slot=slot, takes_over=True)._replace(**fields)


def lock(node: str, at_s: float, seconds: float, **fields: Any) -> RunPlan:
    """A run that waits for its role with a timeout, and is therefore no service."""
    return step(node, at_s, seconds, role=LOCK)._replace(**fields)


def step(node: str, after_s: float, seconds: float, **fields: Any) -> RunPlan:
    """A lock for a `Nest`, which waits for its role."""
    plan = RunPlan(after_s, node, seconds, role=STEP, wait=True, wait_for_s=ENDLESS_S, takes_over=True)
    return plan._replace(**fields)


def script_of(*steps: RunPlan | Incident | Order, shape: str = "3", agents: bool = True, **fields) -> Script:
    runs, incidents, orders = (
        tuple(step for step in steps if isinstance(step, kind)) for kind in (RunPlan, Incident, Order)
    )
    schedule = Schedule(0, shape, runs, incidents, ends_vacant=False, has_direct_way=agents)
    return Script(schedule, orders, span_s=max(step.at_s for step in steps) + 30.0)._replace(**fields)


def draw(seed: int) -> Script:
    """A part of the faults of a random schedule of runs, beside a service, a job and a lock."""
    rng, faults = Random(f"maintenance {seed}"), plans.draw(seed)
    nodes = [f"n{i}" for i in range(int(faults.shape))]
    share = rng.choice((0.0, 0.15, 0.4, 1.0))
    # A node that a user has given the role to may keep it for good.
    incidents = [it for it in faults.incidents if it.kind not in (Kind.ELECT, Kind.TRANSFER)]
    incidents = [it for it in incidents if rng.random() < share or it.kind in (*_REPAIRS, Kind.REPLACE)]
    policy = FailoverPolicy(ROLE, candidate=False, takeover_delay=0.0) if rng.random() < 0.2 else None
    schedule = faults._replace(
        runs=_draw_runs(rng, nodes[:3]),
        incidents=tuple(incidents),
        policy=policy,
        ends_vacant=False,
        has_survivor=False,
        slow_voters=(),
    )
    orders = [order for _ in range(rng.randrange(2, 6)) for order in _draw_orders(rng, nodes)]
    unfit = ((rng.choice(nodes[:3]), SPAN_S * rng.random()),) if rng.random() < 0.3 else ()
    return Script(schedule, tuple(orders), unfit)


def draw_nested(seed: int) -> Script:
    """Work with steps on two nodes, and a drain of n0 that has no time limit. Faults last for 30 s."""
    rng, span_s = Random(f"nested {seed}"), 30.0
    faults = Kind.RECALL, Kind.RECALL, Kind.KILL_RUNNER, Kind.KILL_BOTH, Kind.PART, Kind.PAUSE, Kind.LOSE
    steps: list[RunPlan | Incident | Order] = []
    for kind in rng.sample(faults, rng.randrange(3)):
        at_s, node = rng.uniform(2.0, 12.0), "n1" if kind is Kind.RECALL else "n0"
        repair = Kind.RESUME if kind is Kind.PAUSE else Kind.CLEAR
        steps += Incident(at_s, node, kind, (node,)), Incident(at_s + rng.choice((2.0, 17.0)), node, repair)
    nests = []
    for node in ("n0", "n1")[: rng.choice((1, 1, 2))]:
        # A recall takes the role `SERVICE`, which is a job's here.
        outer = job(node, 1.0, rng.choice((3.0, 6.0, 12.0)), role=SERVICE if node == "n0" else JOB)
        outer = outer._replace(
            obeys_s=rng.choice((0.0, 10.0)),
            is_block=rng.random() < 0.3,
            stalls=(Stall("recall", 15.0, is_after=rng.random() < 0.7),) * (rng.random() < 0.5),
        )
        first = outer
        for depth in range(rng.choice((1, 1, 2))):
            is_awaited = rng.random() < 0.4
            inner = step(node, rng.uniform(0.0, 8.0), rng.choice((1.0, 8.0)), role=f"{STEP}-{depth}")
            inner = inner._replace(
                wait=rng.random() < 0.7,
                slot=rng.choice(("", "", f"slot-{node}")),
                is_block=outer.is_block or rng.random() < 0.3,
                stalls=_draw_stalls(rng, ("elect", "renew", "who"), span_s),
            )
            nests.append(Nest(outer, inner, is_awaited))
            outer = inner
        steps.append(first)
    stalls = _draw_stalls(rng, ("holders", "list_leases", "elect", "leases"), span_s)
    order = Order(rng.uniform(1.0, 6.0), rng.choice(("n0", "n2")), Verb.DRAIN, "n0", limit_s=ENDLESS_S)
    script = script_of(*steps, order._replace(force=rng.random() < 0.3, stalls=stalls))
    schedule = script.schedule._replace(seed=seed, has_direct_way=rng.random() < 0.7)
    return script._replace(schedule=schedule, span_s=span_s, nests=tuple(nests))


def _draw_runs(rng: Random, nodes: list[str]) -> tuple[RunPlan, ...]:
    bounds, seats = rng.choice((BOUNDS, BOUNDS, Bounds.of_lease(10))), rng.choice((1, 1, 2, 3))
    runs = [
        service(node, SPAN_S * rng.random() ** 6, seats=seats, seconds=rng.choice((inf, inf, 10.0)))
        for node in rng.sample(nodes, rng.choice((2, 3, 3)))
    ]
    for number in range(rng.choice((0, 3, 4))):
        seconds = rng.choice((0.1, 5.0, 15.0))
        runs += (
            job(node, 20.0 * number + 2.0 + rng.random(), seconds, f"slot-{number}")
            for node in rng.sample(nodes, 2)
        )
    for node in rng.sample(nodes, rng.randrange(3)):
        at_s, seconds, wait = SPAN_S * rng.random() / 2, rng.choice((0.5, 4.0)), rng.random() < 0.5
        runs.append(
            RunPlan(at_s, node, seconds, role=LOCK, wait=wait, takes_over=True, repeats=8, rest_s=4.0)
        )
    return tuple(
        plan._replace(
            bounds=bounds,
            obeys_s=rng.choice((0.0, 1.0, 10.0)),
            is_block=rng.random() < 0.3,
            stalls=_draw_stalls(rng, ("elect", "elect", "tenure_of", "renew", "who", "use_slot")),
        )
        for plan in runs
    )


def _draw_orders(rng: Random, nodes: list[str]) -> list[Order]:
    """One order, or several at nearly the same time."""
    at_s = rng.uniform(3.0, 0.8 * SPAN_S)
    verb = rng.choice((Verb.DRAIN, Verb.DRAIN, Verb.PAUSE))
    targets = [*nodes, *nodes[:3]] if verb is Verb.DRAIN else [SERVICE, SERVICE, SERVICE, JOB, LOCK]
    return [
        Order(
            at_s + rng.choice((0.0, 0.0, rng.random())),
            target if target in nodes and rng.random() < 0.5 else rng.choice(nodes),
            verb,
            target,
            force=rng.random() < 0.25,
            limit_s=rng.choice((2.0, 20.0, 20.0)),
            stalls=_draw_stalls(rng, ("elect", "recall", "transfer", "holders", "leases", ROLL_CALL)),
            lingers_s=rng.choice((0.0, 3.0)),
            reboot_s=rng.choice((0.0, 0.0, 8.0)),
            undo_s=rng.choice((0.0, 10.0, 10.0, 25.0, inf)),
        )
        for target in rng.sample(targets, rng.choice((1, 1, 2, 3)))
    ]


def _draw_stalls(rng: Random, methods: tuple[str, ...], span_s: float = SPAN_S) -> tuple[Stall, ...]:
    return tuple(
        Stall(
            rng.choice(methods), rng.choice((0.5, 2.0, 6.0)), span_s * rng.random() ** 3, rng.random() < 0.5
        )
        for _ in range(rng.choice((0, 0, 1, 3)))
    )
