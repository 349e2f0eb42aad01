"""Slow voters get at most twice the messages of quick ones, and stop no service."""

from collections import Counter
from math import floor
from tempfile import TemporaryDirectory

import pytest

from polity_cli.core.client.heartbeats import SentHeartbeat
from polity_cli.core.operations import waiters
from tests.proofs.simulation.runs.crowd import VOTERS, Crowd
from tests.proofs.simulation.runs.schedule import IN_MEMORY
from tests.proofs.simulation.runs.takeover_bugs import service
from tests.proofs.simulator.agent import TimedAgent
from tests.proofs.simulator.faults import Route, Way

SLOW_FROM_S = 8.0
SPAN_S = 28.0


class Fleet(Crowd):
    """Three non-voters in a row share a service. The voters pause for `pause_s` of each second."""

    def __init__(self, size, pause_s, folder):
        self.sent = Counter()
        self.roles = set()
        self._pause_s = pause_s
        super().__init__(size - len(VOTERS) - 1, (), folder, SPAN_S)
        self.environment.net.agent_type = TimedAgent

    def plan_runs(self, names, options):
        runs = [
            service(1 + number / 37, node, 10, role=f"web{number // 3}", seconds=999.0)
            for number, node in enumerate(names)
        ]
        self.roles = {run.role for run in runs}
        return runs

    def _observe(self, parcel, chance):
        if parcel.way is not Way.ASK or parcel.sent_s < SLOW_FROM_S or parcel.target not in VOTERS:
            return (parcel,)
        self.sent[parcel.route] += 1
        due_s = max(parcel.due_s, floor(parcel.due_s) + self._pause_s)
        return (parcel._replace(due_s=due_s),)


def messages(size, pause_s):
    with TemporaryDirectory(dir=IN_MEMORY) as folder:
        fleet = Fleet(size, pause_s, folder)
        fleet.run()
    assert len(fleet.starts()) == len(fleet.roles)
    assert {event.kind for event in fleet.events if SLOW_FROM_S < event.at < SPAN_S} == set()
    return fleet.sent


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, pytest.param(100, marks=pytest.mark.release)])
def test_slow_voters_get_at_most_twice_the_messages_and_none_by_serf(size):
    slow = messages(size, 0.8)
    assert slow[Route.SERF] == 0
    assert 0 < slow.total() <= 2 * messages(size, 0.0).total()


AMPLIFIERS = {
    "a late beat gets a renewer": (SentHeartbeat, "expects_quorum", False),
    "a standby gives its hint up": (waiters, "_should_give_up", lambda session, most, sends: sends >= most),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", AMPLIFIERS)
def test_each_injected_traffic_bug_raises_the_message_count(monkeypatch, name):
    calm = messages(10, 0.8).total()
    monkeypatch.setattr(*AMPLIFIERS[name])
    assert messages(10, 0.8).total() > 1.1 * calm
