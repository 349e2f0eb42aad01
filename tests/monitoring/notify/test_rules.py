"""What is notified, when, and by which voter, on a simulated clock. Each injected bug must be found."""

from itertools import product

import pytest

from polity_cli.monitoring.notify.journal import IncidentKind
from polity_cli.monitoring.notify.snapshot import Retries, StatusSnapshot
from polity_cli.monitoring.notify.takeovers import Failover
from polity_cli.monitoring.status.work import ScheduledJob, Service
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun
from tests.monitoring.notify.bugs import BUGS
from tests.monitoring.notify.world import EPOCH, World, error, warning

FAILED = error("failed", "backup")
RETRIES = {"backup": Retries(2, 60)}


def web(state):
    return [Service("web", state, ["n2"], 1, None, [], {}, [])]


def backup(state, attempt=1):
    run = SlotRun(
        "1", SlotOutcome.RUNNING if state == "running" else SlotOutcome.ENDED, "n2", attempt=attempt
    )
    return [ScheduledJob("backup", state, None, None, run, None)]


def moved(world, term, ago_s=0):
    return [Failover("web", "web", term, "n2", "n1", EPOCH + int(world.now_s) - ago_s, "its lease was over")]


def test_any_outage_sends_one_alert_and_one_recovery_message():
    world = World()
    assert world.show(14, error()) == ["FAIL"]
    world.show(60, error("crashing", node="n3"))
    assert world.show(60, services=web("starting")) == ["FAIL"]
    assert world.show(60, services=web("running"), take_overs=moved(world, 3)) == ["FAIL", "OK"]
    assert world.messages[1].subject == "[polity] OK web is running on n2"


def test_an_outage_that_becomes_blocked_sends_an_alert_and_no_recovery_message():
    world = World()
    world.show(60, error())
    world.show(60, error("blocked"))
    assert world.show(60) == ["FAIL", "FAIL", "OK OK"]


def timed(state, at, upcoming=None):
    run = SlotRun("1", SlotOutcome.ENDED, "n2", begun_at=at, ended_at=at)
    return [ScheduledJob("backup", state, None, None, run, upcoming)]


def test_only_a_later_run_resolves_a_missed_slot():
    world = World()
    world.show(60, error("missed", "backup"), jobs=timed("missed", EPOCH - 86_400))
    world.show(60, reports={"n2": False})
    assert world.show(60, jobs=timed("done", EPOCH - 86_400)) == ["FAIL"]
    assert world.show(60, jobs=timed("done", EPOCH + 200)) == ["FAIL", "OK"]


def test_an_alert_does_not_wait_for_a_retry_that_the_next_slot_supersedes():
    jobs = timed("failed", 5, "1970-01-01T00:01Z")
    assert World().show(14, FAILED, jobs=jobs, retries=RETRIES) == ["FAIL"]


def test_a_failover_is_notified_while_an_earlier_outage_is_being_damped():
    world = World()
    for _ in range(2):
        world.show(30, error())
        world.show(30, services=web("running"))
    assert world.show(30, services=web("running"), take_overs=moved(world, 9))[-1] == "MOVED"


def test_a_brief_handover_is_not_notified_but_rapid_flapping_is():
    world = World()
    for _ in range(10):
        world.show(2, error())
        assert world.show(40) == []
    for _ in range(10):
        world.show(2, error())
        world.show(2)
    assert world.told == ["FAIL"]


def test_problems_that_begin_together_arrive_together():
    world = World()
    world.show(4, error())
    assert world.show(60, error(), FAILED) == ["FAIL FAIL"]


def test_flapping_is_damped():
    world = World()
    for _ in range(10):
        world.show(60, FAILED)
        world.show(60)
    assert world.show(300) == ["FAIL", "OK", "FAIL", "OK"]


def test_a_rolling_reboot_is_not_notified_but_a_node_that_stays_down_is():
    world = World()
    for name in world.names * 2:
        world.kill(name)
        world.show(600, warning())
        world.boot(name)
        world.cut = {name}
        world.run(20)
        world.cut = set()
        assert world.show(6) == []
    assert world.show(920, warning()) == ["WARN"]


def test_a_missed_run_that_is_caught_up_is_not_notified():
    world = World()
    world.show(280, error("missed", "backup"), catching_up={"backup"})
    assert world.show(60, jobs=backup("done")) == []


def test_a_catch_up_that_never_starts_is_notified():
    assert World().show(320, error("missed", "backup"), catching_up={"backup"}) == ["FAIL"]


