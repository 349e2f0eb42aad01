"""A failover takes one lease, whatever happened earlier (T5)."""

from random import Random
from tempfile import TemporaryDirectory

import pytest

from polity_cli.core.consensus import lease_list
from polity_cli.core.voter import leases
from polity_cli.roles.run import takeover
from polity_cli.roles.run.spec import Bounds
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import spans
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import LONG_BOUNDS, Incident, Kind, RunPlan, Schedule, Stall
from tests.proofs.simulation.runs.schedule import IN_MEMORY, Simulation, simulate
from tests.proofs.simulation.runs.takeover_bugs import reboot, service

SEEDS = range(8)
_PAST_S = 40.0
"""By then all long leases of a schedule are over, even on a slow clock."""


def draw(seed: int) -> Schedule:
    """Long leases run during a change of the voters. Later, voters reboot, and a service loses its node.

    The bits of the seed say whether the voters reboot before the service starts, whether its holder is lost
    before its first lease, and whether the voters are upgraded too late to record anything.
    """
    is_quiet, is_starting, is_upgraded = (seed & bit for bit in (1, 2, 4))
    rng = Random(seed)
    holder, waiter, third, *others = rng.sample([f"n{i}" for i in range(5)], 5)
    lease_s = rng.choice((2, 3, 5))
    steps = [
        RunPlan(1.0, rng.choice(others), 60.0, role="nightly", bounds=LONG_BOUNDS),
        RunPlan(1.0, third, 3.0, bounds=LONG_BOUNDS),
        Incident(2.0, waiter, Kind.REPLACE, tuple(sorted((holder, waiter, third)))),
        *(Incident(5.0, node, Kind.CRASH) for node in others),
        # Voters that record nothing need a later lease in their ledger. For the others any message is enough.
        RunPlan(_PAST_S, third, 0.1, role="hourly", bounds=Bounds.of_lease(2), heartbeats=False)
        if is_upgraded
        else Incident(_PAST_S, third, Kind.RECALL),
    ]
    at_s = _PAST_S + 2
    for _ in range(rng.randrange(1, 4) if is_quiet or is_starting else 0):
        steps += reboot(at_s, *rng.sample((holder, waiter, third), 2))
        at_s += rng.uniform(0.1, 1.0)
    stalls = (Stall("renew", 60.0),) if is_starting else ()
    steps += service(at_s, holder, lease_s, stalls=stalls), service(at_s + 0.5, waiter, lease_s, seconds=0.1)
    at_s += 0.6
    for _ in range(0 if is_starting else rng.randrange(1, 3)):
        steps += reboot(at_s + 1, third)
        at_s += rng.uniform(2.0, 3.0)
    steps.append(Incident(at_s, holder, rng.choice((Kind.CRASH, Kind.PART)), (holder,)))
    return plan_of(*steps, shape="5")._replace(
        seed=seed,
        ends_vacant=False,
        has_direct_way=True,
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in range(5)),
        slow_voters=(holder, waiter, third) if is_upgraded else (),
        unaged_ledgers=(holder, waiter, third) if is_upgraded else (),
        due=(at_s, at_s + lease_s / 0.9 + (1.5 if is_starting else 0.5)),
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_a_service_is_back_after_one_lease(seed):
    assert simulate(seed, draw(seed)).takeovers == 1


@pytest.mark.parametrize(
    ("module", "name", "bug", "seed"),
    [
        pytest.param(leases, "age", lambda db: None, 1, id="a quiet voter records nothing"),
        pytest.param(leases, "_last_times", lambda db, boot: {}, 5, id="a voter ignores its later leases"),
        pytest.param(takeover, "first_lease_s", lambda bounds: 15.0, 2, id="every winner gets 15 s"),
    ],
)
def test_an_injected_bug_delays_the_service(monkeypatch, module, name, bug, seed):
    monkeypatch.setattr(lease_list, "_MAX_LEASES", 0)  # only a bound for all roles can outlast its role
    simulate(seed, draw(seed))
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(Violation, match=r"^T5: "):
        simulate(seed, draw(seed))


def test_a_winner_without_a_lease_does_not_block_for_the_lease_of_a_released_term():
    """The earlier command ran on the winner's node, so no voter can report its end."""
    schedule = plan_of(
        RunPlan(1.0, "n0", 1.0, bounds=Bounds()),
        service(4.0, "n0", 3, stalls=(Stall("renew", 60.0),)),
        service(4.5, "n1", 3, seconds=0.1),
        Incident(4.6, "n0", Kind.CRASH),
    )
    assert simulate(0, schedule._replace(has_direct_way=True, due=(4.6, 9.0))).takeovers == 1


@pytest.mark.parametrize("waiter", ["n1", "n2"])
def test_a_voter_that_returns_with_a_long_lease_of_an_earlier_term_delays_nothing(waiter):
    schedule = plan_of(
        RunPlan(1.0, "n0", 60.0, bounds=Bounds(check_s=1.0)),
        Incident(2.0, "n2", Kind.CRASH),
        Incident(2.5, "n1", Kind.RECALL),
        service(5.0, "n0", 3),
        Incident(10.0, "n0", Kind.CRASH),
        Incident(10.1, "n2", Kind.RESTART),
        service(10.2, waiter, 3, seconds=0.1),
    )
    assert simulate(0, schedule._replace(has_direct_way=True, due=(10.0, 14.5))).takeovers == 1


@pytest.mark.parametrize(
    ("agents_s", "bounds"),
    [(3.0, Bounds.of_lease(3)), (12.0, Bounds.of_lease(3)), (80.0, Bounds())],
)
def test_runs_started_before_the_agents_continue_as_soon_as_the_agents_vote(monkeypatch, agents_s, bounds):
    """There are no hooks, so no voter answers until then. Two runs on a node are company for each other."""
    runs = [
        service(1.0, "n0", seconds=1.0, role=role, bounds=bounds, timeout_s=15.0) for role in ("web", "mail")
    ]
    with TemporaryDirectory(dir=IN_MEMORY) as folder:
        simulation = Simulation(plan_of(*runs)._replace(ends_vacant=False), folder)
        net = simulation.environment.net
        simulation._cut = lambda parcel, chance: (parcel,) if net.agent(parcel.target) else ()
        for node in simulation.environment.nodes:
            net.call_at(agents_s, net.start_agent, node)
        simulation.run()
    began = [span.began for span in spans(simulation.events)]
    assert len(began) == 2
    assert max(began) < agents_s + 2, "\n".join(simulation.environment.lines)
