"""Pins of services that fail, are paused or move, and their races with other commands."""

import pytest

from polity_cli.roles.run import pins
from polity_cli.roles.run.holding.renewals import Renewals
from polity_cli.roles.run.holding.renewer import Renewer
from polity_cli.services.maintenance import pin
from polity_cli.services.units.supervisor.work_lock_manager import WorkLockManager
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.managed.deeds import Deed
from tests.proofs.simulation.runs.managed.units import Habits
from tests.proofs.simulation.runs.managed_services import Act, Care, Repair, Script, draw_disk, play
from tests.proofs.simulation.runs.plan import ROLE, Incident, Kind

PAUSE = Incident(4.0, "n0", Repair.PAUSE)
DAMAGE = Incident(4.0, "n0", Repair.DAMAGE)
PIN = Incident(8.0, "n1", Repair.PIN)


def _play(*incidents, **options):
    return play(Script(incidents, **{"stops_s": (0.1,)} | options))


def _starts_after(done, after_s):
    return [node for node, at_s in done.starts if after_s < at_s < done.span_s]


@pytest.mark.slow
def test_invariants_hold_under_random_disk_pins():
    assert sum(play(draw_disk(seed)).disk_pins for seed in range(4))


@pytest.mark.parametrize("cause", [PAUSE, DAMAGE], ids=["paused", "failing"])
def test_a_disk_pin_mounts_only_the_disk_even_after_a_reload_and_a_reboot(cause):
    reload = Incident(15.0, "n1", Care.RELOAD, ("5",))
    boot = Incident(20.0, "n1", Kind.CRASH, ("12",))
    done = _play(cause, PIN, reload, boot, units=("web.service", "data.mount", "db.service"))
    assert (done.disk_pins, done.replacements, done.complaints) == (1, 1, [])
    assert _starts_after(done, 8.0) == ["n1", "n1"]


def test_a_reload_does_not_mount_what_an_operator_has_unmounted():
    stop = Incident(12.0, "n1", Deed.STOP, ("data.mount",))
    done = _play(PAUSE, PIN, stop, Incident(15.0, "n1", Care.RELOAD, ("5",)))
    assert (done.replacements, _starts_after(done, 8.0)) == (1, ["n1"])


def test_a_failed_mount_is_not_reported_as_success():
    done = _play(PAUSE, Incident(7.0, "n1", Deed.FAIL_STARTS, ("data.mount",)), PIN)
    assert done.complaints[0].endswith("is pinned to n1, but data.mount is not up")


@pytest.mark.parametrize(
    "end",
    [
        pytest.param([Incident(14.0, "n1", Care.UNPIN)], id="unpin"),
        pytest.param([Incident(14.0, "n1", Repair.BARE_UNPIN)], id="only the lock is unpinned"),
        pytest.param(
            [Incident(12.0, "n1", Kind.CRASH, ("20",)), Incident(25.0, "n1", Act.UNBLOCK)], id="unblock"
        ),
    ],
)
def test_the_pause_outlasts_the_pin(end):
    done = _play(PAUSE, PIN, *end, Incident(35.0, "n0", Repair.PIN))
    assert (done.disk_pins, _starts_after(done, 8.0)) == (2, ["n1", "n0"])


def test_resuming_or_pinning_to_another_node_is_refused_while_pinned():
    done = _play(PAUSE, PIN, Incident(12.0, "n0", Repair.RESUME), Incident(13.0, "n0", Repair.PIN))
    resume, second_pin = done.complaints
    assert "was pinned while it was paused" in resume
    assert "is pinned to n1" in second_pin


def test_the_work_lock_alone_prevents_pinning_a_disk_that_is_in_use(monkeypatch):
    monkeypatch.setattr(pin.Pinning, "_obstacle_to_request", lambda *_: None)
    done = _play(PAUSE, PIN, stops_s=(20.0,))
    assert (done.pins, _starts_after(done, 4.0)) == (0, [])


