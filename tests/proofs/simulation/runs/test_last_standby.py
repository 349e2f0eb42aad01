"""Searches the moments at which a drain could take away the standby that a service needs just then.

With five voters the quorum can spare two nodes, so only `_needed_as_standby` holds such a drain back.
"""

from itertools import product
from types import SimpleNamespace

import pytest

from polity_cli.core.consensus.messages import Lease
from polity_cli.core.consensus.places import Place
from polity_cli.monitoring.view.view import View
from polity_cli.services.maintenance import confirmation
from polity_cli.services.maintenance.admission import DrainAdmission
from polity_cli.services.maintenance.node_checks import NodeChecks
from tests.proofs.simulation.runs.maintenance import simulate
from tests.proofs.simulation.runs.maintenance_bugs import drain_of
from tests.proofs.simulation.runs.maintenance_plan import SERVICE, Order, Script, Verb, script_of, service
from tests.proofs.simulation.runs.plan import Incident, Kind, Stall
from tests.proofs.simulator.source import replace_source

pytestmark = pytest.mark.slow

_SLOW_STEPS = (), (Stall("elect", 3.0, from_s=4.0),), (Stall("elect", 3.0, from_s=4.0, is_after=True),)
"""A standby may be slow to win, or to read the mark after that."""


def loses_the_service(script: Script) -> bool:
    """Whether no command has started on n1, the only standby, by the end of its drain."""
    simulation = simulate(script)
    (drain,) = (it for it in simulation.operators if it.order[2:4] == (Verb.DRAIN, "n1"))
    before = {(it.kind, it.node) for it in simulation.events if it.at < drain.ended_s}
    return drain.has_succeeded and ("end", "n0") in before and ("start", "n1") not in before


def standby_drains_after(first: Order | Incident, delays_s: tuple[float, ...]) -> list[Script]:
    return [
        script_of(
            service("n0"),
            service("n1", 2.0, stalls=stalls),
            first,
            drain_of("n1", first.at_s + delay_s, limit_s=20.0),
            shape="5",
        )
        for delay_s, stalls in product(delays_s, _SLOW_STEPS)
    ]


SEARCHES = {
    "the holder is drained": standby_drains_after(drain_of("n0", 5.0), (0.1, 1.0, 2.5)),
    "the holder has died": standby_drains_after(Incident(5.0, "n0", Kind.CRASH), (9.0,)),
}


@pytest.mark.parametrize("name", SEARCHES)
def test_the_last_standby_is_not_drained_while_the_service_needs_it(name: str, monkeypatch) -> None:
    assert not any(map(loses_the_service, SEARCHES[name]))
    shipped = NodeChecks._needed_as_standby

    def only_beside_drained_holders(self, session, view):
        obstacle = shipped(self, session, view)
        is_alive = all(it.status == "alive" for it in session.members())
        return obstacle if obstacle and "is moving off" in obstacle.text and is_alive else None

    monkeypatch.setattr(NodeChecks, "_needed_as_standby", only_beside_drained_holders)
    assert any(map(loses_the_service, SEARCHES[name]))


def crossed_drains_succeed(delay_s: float) -> bool:
    """Each node holds one service and stands by for the other's. Each is undrained 3 s after its drain."""
    runs = [
        service(node, 1.0 + 2.0 * (node != first), role=role)
        for role, first in ((SERVICE, "n0"), ("second", "n1"))
        for node in ("n0", "n1")
    ]
    stalls = (Stall("elect", 1.0), Stall("elect", 1.0, is_after=True))
    drains = [
        drain_of(node, at_s, limit_s=50.0, undo_s=3.0, stalls=stalls)
        for node, at_s in (("n0", 6.0), ("n1", 6.0 + delay_s))
    ]
    simulation = simulate(script_of(*runs, *drains, shape="5", span_s=60.0))
    return all(it.has_succeeded for it in simulation.operators[:2])


def test_two_drains_at_once_do_not_wait_for_each_other(monkeypatch) -> None:
    assert all(map(crossed_drains_succeed, (0.0, 0.5, 1.5)))
    shipped = DrainAdmission._undo_if_checks_fail

    def without_a_second_look_at_standbys(self, *rest):
        self._checks._needed_as_standby = lambda *_: None
        return shipped(self, *rest)

    monkeypatch.setattr(DrainAdmission, "_undo_if_checks_fail", without_a_second_look_at_standbys)
    assert not crossed_drains_succeed(0.0)


def test_a_renewal_that_one_voter_has_missed_does_not_prove_that_the_holder_is_alive(monkeypatch) -> None:
    place = Place("n1", 0, 7, 0)
    view = View(members={"n1": "alive"}, queues={"web": [place]})
    monkeypatch.setattr(confirmation, "ask_to_renew", lambda *_: None)
    replace_source(monkeypatch, monotonic=lambda: 0.0)
    watch = confirmation.StandbyConfirmation("web")

    def is_ready(**left_s: int) -> bool:
        leases = [Lease(b"", it.encode(), b"", 0, "n1", place.ticket, left_s[it], 0) for it in left_s]
        session = SimpleNamespace(
            has_agent=True, leases=SimpleNamespace(latest_of_place=lambda *_, **__: leases)
        )
        return watch.poll_for_ready_standby(session, view)

    assert [is_ready(a=60, b=60), is_ready(a=60, c=85), is_ready(b=90, c=90)] == [False, False, True]
