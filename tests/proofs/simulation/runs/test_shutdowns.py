"""Simulated shutdowns of one node and of a whole site. `shutdowns.py` lists the claims."""

from itertools import permutations

import pytest

from polity_cli.monitoring.reports import store
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.roles.run.reporter import Reporter
from polity_cli.roles.run.spec import HealthCheck
from polity_cli.roles.run.waiting import eligibility
from polity_cli.services.shutdown import rules
from polity_cli.services.shutdown.rules import QuorumHold
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.supervisor.rules import ending
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.managed.units import TEXTS, Habits
from tests.proofs.simulation.runs.managed_services import Care
from tests.proofs.simulation.runs.plan import Incident
from tests.proofs.simulation.runs.shutdowns import (
    POWER_ON_S,
    SAVE_S,
    Power,
    crash,
    draw,
    draw_reboots,
    play,
    reboot,
    script_of,
    shut_down,
)

NODES = ("n0", "n1", "n2")
TOGETHER = script_of(*(shut_down(10, node) for node in NODES))
ONE_REBOOT = script_of(shut_down(10, "n2"))
VOTERS_ONLY = script_of(shut_down(10, "n1"), shut_down(12, "n2"))
SLOW_STANDBY = script_of(shut_down(10, "n1", delay_s=40), shut_down(11, "n0"))
CANCELLED = script_of(
    shut_down(10, "n2"), shut_down(25, "n1"), Incident(40, "n1", Power.CANCEL), fences=("manual",)
)
OVERLAPPING_REBOOTS = script_of(reboot(10, "n1", delay_s=30), reboot(12, "n2"))
SIMULTANEOUS_REBOOTS = script_of(reboot(10, "n1", off_s=40), reboot(10, "n2", off_s=40), fences=("watchdog",))
REBOOT_WITH_A_HOOK = script_of(
    Incident(9, "n2", Power.NEVER_WAIT),
    reboot(10, "n0"),
    reboot(11, "n1", off_s=40),
    reboot(13, "n2", off_s=40),
)
NEVER_FINISHES = script_of(shut_down(10, "n1", delay_s=1000), shut_down(11, "n2"))


@pytest.mark.parametrize("order", list(permutations(NODES)), ids="-".join)
@pytest.mark.parametrize("gap_s", [0.001, 3, 8])
@pytest.mark.release
def test_all_nodes_power_off_in_any_order_without_a_kill(order, gap_s):
    world = play(script_of(*(shut_down(10 + gap_s * turn, node) for turn, node in enumerate(order))))
    assert world.exits.keys() == set(NODES)
    assert max(world.exits.values()) < 60
    assert world.starts[-1][1] > POWER_ON_S


@pytest.mark.parametrize(
    "seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.release) for seed in range(3, 45))]
)
def test_invariants_hold_in_random_shutdowns_with_cancellations_and_crashes(seed):
    assert play(draw(seed)).exits


def test_two_voters_that_leave_at_the_same_moment_both_wait():
    world = play(TOGETHER._replace(fences=("watchdog",)))
    assert min(world.exits.values()) > 10 + SAVE_S


def test_a_mount_is_released_before_the_quorum_is_lost():
    world = play(TOGETHER._replace(units=("data.mount", "db.service")))
    assert not world.resets


def test_a_failing_health_check_does_not_cut_the_stop_short():
    health = HealthCheck("ping", interval_s=1, retries=2, start_period_s=1)
    assert not play(TOGETHER._replace(health=health, fences=(None, None))).kills


@pytest.mark.parametrize(
    "script",
    [
        ONE_REBOOT,
        script_of(shut_down(10, "n1"), shut_down(10, "n2"), shape="5"),
        script_of(shut_down(10, "n2"), Incident(30, "n1", Power.RESTART_AGENT, ("1",))),
        script_of(Incident(10, "n1", Power.RESTART_AGENT, ("5",)), shut_down(10.5, "n2")),
        script_of(shut_down(10, "n2"), shut_down(20, "n1", delay_s=20), Incident(30, "n1", Power.CANCEL)),
        script_of(Incident(10, "n0", Care.PIN), shut_down(20, "n1"), shut_down(22, "n2")),
    ],
    ids=["one of three", "two of five", "agent restart", "reboot during a restart", "cancelled", "pinned"],
)
def test_the_service_keeps_running_while_another_node_shuts_down(script):
    world = play(script)
    assert not world.stops
    assert world.exits["n2"] < 22 + rules.STRAGGLER_S


def test_a_reboot_during_the_slow_shutdown_of_another_voter_stops_nothing():
    world = play(OVERLAPPING_REBOOTS)
    assert not world.stops
    assert world.exits["n2"] < 13


def test_a_rebooting_voter_does_not_rely_on_a_voter_that_cannot_delay_its_shutdown():
    world = play(REBOOT_WITH_A_HOOK)
    assert world.exits["n2"] < 10 + SAVE_S < world.exits["n1"]


def test_the_slower_voter_waits_for_the_service_if_the_rebooted_one_is_not_back():
    world = play(script_of(reboot(10, "n1", delay_s=20), reboot(12, "n2", off_s=70)))
    assert world.exits["n2"] < 13
    assert world.exits["n1"] > 30 + SAVE_S


