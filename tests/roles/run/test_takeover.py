"""When a run on n1 takes its role from n2, and how it waits in the queue."""

import errno
import os
from contextlib import closing
from math import inf
from random import Random
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.follow import Follower
from polity_cli.core.client.session import Session
from polity_cli.core.config.failover import FailoverPolicy
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Purpose, Verdict
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.uses import Kind, uses_in
from polity_cli.errors import (
    BadConfiguration,
    Busy,
    LostElection,
    NoQuorum,
    NotFit,
    OutcomeUnknown,
    PolityError,
    SlotTaken,
)
from polity_cli.monitoring.status.survey import StatusSurvey
from polity_cli.roles.run import takeover
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.run_locks import RunLock, lock_number
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec, Slot
from polity_cli.roles.run.use import record_use
from polity_cli.roles.run.waiting import queue
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import Died, alter
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.source import replace_source

SERVICE = RunSpec(
    "job", CommandSpec(("true",)), Bounds.of_lease(2), wait=True, wait_for_s=100, takes_over=True
)
NIGHTLY = RunSpec("job", CommandSpec(("true",)), slot=Slot("8"), takes_over=True)
WAITER = RunSpec("job", CommandSpec(("true",)), wait=True, wait_for_s=100)


@pytest.fixture
def cluster(simulated, monkeypatch):
    made = simulated(3, 4)
    replace_source(monkeypatch, uniform=Random(1).uniform, time=made.clock)
    return made


def acquire(cluster, spec, node="n1", **table):
    settings = cluster.settings(node)
    if table:
        settings = settings._replace(roles=(FailoverPolicy("job", **table),))
    run = Run(spec, Mock(), Client(settings), Frontend())
    try:
        return run.acquire()
    finally:
        if run.lock is not None:
            run.lock.close()


def n2_holds(cluster, *, leased=True, slot="", lease_s=0, renews_until_s=0):
    n2 = cluster.session("n2")
    tenure = n2.elect("job", leased=leased).tenure
    if lease_s:
        n2.leases.renew("job", 1, lease_s, deadline=Deadline(5))
    if slot:
        n2.use_slot("job", tenure, slot)
    for at_s in range(1, renews_until_s + 1):
        cluster.at(at_s, lambda: n2.leases.renew("job", 1, lease_s, deadline=Deadline(5)))
    return n2


def take_place(cluster, node, *, priority=0, ticket=2, lasts_s=300):
    place = Place(node, priority, ticket, 0)
    cluster.session(node).leases.renew_place("job", place, lasts_s, deadline=Deadline(5))
    return place


def waiting(cluster):
    return [place.node for place in cluster.ledger("n3").queue("job").places]


def elections(cluster):
    return [done for done in cluster.done if done.order.purpose is Purpose.ELECT and done.order.node == "n1"]


@pytest.mark.parametrize(("seats", "count"), [(1, 1), (2, 0)])
def test_a_plain_lock_does_not_try_to_take_over_from_a_live_holder(cluster, seats, count):
    n2 = n2_holds(cluster, lease_s=600)
    n2.elect("job#2", leased=True)
    n2.leases.renew("job#2", 1, 600, deadline=Deadline(5))
    spec = RunSpec("job", CommandSpec(("true",)), seats=seats, takes_over=True, takes_over_by_default=True)
    with pytest.raises(LostElection):
        acquire(cluster, spec)
    assert len(elections(cluster)) == count


def test_a_service_is_taken_over_as_soon_as_its_lease_expires(cluster):
    n2_holds(cluster, lease_s=2, renews_until_s=20)
    held = acquire(cluster, SERVICE)
    assert 22.0 < held.confirmed_s < 22.4
    assert (held.tenure.term, held.tenure.kind.expires) == (3, True)
    assert [it.order.reason for it in cluster.done if it.order.to] == ["the lease of n2 was over"]
    assert len(elections(cluster)) <= 2
    assert waiting(cluster) == []


