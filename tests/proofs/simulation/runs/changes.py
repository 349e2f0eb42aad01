"""Random schedules in which the voters change while a lease runs, and bugs in how a change hands it on."""

from random import Random
from typing import TYPE_CHECKING

from polity_cli.core.consensus import lease_list, reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.voter import leases
from polity_cli.roles.run.spec import Bounds
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import LONG_BOUNDS, Incident, Kind, RunPlan, Schedule

if TYPE_CHECKING:
    import pytest

    Patch = pytest.MonkeyPatch

NODES = tuple(f"n{i}" for i in range(5))


def _replace(at_s: float, by: str, *voters: str) -> Incident:
    return Incident(at_s, by, Kind.REPLACE, tuple(sorted(voters)))


def _schedule(seed: int, rng: Random, steps: list[RunPlan | Incident]) -> Schedule:
    rates = tuple(rng.choice((0.9, 1.0, 1.1)) for _ in NODES)
    return plan_of(*steps, shape="5")._replace(seed=seed, ends_vacant=False, rates=rates)


def under_a_command(seed: int) -> Schedule:
    """The holder is cut off, and its command runs on while the voters change once or twice.

    The last voters have never heard from the holder. Then one of them gets the role, and has to wait.
    """
    rng = Random(seed)
    holder, a, b, c, last = rng.sample(NODES, 5)
    steps: list[RunPlan | Incident] = [_replace(0.5, a, a, b, rng.choice((c, c, holder)))]
    steps += (Incident(0.1, holder, Kind.UNLINK, (node,)) for node in (last, *rng.choice(((), (a,), (a,)))))
    if rng.random() < 0.5:  # a voter that misses the holder's lease keeps this longer one of an earlier term
        steps += RunPlan(4.0, b, 60.0, bounds=Bounds(check_s=1.0)), Incident(5.0, b, Kind.RECALL)
    if rng.random() < 0.4:  # these four fill a message of Serf
        bounds = rng.choice((Bounds(), Bounds(), Bounds.of_lease(10)))
        steps += (RunPlan(6.0, b, 20.0, role=letter * 115, bounds=bounds) for letter in "wxyz")
    steps += (
        RunPlan(8.0, holder, 60.0, 60.0, wait=True, bounds=LONG_BOUNDS),
        Incident(at_s := rng.uniform(12.0, 14.0), holder, Kind.PART, (holder,)),
    )
    if rng.random() < 0.2:
        steps += Incident(at_s, a, Kind.LOSE), Incident(at_s + 4.0, a, Kind.PART, (holder,))
    for voters in rng.choice(([(a, last)], [(a, b, last), (a, last)], [(a,), (last,)], [(a,), (last,)])):
        steps.append(_replace(at_s := at_s + 0.1, rng.choice((a, last)), *voters))
        at_s += rng.choice((2.0, 5.5))
        if rng.random() < 0.3:
            steps += (Incident(at_s, last, kind) for kind in (Kind.CRASH, Kind.RESTART))
    if rng.random() < 0.5:
        steps.append(Incident(at_s + 0.1, last, Kind.RECALL))
    steps.append(RunPlan(at_s + 0.5, last, 5.0, wait=True, takes_over=True, bounds=Bounds.of_lease(3)))
    slow_voters = tuple(rng.sample((a, b, c, last), rng.choice((0, 0, 1, 2))))
    return _schedule(seed, rng, steps)._replace(has_direct_way=rng.random() < 0.5, slow_voters=slow_voters)


def beside_a_long_lease(seed: int) -> Schedule:
    """A service loses its node just before or after a change of the voters, while a long lease runs.

    The bits of the seed say whether the loss comes first, and whether the holder's voter stays.
    """
    is_lost_first, stays = (seed & bit for bit in (1, 2))
    rng = Random(seed)
    holder, a, b, c, d = rng.sample(NODES, 5)
    lease_s, at_s = rng.choice((3, 5)), rng.uniform(8.0, 9.0)
    service = RunPlan(4.0, holder, 60.0, 60.0, wait=True, takes_over=True, bounds=Bounds.of_lease(lease_s))
    voters = (holder, a, c, d) if stays else rng.choice(((a, b, c), (b, c, d), (c, d)))
    steps = [
        _replace(0.5, a, holder, a, b),
        RunPlan(3.0, rng.choice((holder, a, c)), 30.0, role="nightly", bounds=Bounds()),
        service,
        service._replace(at_s=5.0, node=rng.choice(voters[1:]), seconds=0.1),
        _replace(at_s + (rng.uniform(0.0, 1.0) if is_lost_first else -rng.uniform(0.1, 2.0)), a, *voters),
        Incident(at_s, holder, rng.choice((Kind.CRASH, Kind.PART)), (holder,)),
    ]
    due = at_s, at_s + lease_s / 0.9 + 1.5
    return _schedule(seed, rng, steps)._replace(has_direct_way=True, due=due)


def one_voter_lists_the_leases(patch: Patch) -> None:
    shipped = reconfiguration._on_leases

    def on_leases(change, *rest):
        everybody = frozenset(entry.voter for entry in change.voters)
        return shipped(change.with_asking(done_by=everybody), *rest)

    patch.setattr(reconfiguration, "_on_leases", on_leases)


def the_earliest_term_is_handed_on(patch: Patch) -> None:
    def earliest(found):
        return tuple({it.role: it for it in sorted(found, key=lambda it: -it.term)}.values())

    patch.setattr(lease_list, "latest", earliest)


def leases_that_do_not_fit_are_dropped(patch: Patch) -> None:
    shipped = lease_list.fitting

    def fitting(found, message_bytes):
        named = [it for it in shipped(found, message_bytes) if it.role != VOTER_LIST]
        return (*named, *(it for it in found if it.role == VOTER_LIST))

    patch.setattr(lease_list, "fitting", fitting)


def the_bound_of_an_earlier_change_is_dropped(patch: Patch) -> None:
    shipped = leases.running
    patch.setattr(leases, "running", lambda *of: [it for it in shipped(*of) if it.role != VOTER_LIST])


def silent_voters_have_no_leases(patch: Patch) -> None:
    shipped = reconfiguration._start_lease_phase

    def start(change, phase, *rest):
        is_silent = change.phase in (Phase.SURVEY, Phase.LEASE)
        return shipped(change.with_roles(leased_s=0) if is_silent else change, phase, *rest)

    patch.setattr(reconfiguration, "_start_lease_phase", start)


def no_lease_keeps_its_role(patch: Patch) -> None:
    patch.setattr(lease_list, "_MAX_LEASES", 0)
