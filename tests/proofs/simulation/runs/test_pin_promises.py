"""Each form of `polity pin` succeeds only if its promise holds, whatever state the service was in."""

import pytest

from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import HealthCheck
from polity_cli.system import clock
from tests.proofs.simulation.runs.managed import stand_ins
from tests.proofs.simulation.runs.managed.deeds import Deed
from tests.proofs.simulation.runs.managed.units import Habits
from tests.proofs.simulation.runs.managed_services import Care, Repair, Script, play
from tests.proofs.simulation.runs.plan import Incident, Kind

pytestmark = pytest.mark.slow

PLAIN, ON, ALL = Care.PIN, Repair.PIN, Repair.PIN_ALL
PINNED, DISK_ONLY, REFUSED = "pinned", "disk only", "refused"


def _at(at_s, kind, *details):
    return Incident(at_s, "n0", kind, details)


PAUSE = _at(2.0, Repair.PAUSE)
START = _at(9.0, Deed.START, "db.service")
STATES = {
    "healthy": Script(()),
    "failing its check": Script(
        (), habits=Habits(warm_up_s=1000), health=HealthCheck("check", start_period_s=100)
    ),
    "up between crashes": Script((_at(2.0, Deed.CRASH, "db.service"), _at(8.0, Deed.CRASH, "db.service"))),
    "failing to start": Script((_at(2.0, Repair.DAMAGE),)),
    "paused": Script((PAUSE,)),
    "pinned": Script((_at(2.0, PLAIN),)),
    "pinned, stopped": Script((_at(2.0, PLAIN), _at(9.0, Deed.STOP, "db.service"))),
    "pinned, rebooted": Script((_at(2.0, PLAIN), _at(4.0, Kind.CRASH, "1"))),
    "disk pin": Script((PAUSE, _at(5.0, ON))),
    "disk pin, unmounted": Script((PAUSE, _at(5.0, ON), _at(9.0, Deed.STOP, "data.mount"))),
    "disk pin, started": Script((PAUSE, _at(5.0, ON), START)),
    "disk pin, partly started": Script(
        (PAUSE, _at(5.0, ON), START), units=("data.mount", "db.service", "web.service")
    ),
}


def _pin(state, form):
    """Returns the outcome of the command, and its warnings or its error. Only n0 has the service."""
    script = STATES[state]
    earlier = [incident.kind for incident in script.incidents if incident.kind in (PLAIN, ON)]
    incidents = (*script.incidents, _at(20.0, form))
    done = play(script._replace(incidents=incidents, fences=("manual",), stops_s=(0.1,)))
    outcome = REFUSED
    if done.pins > len(earlier):
        outcome = DISK_ONLY if done.disk_pins > earlier.count(ON) else PINNED
    return outcome, "\n".join(done.complaints)


@pytest.mark.parametrize(
    ("state", "form", "expected", "message"),
    [
        ("healthy", PLAIN, PINNED, ""),
        ("healthy", ON, PINNED, "db.service is still running on n0"),
        ("failing its check", ON, REFUSED, "it is not healthy, but it is still running on n0"),
        ("failing its check", PLAIN, PINNED, "db.service is still running on n0"),
        ("up between crashes", ON, REFUSED, "it is not healthy, but it is still running on n0"),
        ("up between crashes", PLAIN, PINNED, "db.service is still running on n0"),
        ("failing to start", PLAIN, DISK_ONLY, ""),
        ("failing to start", ALL, REFUSED, "keeps failing, and is not pinned"),
        ("paused", PLAIN, DISK_ONLY, ""),
        ("pinned", ON, PINNED, "db.service is still running on n0"),
        ("pinned, stopped", ON, DISK_ONLY, ""),
        ("pinned, stopped", ALL, PINNED, "is not up on n0"),
        ("pinned, rebooted", ON, REFUSED, "but data.mount is not up"),
        ("pinned, rebooted", PLAIN, PINNED, "data.mount is not up on n0"),
        ("disk pin", ON, DISK_ONLY, ""),
        ("disk pin, unmounted", PLAIN, REFUSED, "but data.mount is not up"),
        ("disk pin, started", PLAIN, REFUSED, "but db.service is running there"),
        ("disk pin, started", ALL, PINNED, "db.service is still running on n0"),
        ("disk pin, partly started", ON, REFUSED, "but db.service is running there"),
    ],
)
def test_the_outcome_of_a_pin_matches_the_state_of_the_node(state, form, expected, message):
    outcome, said = _pin(state, form)
    assert outcome == expected, said
    assert message in said
    assert bool(said) == bool(message), said


def test_a_running_service_is_also_noticed_before_its_supervisor_reports_it(monkeypatch):
    shipped = Reporter.describe
    monkeypatch.setattr(Reporter, "describe", lambda self, running_service="", **rest: shipped(self, **rest))
    outcome, said = _pin("disk pin, started", ON)
    assert outcome == REFUSED
    assert "but db.service is running there" in said


def test_a_disk_pin_waits_for_the_ip_address(monkeypatch):
    is_set = property(lambda _: not 10.0 < clock.monotonic() < 40.0)
    monkeypatch.setattr(stand_ins.AddressKeeper, "is_set", is_set)
    outcome, said = _pin("paused", ON)
    assert outcome == REFUSED
    assert "its IP address is not configured yet" in said


@pytest.mark.parametrize("after_s", [0.05, 0.1, 0.15, 0.2])
def test_the_previous_holder_gets_the_disk_right_after_a_pause(after_s):
    done = play(Script((_at(4.0, Repair.PAUSE), _at(4.0 + after_s, ON)), stops_s=(0.1,)))
    assert (done.disk_pins, done.complaints) == (1, [])