@pytest.mark.parametrize(
    ("holder", "spec"),
    [
        pytest.param({"leased": False}, SERVICE, id="elected"),
        pytest.param({"leased": False, "lease_s": 2}, SERVICE, id="kept"),
        pytest.param({"leased": False, "lease_s": 2}, NIGHTLY, id="kept, and a slot is due"),
        pytest.param({"leased": False, "slot": "7"}, NIGHTLY, id="elected for a slot by the library"),
        pytest.param({"lease_s": 2}, WAITER, id="no take-over was asked for"),
        pytest.param({"lease_s": 2, "slot": "7"}, NIGHTLY._replace(takes_over=False), id="--no-take-over"),
    ],
)
def test_a_role_that_does_not_qualify_for_failover_stays_with_its_holder(cluster, holder, spec):
    n2_holds(cluster, **holder)
    with pytest.raises(LostElection, match="n2 holds job"):
        acquire(cluster, spec)
    assert cluster.ledger("n3").register("job").tenure.term == 1


@pytest.mark.parametrize("leased", [True, False], ids=["marked", "unmarked"])
def test_the_next_slot_runs_after_a_node_died_in_the_last_one(cluster, leased):
    n2_holds(cluster, leased=leased, slot="7", lease_s=9)
    held = acquire(cluster, NIGHTLY)
    assert (held.tenure.slot, 9.0 < held.confirmed_s < 10.5) == ("8", True)


def test_a_failover_that_loses_to_a_faster_run_reports_the_slot_as_taken(cluster, monkeypatch):
    n2_holds(cluster, slot="7", lease_s=2)
    n3, transfer = cluster.session("n3"), Session.transfer

    def overtaken(*_, **__):
        n3.use_slot("job", transfer(n3, "job", "n3", anew=True, leased=True).tenure, "8")
        return n3.recall("job")._replace(verdict=Verdict.UNKNOWN, may_take_effect=True)

    monkeypatch.setattr(Session, "transfer", overtaken)
    with pytest.raises(SlotTaken):
        acquire(cluster, NIGHTLY)


def test_a_run_for_a_slot_gives_up_once_it_sees_a_renewal(cluster):
    n2_holds(cluster, slot="7", lease_s=51, renews_until_s=30)
    with pytest.raises(LostElection):
        acquire(cluster, NIGHTLY)
    assert cluster.now_s < 6.5


@pytest.mark.parametrize("looks_while_joint", [True, False])
def test_a_lease_carried_over_late_by_a_voter_change_is_not_a_renewal(cluster, looks_while_joint):
    def die_at_the_leases(message):
        if isinstance(message, m.RenewMany):
            handed_on.append(message)
            raise Died

    def look():
        return watch.evaluate(n1, "job", tenure, Deadline(5))

    n2_holds(cluster, slot="7", lease_s=51)
    n1, watch, handed_on = cluster.session("n1"), takeover.HolderWatch(1, NIGHTLY.bounds), []
    tenure = n1.who("job").tenure
    seen = {look()}
    cluster.on_ask = die_at_the_leases
    with pytest.raises(Died):
        alter(cluster, n1.voter_list(), voter_set(1, 2, 3, 4))
    cluster.on_ask = lambda _: None
    for _ in range(3):
        cluster.sleep(3.0)
        for node in ("n1", "n2", "n3"):
            cluster.ledger(node).give_lease(handed_on[0])
        if looks_while_joint:
            seen.add(look())
    alter(cluster, n1.voter_list(), voter_set(1, 2, 3, 4))
    assert {*seen, look()} == {takeover.LeaseVerdict.UNKNOWN}


@pytest.mark.parametrize(("lease_s", "wait_limit_s"), [(2, 1.2), (10, 6.0), (51, 15.0)])
def test_a_holder_without_a_lease_gets_time_for_its_first_renewal(cluster, lease_s, wait_limit_s):
    n2_holds(cluster)
    spec = NIGHTLY._replace(bounds=Bounds.of_lease(lease_s))
    assert wait_limit_s < acquire(cluster, spec).confirmed_s < wait_limit_s + 3.5


def test_a_takeover_fails_if_the_holder_uses_the_slot_just_before_the_transfer(cluster):
    n2 = n2_holds(cluster)
    cluster.before("transfer", n2.use_slot, "job", n2.who("job").tenure, "8")
    with pytest.raises(SlotTaken):
        acquire(cluster, NIGHTLY)
    assert n2.who("job").tenure.holder == "n2"


def test_a_renewal_that_races_with_the_failover_is_waited_for(cluster):
    n2 = n2_holds(cluster, lease_s=2)
    cluster.before("transfer", lambda: n2.leases.renew("job", 1, 9, deadline=Deadline(5)))
    assert acquire(cluster, SERVICE).confirmed_s > 11.0


