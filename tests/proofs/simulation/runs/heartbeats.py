"""Random schedules in which holders confirm by beats. Each function draws a schedule from a seed."""

from math import inf
from random import Random

from polity_cli.core.consensus import messages as m
from polity_cli.core.voter.heartbeats import STALL_S
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind, Lag, without_lease_lists
from tests.proofs.simulation.runs.takeover_bugs import service

THREE, FIVE = (tuple(f"n{i}" for i in range(count)) for count in (3, 5))


def with_agents(*steps, shape="3", **options):
    """A schedule of these runs, incidents and lags, under the eyes of the judge of leases."""
    options = {"ends_vacant": False, "has_direct_way": True, "probe_s": 0.5, **options}
    return plan_of(*steps, shape=shape)._replace(
        lags=tuple(it for it in steps if isinstance(it, Lag)), **options
    )


def at_all(at_s, nodes, kind, *to):
    return [Incident(at_s, node, kind, to) for node in nodes]


def new_agents(at_s, nodes, end=Kind.KILL_AGENT, after_s=0.05):
    return at_all(at_s, nodes, end) + at_all(at_s + after_s, nodes, Kind.START_AGENT)


def reboots(at_s, nodes, after_s=0.05):
    return at_all(at_s, nodes, Kind.CRASH) + at_all(at_s + after_s, nodes, Kind.RESTART)


def stalls(at_s, nodes, lasts_s, commit_s="inf"):
    return at_all(at_s, nodes, Kind.STALL, commit_s) + at_all(at_s + lasts_s, nodes, Kind.STALL, "0")


def replace(at_s, by, *voters):
    return Incident(at_s, by, Kind.REPLACE, tuple(sorted(voters)))


def _rates(rng, nodes):
    return tuple(rng.choice((0.9, 1.0, 1.1)) for _ in nodes)


def _trouble(rng, at_s, nodes):
    """One thing that goes wrong, often on most nodes at once: a quorum hides the faults of the others."""
    some = tuple(rng.sample(nodes, rng.choice((1, len(nodes) - 1, len(nodes)))))
    node, lasts_s = rng.choice(nodes), rng.choice((0.3, 1.5, 6.0))
    end = rng.choice((Kind.KILL_AGENT, Kind.STOP_AGENT))
    healed = Incident(at_s + 2 * lasts_s, "all", Kind.CLEAR)
    kinds = rng.choice(((m.Beat,), (m.Beat,), (m.Renew,), (m.Accept, m.Stand, m.Announce)))
    return rng.choice(
        (
            new_agents(at_s, some, end, rng.choice((0.05, lasts_s))),
            new_agents(at_s, some, end) + new_agents(at_s + 2 * lasts_s, some),
            reboots(at_s, some[1:] or some, rng.choice((0.05, lasts_s))),
            stalls(at_s, some, rng.choice((lasts_s, 12.0)), rng.choice(("0.2", "2", "inf"))),
            [*new_agents(at_s, some, Kind.STOP_AGENT), *stalls(at_s + 0.01, some, 6.0)],
            at_all(at_s, some, Kind.HOOK),
            [Lag(at_s, at_s + 2 * lasts_s, kinds, some, rng.choice((0.3, 2.0, inf)))],
            [Incident(at_s, node, Kind.PAUSE), Incident(at_s + lasts_s, node, Kind.RESUME)],
            [Incident(at_s, node, rng.choice((Kind.ISOLATE_HOLDER, Kind.CUT_OFF_HOLDER, Kind.LOSE))), healed],
            [Incident(at_s, node, Kind.UNLINK, tuple(it for it in some[:2] if it != node)), healed],
            [Incident(at_s, node, rng.choice((Kind.TRANSFER, Kind.STOP, Kind.KILL_BOTH)), some[:1])],
        )
    )


def in_trouble(seed):
    """Services of two roles, some with seats or without heartbeats, meet any trouble."""
    rng = Random(seed)
    nodes = FIVE if seed % 3 == 2 else THREE
    seats, steps = rng.choice((1, 1, 1, 2)), []
    for node in rng.sample(nodes, 3):
        run = service(rng.uniform(0.5, 3.0), node, rng.choice((3, 5, 10)), seats=seats, wait_for_s=25.0)
        steps.append(run._replace(seconds=rng.choice((6.0, 22.0)), heartbeats=rng.random() < 0.85))
    if rng.random() < 0.5:
        steps.append(service(rng.uniform(0.5, 15.0), rng.choice(nodes), 5, role="other", seconds=8.0))
    for _ in range(rng.randrange(2, 7)):
        steps += _trouble(rng, rng.uniform(2.0, 22.0), nodes)
    for _ in range(rng.randrange(1, 4) if nodes is FIVE else 0):
        steps.append(
            replace(rng.uniform(1.0, 22.0), rng.choice(nodes), *rng.sample(nodes, rng.randint(1, 3)))
        )
    return with_agents(*steps, shape=str(len(nodes)), seed=seed, rates=_rates(rng, nodes))