@pytest.mark.parametrize("problem", [FAILED, error("missed", "report")])
def test_a_catch_up_delays_no_other_problem(problem):
    assert World().show(14, problem, catching_up={"backup"}) == ["FAIL"]


@pytest.mark.parametrize(("lasts_s", "sent"), [(85, []), (110, ["FAIL", "OK"])])
def test_an_expired_lease_is_notified_only_after_one_further_lease(lasts_s, sent):
    world = World()
    world.show(lasts_s, error("lease_expired", "poller"), leases_s={"poller": 90})
    assert world.show(60) == sent


def test_the_end_of_an_election_is_not_called_that_of_a_service():
    world = World()
    world.show(60, error("lease_expired", "poller"))
    assert world.show(60) == ["FAIL", "OK"]
    assert "OK poller has been released or forgotten" in world.messages[-1].text


def test_a_failure_fixed_by_a_retry_is_not_notified():
    world = World()
    world.show(64, FAILED, jobs=backup("failed"), retries=RETRIES)
    world.show(600, FAILED, jobs=backup("running", 2), retries=RETRIES)
    assert world.show(60, jobs=backup("done", 2)) == []


@pytest.mark.parametrize(("attempt", "seconds"), [(3, 14), (1, 110)])
def test_a_failed_last_attempt_and_a_missing_retry_are_notified(attempt, seconds):
    world = World()
    assert world.show(seconds, FAILED, jobs=backup("failed", attempt), retries=RETRIES) == ["FAIL"]
    assert world.show(60, jobs=backup("unknown")) == ["FAIL"]
    assert world.show(60, jobs=backup("done")) == ["FAIL", "OK"]


def test_a_lost_quorum_is_notified_once_and_resolves_no_other_problem():
    world = World(size=5)
    world.show(60, error())
    world.kill("n1", "n2", "n3")
    assert world.run(16) == world.run(200) == ["FAIL", "FAIL"]
    world.start("n1", "n2", "n3")
    assert world.run(60) == ["FAIL", "FAIL", "OK"]
    assert "the quorum is restored" in world.messages[2].subject


def test_a_status_that_was_unreadable_for_another_reason_restores_no_quorum():
    world = World()
    world.show(60)
    healthy = world.snapshot
    world.snapshot = StatusSnapshot(obstacle=error(IncidentKind.NO_STATUS, None, "n1"))
    assert world.run(200) == ["FAIL"]
    world.snapshot = healthy
    assert world.run(200) == ["FAIL", "OK"]
    assert world.messages[1].subject.startswith("[polity] OK resolved: ")


def test_a_disk_problem_is_not_resolved_by_its_node_becoming_unreachable():
    world = World()
    world.show(920, warning("disk", node="n9"), reports={"n9": True})
    assert world.show(60, reports={"n9": False}) == ["WARN"]
    assert world.show(60, reports={"n9": True}) == ["WARN", "OK"]


@pytest.mark.parametrize("kind", ["stray", "unguarded"])
def test_a_node_error_stays_open_when_its_report_disappears(kind):
    world = World()
    world.show(60, error(kind, node="n9"), reports={"n9": True})
    assert world.show(60, services=web("running"), reports={"n9": False}) == ["FAIL"]
    assert world.show(60, services=web("running"), reports={"n9": True}) == ["FAIL", "OK"]


@pytest.mark.parametrize("kind", ["two_roles", "hidden_job"])
def test_a_conflict_between_nodes_stays_open_when_one_report_disappears(kind):
    world = World()
    world.show(60, error(kind), reports={"n8": True, "n9": True})
    assert world.show(60, services=web("running"), reports={"n8": True, "n9": False}) == ["FAIL"]
    assert world.show(60, services=web("running"), reports={"n8": True, "n9": True}) == ["FAIL", "OK"]


def test_a_failover_is_notified_once_and_frequent_ones_are_damped():
    world = World()
    assert world.show(20, take_overs=moved(world, 1, ago_s=86_400)) == []
    world.show(20, take_overs=moved(world, 3))
    world.kill(world.leader)
    assert world.run(60) == ["MOVED"]
    for term in range(5, 20, 2):
        world.show(20, take_overs=moved(world, term))
    assert world.told == ["MOVED"] * 3
    assert "will not be reported" in world.messages[-1].text


def test_the_leader_may_die_at_any_moment():
    for seconds in range(0, 22, 2):
        world = World(seconds)
        world.show(seconds, error())
        is_in_doubt = world.told and any(it.journal.undelivered for it in world.up.values())
        world.kill(world.leader)
        world.run(30)
        assert world.show(30) == ["FAIL", "OK"] or (is_in_doubt and world.told == ["FAIL", "FAIL", "OK"])