def test_a_standby_survives_a_full_disk(cluster, monkeypatch):
    n2_holds(cluster, lease_s=2, renews_until_s=5)
    write = RunLock.write

    def write_unless_full(lock, role, term):
        if 3 < cluster.clock() < 20:
            raise BadConfiguration("full") from OSError(errno.ENOSPC, "")
        write(lock, role, term)

    monkeypatch.setattr(RunLock, "write", write_unless_full)
    assert acquire(cluster, SERVICE._replace(is_service=True, wait_for_s=inf)).confirmed_s >= 20


def test_a_role_acquired_with_keep_is_not_marked_as_leased(cluster):
    assert not acquire(cluster, WAITER._replace(keep=True)).tenure.kind.expires


@pytest.mark.parametrize("node", ["n1", "n4"], ids=["a voter", "no voter"])
def test_the_first_waiter_requests_the_role_when_it_is_released(cluster, node):
    n2 = n2_holds(cluster)
    seen = []
    cluster.at(70.0, lambda: seen.extend(waiting(cluster)))
    cluster.at(71.0, n2.recall, "job", released=True)
    assert 71.0 < acquire(cluster, WAITER, node).confirmed_s < (71.3 if node == "n1" else 74.0)
    assert (seen, waiting(cluster)) == ([node], [])


def test_a_newcomer_gives_each_waiter_before_it_a_turn(cluster):
    take_place(cluster, "n2")
    take_place(cluster, "n3")
    assert acquire(cluster, WAITER).confirmed_s >= 2.0
    assert len(elections(cluster)) == 1


def test_a_waiter_moves_up_when_the_one_before_it_leaves(cluster):
    place = take_place(cluster, "n2")
    cluster.at(0.2, lambda: cluster.session("n2").leases.renew_place("job", place, 0, deadline=Deadline(5)))
    assert acquire(cluster, WAITER).confirmed_s < 0.95


def test_a_run_that_does_not_wait_ignores_the_queue(cluster):
    take_place(cluster, "n2")
    assert acquire(cluster, WAITER._replace(wait=False)).confirmed_s < 0.3


def test_a_lower_priority_goes_first_however_late_it_came(cluster):
    n2_holds(cluster)
    take_place(cluster, "n3", priority=1)
    cluster.at(3.0, take_place, cluster, "n2", ticket=10**9)
    seen = []
    cluster.at(4.0, lambda: seen.extend(waiting(cluster)))
    with pytest.raises(LostElection):
        acquire(cluster, WAITER._replace(wait_for_s=5), priority=2)
    assert seen == ["n2", "n3", "n1"]


def test_a_waiter_that_times_out_leaves_the_queue(cluster):
    n2_holds(cluster)
    with pytest.raises(LostElection):
        acquire(cluster, WAITER._replace(wait_for_s=7))
    assert (7.0 <= cluster.now_s < 7.3, waiting(cluster)) == (True, [])


def test_a_timeout_behind_other_waiters_is_reported_as_such(cluster):
    take_place(cluster, "n2")
    with pytest.raises(Busy, match="ahead in the queue for job"):
        acquire(cluster, WAITER._replace(wait_for_s=0.5))


def test_waiters_back_off_without_a_quorum(cluster):
    n2_holds(cluster)
    attempts = {}
    cluster.at(2.0, cluster.down.update, {"n2", "n3"})
    cluster.on_ask = lambda message: attempts.setdefault(message.attempt, cluster.now_s)
    with pytest.raises(NoQuorum):
        acquire(cluster, WAITER._replace(wait_for_s=600))
    assert len([at_s for at_s in attempts.values() if 200 < at_s < 500]) <= 10


def test_a_waiter_whose_voter_missed_the_recall_learns_of_it_from_a_quorum(cluster, monkeypatch):
    n2 = n2_holds(cluster)
    ledger = cluster.ledger("n1")
    stale = ledger.queue("job")
    monkeypatch.setattr(ledger, "queue", lambda role: stale)
    cluster.at(7.0, n2.recall, "job", released=True)
    assert acquire(cluster, WAITER).confirmed_s < 12.3


def test_an_idle_waiter_sends_few_queries(cluster):
    n2_holds(cluster)
    asked = []
    cluster.on_ask = lambda message: asked.append(type(message))
    with pytest.raises(LostElection):
        acquire(cluster, SERVICE._replace(takes_over=False))
    assert set(asked) == {m.Read, m.Renew}
    assert len(asked) < 55, "a question every 2.5 s at most, and a renewal every 10 s"


