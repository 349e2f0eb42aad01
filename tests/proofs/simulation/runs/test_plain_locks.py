"""A lock without options takes over from a dead holder, and does not wait for a live one."""

import pytest

from polity_cli.core.operations import uses
from polity_cli.roles.run import lifecycle, takeover
from polity_cli.roles.run.acquiring import candidacy
from polity_cli.roles.run.spec import Bounds
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan
from tests.proofs.simulation.runs.schedule import simulate

pytestmark = pytest.mark.slow


def lock(at_s, node, seconds=1.0, **options):
    plan = RunPlan(
        at_s, node, seconds, bounds=Bounds.of_lease(10), takes_over=True, takes_over_by_default=True
    )
    return plan._replace(**options)


def order_of(*steps):
    played = simulate(0, plan_of(*steps)._replace(ends_vacant=False, has_direct_way=True))
    return [event.node for event in played.events if event.kind == "start"]


@pytest.mark.parametrize("second", [lock(20, "n1"), lock(2, "n1", wait=True)], ids=["later", "waiting"])
def test_a_lock_takes_over_from_a_dead_node_except_with_an_injected_bug(monkeypatch, second):
    steps = lock(1, "n0", 60), Incident(3, "n0", Kind.CRASH), second._replace(wait_limit_s=30)
    assert order_of(*steps) == ["n0", "n1"]
    monkeypatch.setattr(candidacy, "_may_take_over", lambda spec, _: not spec.takes_over_by_default)
    assert order_of(*steps) == ["n0"]


@pytest.mark.parametrize(
    ("incidents", "shipped", "injected"),
    [((), ["n0"], ["n0", "n1"]), ((Incident(3, "n0", Kind.REPORT_FAILED),), ["n0", "n1"], ["n0"])],
    ids=["alive", "failed"],
)
def test_a_lock_awaits_the_lease_only_of_a_failed_holder_except_with_an_injected_bug(
    monkeypatch, incidents, shipped, injected
):
    """The holder no longer renews, so a lock that waited for a renewal would start in the end."""
    steps = lock(1, "n0", 60), *incidents, Incident(3.5, "n0", Kind.KILL_BOTH), lock(5, "n1")
    assert order_of(*steps) == shipped
    is_alive = takeover.seems_alive
    for module in (candidacy, takeover):
        monkeypatch.setattr(module, "seems_alive", lambda *arguments: not is_alive(*arguments))
    assert order_of(*steps) == injected


def test_a_waiting_lock_follows_the_record_of_a_service_except_with_an_injected_bug(monkeypatch):
    kinds = []
    confirm = lifecycle.confirm

    def noting_kind(attempt, free):
        kinds.append(free.held.spec.kind)
        return confirm(attempt, free)

    monkeypatch.setattr(lifecycle, "confirm", noting_kind)
    service = lock(5, "n1", wait=True, takes_over_by_default=False)
    steps = lock(1, "n0", wait=True), service, lock(10, "n2", wait=True), lock(15, "n0")
    assert (order_of(*steps), kinds) == (["n0", "n1", "n2", "n0"], ["lock", "service", "service", "lock"])
    kinds.clear()
    monkeypatch.setattr(uses, "is_service", lambda *_: False)
    assert (order_of(*steps), kinds) == (["n0", "n1", "n2", "n0"], ["lock", "service", "lock", "lock"])


def test_a_lock_leaves_an_elected_role_alone_except_with_an_injected_bug(monkeypatch):
    steps = Incident(1, "n0", Kind.ELECT), lock(3, "n0"), lock(8, "n1")
    assert order_of(*steps) == []
    monkeypatch.setattr(candidacy, "is_held_by_election", lambda *_: False)
    assert order_of(*steps) == ["n0", "n1"]