def test_the_disk_of_a_dead_holder_is_free_after_its_lease():
    done = _play(Incident(3.9, "n0", Kind.CRASH, ("40",)), PAUSE, PIN._replace(at_s=14.0))
    assert (done.disk_pins, _starts_after(done, 4.0)) == (1, ["n1"])


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0.01, 0.02, 0.03, 0.05])
def test_the_same_command_finishes_after_a_kill(after_s):
    incidents = [PAUSE]
    for command in (PIN, Incident(14.0, "n1", Care.UNPIN)):
        kill = Incident(command.at_s + after_s, "n2", Repair.KILL)
        incidents += [command, kill, command._replace(at_s=command.at_s + 1)]
    done = _play(*incidents)
    assert (done.disk_pins, done.complaints, done.stops) == (1, [], ["n0", "n1"])


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0.0, 0.006, 0.012, 0.018, 0.024, 0.03])
def test_a_pause_that_loses_a_race_with_a_pin_stops_nothing(after_s):
    unpin = Incident(12.0, "n0", Care.UNPIN)
    done = _play(Incident(4.0, "n0", Care.PIN), PAUSE._replace(at_s=4.0 + after_s), unpin)
    is_refused = any("will not move or stop" in text for text in done.complaints)
    assert (done.pins, bool(done.stops)) == (1, not is_refused)


def test_pin_all_waits_until_a_moving_service_is_up():
    stall = Incident(5.9, "n1", Deed.STALL, ("3",))  # so the work lock is vacant for a while
    transfer = Incident(6.0, "n2", Kind.TRANSFER, ("n1",))
    done = _play(stall, transfer, Incident(8.0, "n2", Repair.PIN_ALL), habits=Habits(start_s=1.0))
    assert (done.pins, done.disk_pins, done.complaints) == (1, 0, [])


def test_pin_all_reports_the_paused_service_that_it_skips():
    done = _play(PAUSE, Incident(8.0, "n2", Repair.PIN_ALL))
    assert done.complaints[0].endswith("is paused, and is not pinned")
    assert not _starts_after(done, 4.0)


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_late_pin_does_not_undo_a_transfer(monkeypatch, has_bug):
    """The transfer comes between the checks of the pin and its write. The holder hears of the pin first."""
    shipped_pin, shipped_put = pins.pin, Renewals.put
    withheld = []

    def transfer_and_pin(session, *arguments):
        monkeypatch.setattr(pins, "pin", shipped_pin)
        session.transfer(ROLE, "n1")
        return shipped_pin(session, *arguments)

    def put(renewals, asked_s, answer):
        if renewals.held.node == "n0" and getattr(answer, "holder", "") == "n1":
            withheld.append(asked_s)
            if asked_s < withheld[0] + 0.5:
                return
        shipped_put(renewals, asked_s, answer)

    monkeypatch.setattr(pins, "pin", transfer_and_pin)
    monkeypatch.setattr(Renewals, "put", put)
    if has_bug:
        monkeypatch.setattr(WorkLockManager, "_may_have_moved", lambda *_: False)
    done = _play(Incident(6.0, "n2", Repair.PIN_ALL))
    assert (done.pins, _starts_after(done, 6.0)) == (1, [] if has_bug else ["n1"])


def _rescue_under_disk_pin():
    deaths = [Incident(12.0, node, Kind.CRASH, ("1000",)) for node in ("n0", "n1")]
    rescue = Incident(25.0, "n2", Repair.RESCUE)
    return _play(PAUSE, PIN._replace(node="n2"), *deaths, rescue, fences=("watchdog",) * 3)


@pytest.mark.slow
def test_a_pin_survives_a_rescue_and_can_be_removed_in_the_new_cluster():
    done = _rescue_under_disk_pin()
    assert (done.disk_pins, done.complaints) == (1, [])
    assert _starts_after(done, 8.0) == ["n2"]


@pytest.mark.slow
def test_a_holder_that_stays_with_the_old_cluster_is_detected(monkeypatch):
    monkeypatch.setattr(Renewer, "_check_cluster_id", lambda *_: None)
    with pytest.raises(Violation, match="G4"):
        _rescue_under_disk_pin()
