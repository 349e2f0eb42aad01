"""Heartbeats confirm holders under faults.

`tests/proofs/planted_bugs/heartbeats.py` has the injected bugs.
"""

from collections import Counter

import pytest

from polity_cli.core.wire import codec
from tests.proofs.checkers.runs import spans
from tests.proofs.simulation.runs.agents import Host
from tests.proofs.simulation.runs.heartbeats import DRAWS, THREE, stalls, with_agents
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulation.runs.takeover_bugs import service

SHARE = 400
"""One schedule of each kind is run for this many of `--schedules`."""


@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.parametrize("name", DRAWS)
def test_invariants_hold_in_random_schedules(request, name):
    first, count = (request.config.getoption(it) for it in ("--first-seed", "--schedules"))
    for seed in range(first, first + count // SHARE):
        simulate(seed, DRAWS[name](seed))


def test_a_holder_keeps_running_on_heartbeats_alone_while_all_disks_hang(monkeypatch):
    asked, receive = Counter(), Host.receive

    def count(host, parcel):
        if 3.0 < parcel.sent_s < 36.0:
            asked[type(codec.decode_message(parcel.data)).__name__] += 1
        receive(host, parcel)

    monkeypatch.setattr(Host, "receive", count)
    simulate(0, with_agents(service(1.0, "n0", 2, seconds=36.0, is_healthy=True), *stalls(3.0, THREE, 33.0)))
    assert set(asked) == {"Beat"}


@pytest.mark.slow
def test_heartbeats_do_not_delay_failover_after_a_power_cut():
    """A single cut may come just after a beat and long after a renewal, so the cuts span several of both."""

    def gap_s(cut_s, heartbeats):
        holder, waiter = (
            service(1.0, "n0", 4, heartbeats=heartbeats),
            service(2.0, "n1", 4, seconds=0.1, heartbeats=heartbeats),
        )
        schedule = with_agents(holder, waiter, Incident(cut_s, "n0", Kind.CRASH))
        return spans(simulate(0, schedule).events)[1].began - cut_s

    by_heartbeats, without = (
        [gap_s(6.03 + step / 5, heartbeats) for step in range(10)] for heartbeats in (True, False)
    )
    assert max(by_heartbeats) <= max(without) + 0.02
    assert sum(by_heartbeats) <= sum(without)


def test_the_heartbeat_ledger_entry_of_a_dead_agent_does_not_keep_its_standby_from_taking_over():
    runs = service(1.0, "n0", 4), service(2.0, "n1", 4, seconds=0.1)
    faults = Incident(6.0, "n1", Kind.KILL_AGENT), Incident(8.0, "n0", Kind.CRASH)
    assert spans(simulate(0, with_agents(*runs, *faults, shape="5")).events)[1].began < 8.0 + 4 + 6