def test_an_ineligible_node_neither_runs_nor_queues(cluster, tmp_path):
    table = {"only_if": ("test", "-e", str(tmp_path / "fit"))}
    with pytest.raises(NotFit, match="n1 is not eligible to hold job: only_if exited with status 1"):
        acquire(cluster, NIGHTLY, **table)
    cluster.at(12.0, (tmp_path / "fit").touch)
    assert 12.0 < acquire(cluster, WAITER, **table).confirmed_s < 17.5


def test_the_table_of_the_role_applies_to_each_seat(cluster, tmp_path):
    (tmp_path / "fit").touch()
    n2 = n2_holds(cluster)
    n2.elect("job#2")
    n2.leases.renew("job#2", 1, 12, deadline=Deadline(5))
    n2.recall("job#2")
    cluster.at(3.0, (tmp_path / "fit").unlink)
    with pytest.raises(NotFit):
        acquire(
            cluster,
            RunSpec("job", CommandSpec(("true",)), seats=2),
            only_if=("test", "-e", str(tmp_path / "fit")),
        )
    assert n2.who("job#2").tenure[:2] == (4, None)


def test_a_waiter_that_becomes_ineligible_leaves_the_queue(cluster, tmp_path):
    (tmp_path / "fit").touch()
    n2 = n2_holds(cluster)
    seen = []
    cluster.at(1.0, (tmp_path / "fit").unlink)
    cluster.at(2.0, n2.recall, "job", released=True)
    cluster.at(3.0, lambda: seen.append(waiting(cluster)))
    with pytest.raises(NotFit):
        acquire(cluster, WAITER._replace(wait_for_s=9), only_if=("test", "-e", str(tmp_path / "fit")))
    assert (seen, elections(cluster)) == ([[]], [])


def unfit_for(cluster, seconds, tmp_path, node="n1"):
    """Runs a service that is fit for the first second, and again after `seconds`."""
    sick = tmp_path / "sick"
    cluster.at(1.0, sick.touch)
    cluster.at(seconds, sick.unlink)
    check = ("/bin/sh", "-c", f"echo disk full; test ! -e {sick}")
    return acquire(cluster, SERVICE._replace(is_service=True, wait_for_s=inf), node, only_if=check)


@pytest.mark.parametrize(("node", "at_s"), [("n1", 2.0), ("n1", 13.0), ("n4", 13.0)])
def test_an_ineligible_standby_releases_a_role_that_is_transferred_to_it(cluster, tmp_path, node, at_s):
    n2, seen = n2_holds(cluster, lease_s=20), []
    cluster.at(at_s, n2.transfer, "job", node)
    cluster.at(at_s + 12, lambda: seen.append(n2.who("job").tenure))
    unfit_for(cluster, at_s + 13, tmp_path, node)
    assert [(it.term, it.holder, it.released) for it in seen] == [(4, None, False)]


def test_all_nodes_know_why_a_standby_is_ineligible_until_it_recovers(cluster, tmp_path):
    n2, seen = n2_holds(cluster, lease_s=40), []
    record_use(n2, "job", SERVICE._replace(is_service=True, wait_for_s=inf), n2.who("job").tenure, 5)

    def look():
        for session in map(cluster.session, ("n3", "n4")):
            survey = StatusSurvey(is_once=True)
            (service,) = survey.evaluate(survey.update(session, session.holders(), may_ask=True)).services
            seen.append((service.standbys, service.unfit))

    cluster.at(15.0, look)
    cluster.at(25.0, look)
    unfit_for(cluster, 20.0, tmp_path)
    assert seen == [([], {"n1": "only_if exited with status 1: disk full"})] * 2 + [(["n1"], {})] * 2


def test_an_ineligible_standby_publishes_its_reason_rarely_and_withdraws_it_on_exit(cluster):
    asked, frontend = [], Frontend()
    cluster.on_ask = asked.append
    cluster.at(60.0, frontend.stop.set)
    policy = FailoverPolicy("job", only_if=("/bin/sh", "-c", "echo $$; false"))
    client = Client(cluster.settings("n1")._replace(roles=(policy,)))
    frontend.report = Mock()
    with pytest.raises(PolityError):
        Run(SERVICE._replace(is_service=True, wait_for_s=inf), Mock(), client, frontend).acquire()
    assert [it.lasts_s for it in asked if isinstance(it, m.Renew)] == [90, 90, 0]
    assert frontend.report.call_count == 1, "although the output differs each time"