def test_a_leader_that_cannot_read_the_status_is_replaced():
    world = World()
    world.hung = {world.leader}
    assert world.show(120, error()) == ["FAIL"]
    assert "web is down" in world.messages[0].subject


def test_another_voter_delivers_for_the_leader_which_shows_its_failure():
    world = World()
    world.mute = {world.leader}
    assert world.show(90, error()) == ["FAIL"]
    assert {name for name, it in world.up.items() if it.error} == world.mute


@pytest.mark.slow
def test_a_receiver_that_was_down_gets_what_it_missed_once():
    for seed in range(20):
        world = World(seed, size=5)
        world.mute = set(world.names)
        world.show(30, error())
        world.show(200, FAILED)
        assert not any(it.may_send_heartbeat for it in world.up.values())
        world.kill(world.leader)
        world.mute = set()
        assert world.run(90) == ["FAIL OVER"]
        assert not any(it.error for it in world.up.values())
        assert sum(it.may_send_heartbeat for it in world.up.values()) == 1


def test_a_receiver_gets_the_pause_that_it_asks_for():
    world = World()
    world.mute, world.pause_s = set(world.names), 300
    world.show(290, error())
    assert world.tries == 1


def test_a_restart_of_all_agents_repeats_and_loses_nothing():
    world = World()
    world.show(30, error())
    world.kill(*world.names)
    world.start(*world.names)
    assert world.run(60) == ["FAIL"]
    assert world.show(60) == ["FAIL", "OK"]


def power_cut(world, pause_s=0):
    world.kill(*world.names)
    for name in world.rng.sample(world.names, len(world.names)):
        world.boot(name)
        world.run(pause_s)


@pytest.mark.slow
def test_a_power_cut_is_notified_once_even_if_only_jobs_run():
    for seed, size, pause_s in product(range(5), (1, 3, 5), (0, 2, 20)):
        world = World(seed, size)
        world.show(20, jobs=backup("done"))
        for count in (1, 2):
            power_cut(world, pause_s)
            assert world.run(200) == ["OVER"] * count
        assert "the whole cluster was down" in world.messages[0].subject
        world.kill(*world.names)
        world.start(*world.names)
        assert world.run(200) == ["OVER"] * 2


def test_a_power_cut_sends_no_separate_message_if_a_service_is_present():
    world = World()
    world.show(20, services=web("running"))
    power_cut(world)
    assert world.run(200) == []


def test_rebooting_the_only_notifying_voter_is_not_an_outage():
    world = World()
    world.kill(*world.names)
    world.hooks = {"n2", "n3"}
    world.boot("n1")
    assert world.run(200) == []
    assert not world.up["n1"].state.is_fresh


def test_one_voter_reads_the_status_and_the_others_ask_only_that_voter():
    world = World(size=9)
    world.questions = world.looks = 0
    world.run(2)
    assert (world.looks, world.questions) == (1, 16)


FURTHER_SEEDS = [pytest.param(first, marks=pytest.mark.release) for first in range(20, 1000, 20)]


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", [0, *FURTHER_SEEDS])
def test_after_any_faults_each_problem_is_notified_and_finally_resolved(first_seed):
    for seed in range(first_seed, first_seed + 20):
        world = World(seed, size=5)
        rng, names = world.rng, world.names
        world.skew_s = {name: rng.choice((0, 0, -86_400, 86_400)) for name in names}
        for number in range(6):
            for is_bearable in (False, True):
                world.start(*(it for it in names if it not in world.up))
                ill = rng.sample(names, rng.randint(0, 2 if is_bearable else 5))
                world.cut, world.hung, world.mute = set(), set(), set(rng.sample(names, rng.randint(0, 5)))
                for name in ill:
                    rng.choice((world.kill, world.cut.add, world.hung.add))(name)
                world.show(20 if is_bearable else rng.randint(0, 40), error(role=f"r{number}"))
        world.start(*(it for it in names if it not in world.up))
        world.cut, world.hung, world.mute = set(), set(), set()
        world.show(100)
        while any(it.journal.open or it.journal.undelivered for it in world.up.values()):
            assert world.now_s < 3000, seed
            world.run(20)
        for number in range(6):
            about = [it.text for it in world.messages if f"r{number} is down" in it.text]
            assert about, seed
            assert f"FAIL r{number} " not in about[-1], seed


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "finder"), BUGS)
def test_an_injected_bug_is_found(monkeypatch, plant, finder):
    (test,) = (it for name, it in globals().items() if name.startswith("test_") and finder in name)
    plant(monkeypatch)
    with pytest.raises(AssertionError):
        test()
