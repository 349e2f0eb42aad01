"""A healthy status and a successful drain can be trusted. `scripts/prove` tries 1,000 schedules."""

import pytest

from polity_cli.roles.run.holder import Holder
from polity_cli.services.maintenance import arrival
from tests.proofs.simulation.runs.green import SERVICE, Fault, Script, Trusting, simulate
from tests.proofs.simulation.runs.green_bugs import BUGS, is_found

REPEATED_DRAIN = Script(drains=True, drain_limits_s=(6.0, 75.0))
"""The first drain runs out of time, and is repeated."""


def test_a_service_that_no_standby_can_start_returns_to_its_node():
    script = Script((("n1", Fault.BROKEN), ("n2", Fault.BROKEN)), drains=True, workers=("n0", "n1", "n2"))
    assert simulate(script).outcomes == ["refused", "returned", "recovered", "killed"]


def test_a_repeated_drain_also_brings_the_service_back():
    script = Script((("n1", Fault.BROKEN),), drains=True, has_health=True, drain_limits_s=(6.0, 75.0))
    assert simulate(script).outcomes[:2] == ["refused", "returned"]


@pytest.mark.parametrize(("drains", "outcome"), [(True, "refused"), (False, "recovered")])
def test_a_standby_is_needed_while_the_holder_is_not_up(drains, outcome):
    script = Script((("n1", Fault.FAILED),), drains, "n0", has_health=True, check_s=20.0)
    assert simulate(script).outcomes[0] == outcome


def test_a_drain_waits_for_a_service_that_is_on_its_way_back():
    script = REPEATED_DRAIN._replace(
        faults=(("n1", Fault.BROKEN),),
        workers=("n3", "n1"),
        job_nodes=("n2", "n0"),
        shape="4",
        seed=145,
        check_s=12.0,
    )
    assert simulate(script).outcomes[:2] == ["refused", "returned"]


def test_a_drain_still_tracks_a_service_whose_role_returned_briefly():
    faults = ("n1", Fault.BROKEN), ("n4", Fault.KILLED), ("n2", Fault.FAILED)
    script = REPEATED_DRAIN._replace(
        faults=faults, workers=("n3", "n1"), job_nodes=("n1", "n2", "n3"), shape="5", seed=192
    )
    assert simulate(script).outcomes[0] == "refused"


def test_a_repeated_drain_tracks_a_service_whose_role_returned_briefly():
    faults = ("n2", Fault.BROKEN), ("n1", Fault.BROKEN)
    script = REPEATED_DRAIN._replace(
        faults=faults, workers=("n0", "n1", "n2"), job_nodes=("n0", "n2"), seed=880
    )
    assert simulate(script).outcomes[0] == "refused"


def test_a_drain_gives_up_on_a_start_that_hangs(monkeypatch):
    monkeypatch.setattr(arrival, "LONGEST_START_S", 20)
    monkeypatch.setattr(Holder, "fail", lambda *_: None)
    script = Script((("n1", Fault.BROKEN),), drains=True, has_health=True)
    assert simulate(script).outcomes[:2] == ["refused", "returned"]


@pytest.mark.parametrize("limits_s", [(150.0,), (12.0, 100.0)])
def test_a_service_that_fails_while_the_drain_waits_is_not_left_down(monkeypatch, limits_s):
    shipped, on_checks = Trusting._drain, Holder.on_checks

    def drain(self):
        sick_s = self._net.now_s + 2

        def check(holder, results, now_s):
            on_checks(holder, ["sick"] if sick_s < self._net.now_s < sick_s + 9 else results, now_s)

        monkeypatch.setattr(Holder, "on_checks", check)
        if len(limits_s) > 1:  # a repeated drain leaves the mark to a person
            monkeypatch.setattr(self, "_has_quorum", lambda: False)
        return shipped(self)

    monkeypatch.setattr(Trusting, "_drain", drain)
    script = Script((("n1", Fault.KILLED),), drains=True, has_health=True, drain_limits_s=limits_s)
    simulation = simulate(script)
    assert simulation.outcomes[0] == "refused"
    assert any("did not come up on another node" in line for line in simulation.environment.lines)


def test_a_repeated_drain_does_not_rely_on_a_wrong_clock():
    script = REPEATED_DRAIN._replace(
        faults=(("n2", Fault.BROKEN), ("n2", Fault.BEHIND)),
        workers=("n0", "n2"),
        job_nodes=("n0", "n2", "n1"),
        has_health=True,
        seed=731,
        check_s=12.0,
    )
    assert simulate(script).outcomes[0] == "refused"


def test_two_disagreeing_clocks_do_not_lock_out_a_job():
    assert "recovered" in simulate(Script((("n2", Fault.DOWN), ("n1", Fault.AHEAD)), drains=True)).outcomes


@pytest.mark.parametrize("unfit", ["n1", "n2"])
def test_an_eligible_standby_goes_first(unfit):
    simulation = simulate(Script(((unfit, Fault.TYPO),), drains=True, workers=("n0", "n1", "n2")))
    assert simulation.outcomes == ["drained"]
    assert all(event.node != unfit for event in simulation.events if event.role == SERVICE)


@pytest.mark.slow
def test_invariants_hold_under_random_faults():
    outcomes = {outcome for seed in range(16) for outcome in simulate(seed).outcomes}
    assert outcomes >= {"killed", "drained", "refused", "recovered"}


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_found(bug):
    assert is_found(bug)