def test_a_service_that_an_elected_node_locks_out_is_recorded(cluster):
    n2, seen = n2_holds(cluster, leased=False), []
    cluster.at(5.0, lambda: seen.append(uses_in(n2.holders())["job"].kind))
    cluster.at(6.0, n2.recall, "job")
    acquire(cluster, SERVICE._replace(is_service=True, wait_for_s=inf))
    assert seen == [Kind.SERVICE]


def test_a_job_that_an_elected_node_locks_out_is_recorded(cluster):
    n2 = n2_holds(cluster, leased=False)
    with pytest.raises(LostElection):
        acquire(cluster, NIGHTLY)
    assert uses_in(n2.holders())["job"].kind is Kind.JOB


def test_waiters_on_one_node_have_separate_queue_entries(cluster):
    n1, empty = cluster.session("n1"), cluster.ledger("n1").queue("job")
    with closing(queue.OwnPlace(n1, "job", 0, empty)), closing(queue.OwnPlace(n1, "job", 0, empty)) as second:
        assert second.place.number == 1
    with closing(queue.OwnPlace(n1, "job", 0, empty)) as third:
        assert third.place.number == 0


def test_a_node_that_becomes_ineligible_during_the_handover_releases_the_role(cluster, tmp_path):
    (tmp_path / "fit").touch()
    n2 = n2_holds(cluster, lease_s=12)
    n2.recall("job")
    cluster.at(3.0, (tmp_path / "fit").unlink)
    with pytest.raises(NotFit):
        acquire(cluster, NIGHTLY, only_if=("test", "-e", str(tmp_path / "fit")))
    tenure = n2.who("job").tenure
    assert (tenure.term, tenure.holder, tenure.slot) == (4, None, "")


def test_the_wait_timeout_also_limits_the_election(cluster):
    cluster.down |= {"n2", "n3"}
    with pytest.raises((NoQuorum, OutcomeUnknown)):
        acquire(cluster, WAITER._replace(wait_for_s=4, timeout_s=40))
    assert cluster.now_s < 7.5


def test_a_less_preferred_waiter_takes_a_vacant_role_at_its_timeout(cluster):
    assert acquire(cluster, WAITER._replace(wait_for_s=0.5), priority=1).confirmed_s < 1.0


def test_a_stale_hint_of_a_run_on_this_node_does_not_let_a_waiter_jump_the_queue(cluster, monkeypatch):
    n1, ledger = cluster.session("n1"), cluster.ledger("n1")
    n1.elect("job")
    take_place(cluster, "n2")
    stale = ledger.queue("job")
    monkeypatch.setattr(ledger, "queue", lambda role: stale)
    n1.recall("job", released=True)
    assert acquire(cluster, WAITER).confirmed_s >= 1.0


def test_a_role_that_was_transferred_here_is_taken_at_once_by_the_last_waiter(cluster):
    n2 = n2_holds(cluster)
    take_place(cluster, "n3")
    cluster.at(2.0, n2.transfer, "job", "n1")
    assert acquire(cluster, WAITER).confirmed_s < 2.9


def test_a_waiter_without_a_ledger_backs_off_too(cluster):
    cluster.add("n4", None)
    cluster.down |= {"n1", "n2", "n3"}
    attempts = {}
    cluster.on_ask = lambda message: attempts.setdefault(message.attempt, cluster.now_s)
    with pytest.raises(NoQuorum):
        acquire(cluster, WAITER._replace(wait_for_s=600), "n4")
    assert len([at_s for at_s in attempts.values() if 200 < at_s < 500]) <= 10


def test_a_waiter_polls_while_a_suspended_waiter_on_its_node_would_get_the_notification(cluster, monkeypatch):
    _, stopped = lock_number("polity", "n1", "job", agent=cluster.folder)
    monkeypatch.setattr(Follower, "is_served", True)
    cluster.at(22.0, n2_holds(cluster, leased=False).recall, "job", released=True)
    spec = WAITER._replace(bounds=Bounds(check_s=60.0, grace_s=122.0))
    try:
        assert acquire(cluster, spec).confirmed_s < 22.6
    finally:
        os.close(stopped)