def through_a_change(seed):
    """The next voters never hear from the holder, and may have a bound for another role."""
    rng = Random(seed)
    holder, a, b, c, d = rng.sample(FIVE, 5)
    at_s = rng.uniform(18.0, 24.0)
    steps = [
        replace(0.5, a, a, b, c),
        Incident(3.0, holder, Kind.UNLINK, rng.choice(((c, d), (c, d), (d,)))),
        service(4.0, holder, rng.choice((10, 20, 20)), seconds=40.0),
        service(rng.choice((4.0, 4.0, at_s + 4.0)), c, 5, role="other", seconds=rng.choice((6.0, 22.0))),
        replace(at_s, rng.choice((a, c)), *rng.choice(((c,), (c, d), (d,), (a, c, d)))),
        service(at_s + 1.0, c, 3, seconds=1.0),
    ]
    if rng.random() < 0.3:
        steps += stalls(at_s - 1.0, (b,), 12.0, rng.choice(("2", "5")))
    if rng.random() < 0.6:  # the change then hands on one lease for all roles
        steps.append(without_lease_lists(*rng.choice(((a,), (a, b)))))
    if rng.random() < 0.4:  # the change stays in its joint epoch for a while
        steps.append(
            Lag(at_s, at_s + 5.0, (m.ListLeases, m.RenewMany, m.Renew), rng.choice(((c, d), FIVE)), 2.0)
        )
    for _ in range(rng.randrange(3)):
        steps += _trouble(rng, at_s + rng.uniform(-1.0, 4.0), (a, b, c, d))
    return with_agents(*steps, shape="5", seed=seed, rates=_rates(rng, FIVE))


def on_stalled_disks(seed):
    """Nothing goes wrong but the disks, so the holder runs on. After a longer stall it may have to stop."""
    rng = Random(seed)
    holder, waiter, _ = rng.sample(THREE, 3)
    is_short = seed % 4 != 3
    lasts_s = rng.uniform(2.0, (STALL_S - 3) / 1.1) if is_short else rng.uniform(65.0, 70.0)
    at_s = rng.uniform(8.0, 35.0) if is_short else 10.0
    lease_s = rng.choice((2, 3, 10)) if is_short else 10
    return with_agents(
        service(1.0, holder, lease_s, seconds=at_s + lasts_s + 2, is_healthy=is_short),
        service(2.0, waiter, lease_s, seconds=0.1, heartbeats=rng.random() < 0.7),
        *stalls(at_s, rng.sample(THREE, rng.choice((2, 3))), lasts_s, rng.choice(("2", "inf", "inf"))),
        seed=seed,
        rates=_rates(rng, THREE),
        probe_s=2.0,
    )


def power_cut(seed):
    """After harmless trouble the holder loses its power. The role is due one lease after the last trouble."""
    rng = Random(seed)
    holder, waiter, third, *others = rng.sample(FIVE, 5)
    lease_s, at_s = rng.choice((2, 3, 5)), rng.uniform(10.0, 12.0)
    before_s, after_s = at_s - rng.uniform(0.5, 3.0), at_s + rng.uniform(0.1, 1.0)
    end = rng.choice((Kind.KILL_AGENT, Kind.STOP_AGENT))
    trouble, last_s = rng.choice(
        (
            ([], at_s),
            (new_agents(before_s, [third], end), at_s),
            (new_agents(after_s, [waiter, third], end), after_s),
            (reboots(before_s, [third]), at_s),
            (reboots(after_s, [third]), after_s),
            (at_all(5.0, FIVE, Kind.HOOK), at_s),
            (stalls(5.0, FIVE, 3.0), at_s),
            ([replace(before_s, waiter, waiter, third, *others)], at_s),
        )
    )
    return with_agents(
        replace(0.5, waiter, holder, waiter, third),
        service(3.0, holder, lease_s),
        service(4.0, waiter, lease_s, seconds=0.1),
        *trouble,
        Incident(at_s, holder, Kind.CRASH),
        shape="5",
        seed=seed,
        rates=_rates(rng, FIVE),
        due=(at_s, last_s + lease_s / 0.9 + (0.5 if last_s == at_s else 1.5)),
    )


DRAWS = {draw.__name__: draw for draw in (in_trouble, through_a_change, on_stalled_disks, power_cut)}
