"""The rules for starts, in cases that the model of systemd lacks: sockets and followers."""

from collections import defaultdict

import pytest

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources import starts
from polity_cli.services.units.resources.goals import ResourceFacts, ResourceGoal, Start, StopFacts
from polity_cli.services.units.resources.observation import ResourceObservation
from polity_cli.services.units.resources.snapshot import UnitSnapshot


def unit(name, active="inactive", tried_s=0, **more):
    times = {"ConditionTimestampMonotonic": str(tried_s * 10**6)}
    if active == "active":
        times["ActiveEnterTimestampMonotonic"] = str(tried_s * 10**6)
    return defaultdict(str, Id=name, ActiveState=active, Result="success", **times, **more)


def look_at(named, followers=()):
    definition = Definition("db", tuple(state["Id"] for state in named))
    states = {state["Id"]: state for state in [*named, *followers]}
    return UnitSnapshot(definition, states, dict.fromkeys(states, ResourceObservation()), {}, {}, ())


def step_after(progress, snapshot, now_s):
    facts = ResourceFacts(ResourceGoal.RUN, now_s, snapshot, None, StopFacts(), True, False, True, "", {}, {})
    return starts.next_step(progress, snapshot, facts)


@pytest.mark.parametrize(("socket", "started"), [("active", ()), ("inactive", (Start("srv.mount"),))])
def test_socket_activation_mounts_nothing_during_a_pin(socket, started):
    service = unit("db.service", tried_s=20, ConditionResult="no", TriggeredBy="db.socket")
    snapshot = look_at([unit("srv.mount"), service], [unit("db.socket", socket)])
    progress = starts.StartProgress.all_due(snapshot.definition.units, 10)
    assert starts.next_pinned_step(progress, snapshot, 21).request.starts == started


def test_a_start_between_the_observation_and_the_decision_is_not_a_failure():
    asked = step_after(starts.StartProgress.all_due(["db.service"], 10), look_at([unit("db.service")]), 12)
    assert asked.request.starts == (Start("db.service"),)
    assert step_after(asked.progress, look_at([unit("db.service", "active", 11)]), 13).end is None


@pytest.mark.parametrize(("own_restarts", "started_s"), [("0", 50), ("1", 10)])
def test_a_follower_that_restarts_itself_does_not_renew_the_start_period(own_restarts, started_s):
    leader = unit("db.service", "active", 10, Wants="worker.service")
    snapshot = look_at([leader], [unit("worker.service", "active", 50, NRestarts=own_restarts)])
    assert snapshot.latest_s("ActiveEnter") == started_s
