"""The systemd model produces the results that the scenarios expect, and a wrong model does not."""

from math import inf
from signal import SIGKILL, SIGTERM

import pytest

from polity_cli.errors import Unfit
from polity_cli.system.systemd_signals import SignalKind
from tests.proofs.simulator.systemd import External, Mount, Service, Unit, jobs, transaction
from tests.proofs.simulator.systemd.comparison.cast import Cast
from tests.proofs.simulator.systemd.comparison.model_stage import ModelStage
from tests.proofs.simulator.systemd.comparison.scenarios import SCENARIOS

_BUGS = {
    "jobs have no order": (jobs.Jobs, "_must_wait", lambda *_: False),
    "no job is cancelled": (jobs, "cancels_job", lambda *_: False),
    "umount stops no service": (jobs, "STOPPED_AFTERWARDS", ("BoundBy",)),
    "a restart ignores PartOf=": (transaction, "RESTARTED_TOO", ("RequiredBy", "BoundBy")),
    "a start ignores Wants=": (transaction, "PULLED_IN", ("Requires", "BindsTo")),
    "conditions always hold": (Unit, "test_conditions", lambda _: True),
    "Restart= is ignored": (Service, "_shall_restart", lambda _: False),
    "a stop has no time-out": (Service, "_limit_stop", lambda _: None),
    "no mount is busy": (Mount, "_is_in_use", lambda _: False),
}


def _first_mistake(scenario):
    stage = ModelStage(Cast("cast", scenario.extras))
    for step, expected in scenario.steps:
        stage.play(step)
        facts = stage.look()
        for key, value in expected.items():
            if facts[key] != value:
                return f"after `{step}`, {key} is {facts[key]} and not {value}"
    return None


@pytest.fixture
def stage():
    return ModelStage(Cast("cast", {}))


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_model_follows_a_scenario(name):
    assert _first_mistake(SCENARIOS[name]) is None


@pytest.mark.parametrize("bug", _BUGS)
def test_a_wrong_model_is_caught(monkeypatch, bug):
    monkeypatch.setattr(*_BUGS[bug])
    assert any(map(_first_mistake, SCENARIOS.values()))


def test_a_service_warms_up_after_each_start(stage):
    web = stage.units["web"]
    web.warm_up_s = 10
    for step in ("start disk web", "restart web"):
        stage.play(step)
        assert web.is_active
        assert not web.answers
        stage.advance(10)
        assert web.answers


def test_an_external_process_lives_while_it_extends_its_watchdog_timeout(stage):
    heard = []
    supervisor = stage.units["supervisor"]
    supervisor.external = External(lambda: heard.append("spawn"), heard.append)
    stage.play("start supervisor")
    for _ in range(3):
        supervisor.notify("WATCHDOG_USEC=5000000")
        stage.advance(4)
    assert heard == ["spawn"]
    stage.advance(4)
    assert supervisor.watchdog_at_s == inf
    stage.play("stop supervisor")
    assert heard == ["spawn", SIGKILL, "spawn", SIGTERM]
    assert not supervisor.is_down
    stage.play("exit supervisor")
    assert supervisor.is_down


def test_a_change_callback_sees_the_states_that_one_signal_coalesces(stage):
    stage.play("start disk web")
    states = []
    signals = []
    stage.systemd.on_change.append(lambda unit: states.append(unit.sub_state))
    stage.systemd.subscribe(signals.append)
    stage.play("kill --signal=KILL web")
    assert states == ["failed", "auto-restart"]
    assert [signal.kind for signal in signals] == [SignalKind.MAIN_PID, SignalKind.UNIT_STATE]


def test_a_waiting_caller_is_notified_of_a_failed_start(stage):
    stage.play("break other")
    with pytest.raises(Unfit, match=r"Job for cast-other\.service failed"):
        stage.run("systemctl", "start", "--", "cast-other.service")
