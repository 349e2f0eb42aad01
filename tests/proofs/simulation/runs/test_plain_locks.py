"""A lock without options takes over from a dead holder, and does not wait for a live one."""

import os

import pytest

from polity_cli.roles.run import lifecycle, takeover
from polity_cli.roles.run.acquiring import candidacy
from polity_cli.roles.run.releasing import abandoned_roles, release
from polity_cli.roles.run.spec import Bounds, RunSpec
from polity_cli.roles.run.work import Ended
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.bugs import plan_of
from tests.proofs.simulation.runs.plan import BOUNDS, Incident, Kind, RunPlan
from tests.proofs.simulation.runs.process import current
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


def test_a_waiting_lock_stays_a_lock_on_the_role_of_a_service(monkeypatch):
    kinds = []
    confirm = lifecycle.confirm

    def noting_kind(attempt, free):
        kinds.append(free.held.spec.kind)
        return confirm(attempt, free)

    monkeypatch.setattr(lifecycle, "confirm", noting_kind)
    service = lock(5, "n1", wait=True, takes_over_by_default=False)
    steps = lock(1, "n0", wait=True), service, lock(10, "n2", wait=True), lock(15, "n0")
    assert (order_of(*steps), kinds) == (["n0", "n1", "n2", "n0"], ["lock", "service", "lock", "lock"])


def test_a_lock_leaves_an_elected_role_alone_except_with_an_injected_bug(monkeypatch):
    steps = Incident(1, "n0", Kind.ELECT), lock(3, "n0"), lock(8, "n1")
    assert order_of(*steps) == []
    monkeypatch.setattr(candidacy, "is_held_by_election", lambda *_: False)
    assert order_of(*steps) == ["n0", "n1"]


PLAIN = {"bounds": BOUNDS, "wait": True}
STEP_S = 60
WAITER = lock(3, "n1", **PLAIN)


@pytest.fixture
def step(monkeypatch):
    """A lock on n0 whose command polity cannot kill, and which the agent finds for as long as it runs."""

    def survivors(record):
        is_running = current()._net.now_s < STEP_S + 2 and current().node == "n0" and not record.is_idle
        return [os.getpid()] if is_running else []

    monkeypatch.setattr(abandoned_roles, "kill_survivors", survivors)
    return lock(1, "n0", STEP_S, is_unkillable=True, **PLAIN)


def looks_of_the_agent(from_s):
    return [Incident(at_s, "n0", Kind.RELEASE) for at_s in range(from_s, 80, 5)]


@pytest.mark.parametrize(
    ("healed_s", "bug"),
    [(45, (RunSpec, "mark", b"")), (14, (Ended, "has_lost_quorum", False))],
    ids=["its term is leased", "it releases after the partition"],
)
def test_a_lock_around_sudo_does_not_run_twice_except_with_an_injected_bug(monkeypatch, step, healed_s, bug):
    partition = Incident(5, "n0", Kind.PART, ("n0",)), Incident(healed_s, "all", Kind.CLEAR)
    steps = step._replace(changes_user=True), WAITER, *partition, *looks_of_the_agent(50)
    assert order_of(*steps) == ["n0", "n1"]
    monkeypatch.setattr(*bug)
    with pytest.raises(Violation, match="R2"):
        order_of(*steps)


def test_no_waiter_takes_a_lock_with_no_take_over_except_with_an_injected_bug(monkeypatch, step):
    partition = Incident(5, "n0", Kind.PART, ("n0",)), Incident(45, "all", Kind.CLEAR)
    holder = step._replace(takes_over=False, takes_over_by_default=False, forbids_take_over=True)
    steps = holder, WAITER, *partition, *looks_of_the_agent(50)
    assert order_of(*steps) == ["n0", "n1"]
    monkeypatch.setattr(RunSpec, "mark", b"")
    with pytest.raises(Violation, match="R2"):
        order_of(*steps)


def test_a_stopped_lock_around_sudo_waits_for_its_step_except_with_an_injected_bug(monkeypatch, step):
    steps = step._replace(changes_user=True), WAITER, Incident(5, "n0", Kind.STOP), *looks_of_the_agent(20)
    assert order_of(*steps) == ["n0", "n1"]
    monkeypatch.setattr(release, "_was_taken_away", lambda _: True)
    with pytest.raises(Violation, match="R2"):
        order_of(*steps)


def test_the_survivors_of_a_killed_lock_prevent_a_failover_except_with_an_injected_bug(monkeypatch, step):
    steps = step, WAITER, Incident(5, "n0", Kind.KILL_BOTH), *looks_of_the_agent(6)
    assert order_of(*steps) == ["n0", "n1"]
    monkeypatch.setattr(abandoned_roles, "_prevent_take_over", lambda *_: None)
    with pytest.raises(Violation, match="R2"):
        order_of(*steps)


def test_a_lock_around_sudo_is_released_after_a_reboot():
    reboot = Incident(5, "n0", Kind.CRASH), Incident(40, "n0", Kind.RESTART)
    steps = lock(1, "n0", STEP_S, changes_user=True, **PLAIN), WAITER, *reboot
    played = simulate(0, plan_of(*steps, *looks_of_the_agent(50))._replace(has_direct_way=True))
    (started,) = [event.at for event in played.events if (event.kind, event.node) == ("start", "n1")]
    assert started > 50