@pytest.mark.parametrize(
    "script",
    [
        SIMULTANEOUS_REBOOTS,
        script_of(shut_down(10, "n1", delay_s=30), shut_down(12, "n2")),
        script_of(reboot(10, "n0"), reboot(10, "n1", delay_s=30), reboot(12, "n2")),
    ],
    ids=["simultaneous reboots", "power-off", "all voters reboot"],
)
def test_no_voter_leaves_before_the_service_has_stopped(script):
    assert min(play(script).exits.values()) > 10 + SAVE_S


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(1, 30))]
)
def test_random_overlapping_reboots_kill_nothing(seed):
    assert play(draw_reboots(seed)).exits


def test_the_service_returns_after_a_cancelled_shutdown():
    assert 40 < play(CANCELLED).starts[1][1] < 60


@pytest.mark.parametrize(
    "unavailable",
    [(Reporter, "_update_shutdown_notice"), (eligibility, "check_no_shutdown")],
    ids=["told by systemd", "told by the agent"],
)
def test_nothing_fails_over_to_a_standby_that_is_shutting_down(monkeypatch, unavailable):
    monkeypatch.setattr(*unavailable, returning(None))
    assert play(SLOW_STANDBY).starts[1][1] > POWER_ON_S


def test_a_kill_after_a_crash_of_the_waiting_voter_is_reported_after_the_next_boot():
    world = play(script_of(shut_down(10, "n1"), shut_down(20, "n0"), shut_down(21, "n2"), crash(22, "n2")))
    assert world.exits["n0"] < POWER_ON_S
    assert world.reported_kills == ["n0"]


def test_voters_do_not_wait_long_for_a_holder_that_has_crashed():
    world = play(script_of(*TOGETHER.incidents, crash(15, "n0")))
    assert max(world.exits.values()) < 45


def test_the_wait_ends_at_its_limit(monkeypatch):
    monkeypatch.setattr(rules, "LIMIT_S", 40)
    assert 51 <= play(NEVER_FINISHES).exits["n2"] < 53


@pytest.mark.parametrize(
    ("unit_timeout", "stop_timeout_s", "expected_s"),
    [("infinity", None, 20), ("3600", 8, 8), ("3600", None, 50)],
)
def test_a_slow_stop_delays_a_reboot_up_to_its_limit(monkeypatch, unit_timeout, stop_timeout_s, expected_s):
    monkeypatch.setattr(ending, "SHUTDOWN_STOP_S", 20)
    monkeypatch.setattr(Definition, "stop_timeout_s", stop_timeout_s)
    monkeypatch.setitem(TEXTS, "db.service", f"[Service]\nType=notify\nTimeoutStopSec={unit_timeout}")
    # The late crash exempts this scenario from U1, which forbids all kills.
    world = play(script_of(shut_down(10, "n0"), crash(89, "n2"))._replace(habits=Habits(stop_s=50)))
    assert expected_s <= world.exits["n0"] - 10 < expected_s + 5


@pytest.mark.parametrize(("silent", "waits"), [({"n1"}, True), ({"n1", "n2"}, False), (set(), False)])
def test_only_a_needed_voter_waits_after_an_unanswered_first_poll(monkeypatch, silent, waits):
    monkeypatch.setattr(rules.VoterCensus, "is_quorum", lambda _, nodes: len(nodes) >= 2)
    census = rules.VoterCensus(None, staying=set(), leaving={"n0"}, silent=silent)
    hold = QuorumHold(100)
    assert hold.is_vote_needed(census, 104) == waits
    assert not hold.is_vote_needed(census, 100 + rules.AGENT_RESTART_S)


def test_a_failed_first_poll_is_repeated_once():
    hold = QuorumHold(100)
    assert hold.is_vote_needed(None, 100)
    assert not hold.is_vote_needed(None, 100.5)


def returning(value):
    return lambda *_, **__: value


BUGS = {
    "voters do not wait": ("U1", TOGETHER, [(QuorumHold, "is_vote_needed", returning(False))]),
    "voters do not announce": (
        "U1",
        TOGETHER._replace(fences=("watchdog",)),
        [(ReportStore, "announce_shutdown", returning(None))],
    ),
    "holders are not asked": ("U1", VOTERS_ONLY, [(QuorumHold, "must_stop_services", returning(False))]),
    "holders are not awaited": ("U1", VOTERS_ONLY, [(QuorumHold, "_needs_quorum", returning(False))]),
    "rebooting voters rely on each other": (
        "U1",
        SIMULTANEOUS_REBOOTS,
        [(rules.VoterCensus, "leaving_later", property(lambda census: census.leaving))],
    ),
    "standbys stay": (
        "U2",
        SLOW_STANDBY,
        [
            (Reporter, "_update_shutdown_notice", returning(None)),
            (eligibility, "check_no_shutdown", returning(None)),
        ],
    ),
    "a rebooting voter relies on a hook": (
        "U1",
        REBOOT_WITH_A_HOOK,
        [(rules.VoterCensus, "will_wait", property(lambda census: census.staying))],
    ),
    "every voter waits": ("U3", ONE_REBOOT, [(QuorumHold, "is_vote_needed", returning(True))]),
    "there is no limit": ("U4", NEVER_FINISHES, [(QuorumHold, "is_over_limit", returning(False))]),
    "a request never expires": ("G4", CANCELLED, [(store, "_NOTICE_S", 1e6)]),
}


@pytest.mark.parametrize(("claim", "script", "patches"), BUGS.values(), ids=BUGS)
def test_an_injected_bug_is_found(monkeypatch, claim, script, patches):
    monkeypatch.setattr(rules, "LIMIT_S", 40)
    for patch in patches:
        monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match=f"^{claim}"):
        play(script)
