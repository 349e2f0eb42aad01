"""How `polity run` on node n1 acquires its role, up to the moment when the command may start."""

from contextlib import closing, nullcontext
from random import Random
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.operations.seats import seat_name
from polity_cli.errors import (
    Busy,
    LostElection,
    NoQuorum,
    OutcomeUnknown,
    PolityError,
    SerfUnreachable,
    TwoPolities,
)
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.releasing import abandoned_roles
from polity_cli.roles.run.run_locks import lock_run
from polity_cli.roles.run.running_work import RunningWork
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec
from polity_cli.roles.run.work import RunWork
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.faults import Slow
from tests.proofs.simulator.source import replace_source

JOB = RunSpec("job", CommandSpec(("true",)), Bounds(check_s=1.0, grace_s=4.0, kill_grace_s=1.0))
KEEP = JOB._replace(keep=True)
"""Unlike a lock, it may use a role that its node holds through an election."""


@pytest.fixture
def cluster(simulated, monkeypatch):
    made = simulated(3, 4)
    replace_source(monkeypatch, uniform=Random(1).uniform)
    return made


def acquire(cluster, error=None, match=None, *, spec=JOB, timeout_s=15.0):
    """Returns the run, which fails with `error` if given; `noted` is the term in its run file."""
    run = Run(spec._replace(timeout_s=timeout_s), Mock(), cluster.client("n1"), Frontend())
    with pytest.raises(error, match=match) if error else nullcontext():
        run.acquire()
    with closing(run.lock) as lock:
        run.noted = (lock.read() or (None, None))[1]
    return run


def after_a_run_on_n2(cluster, lease_s):
    """n2 has lost the role, but its command may run for so long."""
    n2 = cluster.session("n2")
    n2.elect("job")
    n2.leases.renew("job", 1, lease_s, deadline=Deadline(5))
    n2.recall("job")


def lose_the_quorum(cluster):
    cluster.down |= {"n2", "n3"}


def test_the_grace_period_counts_from_when_the_request_was_sent(cluster):
    cluster.faults = [Slow(node, 0.3) for node in cluster.voters()]
    asked_s = []
    cluster.before("renew", lambda: asked_s.append(cluster.now_s))
    run = acquire(cluster)
    assert run.held.confirmed_s == asked_s[0] < cluster.now_s - 1.0
    assert run.noted == run.held.tenure.term == 1


@pytest.mark.parametrize(
    ("timeout_s", "grace_s", "limit_s"),
    [(15.0, 30.0, 15.0), (60.0, 30.0, 15.0), (2.0, 30.0, 5.0), (15.0, 4.0, 5.0)],
)
def test_slow_voters_may_confirm_until_half_of_the_grace_is_over(cluster, timeout_s, grace_s, limit_s):
    """Giving up would waste the slot. But with less than half of its grace a command could be ended too
    soon."""
    cluster.before("renew", lose_the_quorum, cluster)
    spec = JOB._replace(bounds=JOB.bounds._replace(grace_s=grace_s))
    assert acquire(cluster, NoQuorum, spec=spec, timeout_s=timeout_s).is_free, (
        "all earlier commands have ended"
    )
    assert cluster.now_s == pytest.approx(limit_s, abs=0.1)


def test_an_earlier_command_is_polled_once_per_second(cluster):
    after_a_run_on_n2(cluster, 9)
    cluster.at(1.5, cluster.ledger("n2").save_end, "job", 1, cluster.record.polity)
    assert 2.0 < acquire(cluster).held.confirmed_s < 2.5


def test_failures_do_not_lose_the_role_during_the_wait(cluster):
    after_a_run_on_n2(cluster, 30)
    cluster.at(2.0, lose_the_quorum, cluster)
    cluster.at(2.0, cluster.serf_errors.extend, [SerfUnreachable("no Serf agent answers")] * 2)
    cluster.at(15.0, cluster.heal)
    held = acquire(cluster).held
    assert (held.tenure.term, cluster.serf_errors) == (3, [])
    assert held.confirmed_s >= 30.0


def test_a_lease_renewed_after_the_loss_of_the_role_does_not_extend_the_wait(cluster):
    after_a_run_on_n2(cluster, 2)
    cluster.at(0.5, cluster.session("n2").leases.renew, "job", 1, 9, deadline=Deadline(5))
    assert 2.0 < acquire(cluster).held.confirmed_s < 2.5


def test_a_role_lost_before_the_start_is_not_released(cluster):
    cluster.before("renew", cluster.session("n3").transfer, "job", "n2")
    run = acquire(cluster, LostElection)
    assert (run.held, run.noted) == (None, None), "there is nothing to give back"
    assert cluster.now_s < 1.0, "a run without a slot does not wait for the holder"
    assert cluster.session("n2").leases.ended("job", "n1", deadline=Deadline(5)) == 1, (
        "others need not wait for its lease"
    )


def test_run_starts_a_new_term_if_this_node_already_holds_the_role(cluster):
    after_a_run_on_n2(cluster, 1)
    cluster.session("n1").elect("job")
    run = acquire(cluster, spec=KEEP)
    assert run.noted == run.held.tenure.term == 5
    assert 1.0 < run.held.confirmed_s < 1.5


def test_a_run_leaves_the_role_to_another_one_on_its_node(cluster):
    """They are in different containers, so no lock keeps them apart."""
    other, match = cluster.session("n1"), "a command may be running"
    other.elect("job")
    cluster.before("transfer", lambda: other.transfer("job", "n1", anew=True))
    assert acquire(cluster, Busy, match, spec=KEEP).held is None, "the other one began a new term first"
    other.leases.renew("job", 3, 9, deadline=Deadline(5))
    assert acquire(cluster, Busy, match).held is None, "the other one has a lease"
    other.recall("job", released=True)
    cluster.before("renew", other.transfer, "job", "n1", anew=True)
    run = acquire(cluster, Busy, match)
    assert (run.held, run.noted) == (None, None), "the other one took the role over"


def test_after_a_recall_during_the_transfer_there_is_a_new_election(cluster):
    cluster.session("n1").elect("job")
    cluster.before("transfer", cluster.session("n2").recall, "job")
    held = acquire(cluster, spec=KEEP).held
    assert (held.tenure.term, held.confirmed_s < 0.5) == (3, True)


@pytest.mark.parametrize("error", [OutcomeUnknown, TwoPolities])
@pytest.mark.parametrize("method", ["elect", "transfer"])
def test_while_the_outcome_is_unknown_the_run_file_records_the_role(cluster, error, method):
    def disturb(message):
        if isinstance(message, m.Stand | m.Accept):
            lose_the_quorum(cluster)
            if error is TwoPolities:
                cluster.bootstrap_another("n4")

    if method == "transfer":
        cluster.session("n1").elect("job")
    cluster.before(method, setattr, cluster, "on_ask", disturb)
    run = acquire(cluster, error, spec=KEEP if method == "transfer" else JOB)
    assert (run.held, run.noted) == (None, 0), "so that an agent gives it back"


def test_a_won_role_is_kept_in_the_run_file_for_release_if_the_quorum_is_lost(cluster):
    after_a_run_on_n2(cluster, 9)
    cluster.before("leases", lose_the_quorum, cluster)
    run = acquire(cluster, NoQuorum)
    assert run.noted == run.held.tenure.term == 3
    assert not run.is_free, "an earlier command may still run"


def test_a_role_that_another_run_may_use_is_not_in_the_run_file(cluster):
    cluster.session("n1").elect("job")
    cluster.before("leases", lose_the_quorum, cluster)
    assert acquire(cluster, NoQuorum).noted is None, "an agent would give it back"


def test_a_role_left_by_an_earlier_run_is_released_first(cluster):
    cluster.session("n1").elect("job")
    with closing(lock_run(cluster.folder, "polity", "n1", "job", agent=cluster.folder)) as lock:
        lock.write("job", 1)
    assert acquire(cluster).held.tenure.term == 3
    first = cluster.done[1]
    assert (first.order.purpose, first.order.term, first.timeout_s) == (Purpose.RECALL, 1, 15.0)


def test_the_end_of_a_command_in_an_earlier_cluster_does_not_let_the_next_holder_start(cluster, monkeypatch):
    """A run file can outlive its cluster, and the terms of the new one start again at 1."""
    monkeypatch.setattr(abandoned_roles, "clear", lambda session, lock, deadline: 50)
    after_a_run_on_n2(cluster, 30)
    frontend = Frontend()
    cluster.at(5, frontend.stop.set)
    run = Run(JOB, RunWork(), cluster.client("n1"), frontend)
    with closing(run), pytest.raises(PolityError, match="interrupted"):
        run.execute()
    vacancy = cluster.session("n3").tenure_of("job")
    assert (vacancy.term, vacancy.released) == (4, False), "the command on n2 may still run"


def test_a_standby_holds_the_role_under_the_spelling_that_it_won(cluster):
    """Earlier versions stored both forms. Confirming the other form would stop a healthy command."""
    composed, decomposed = "caf\u00e9", "cafe\u0301"
    n2 = cluster.session("n2")
    for name in (composed, decomposed):
        n2.names.remember_name(name, name)
        n2.elect(name)
    n2.recall(composed, released=True)
    cluster.at(0.7, n2.recall, decomposed, released=True)
    held = acquire(cluster, spec=JOB._replace(role=composed, wait=True)).held
    assert held.is_held_in(n2.tenure_of(held.spec.role))


def test_the_end_of_a_command_on_one_seat_says_nothing_about_another_seat(cluster):
    """Otherwise a run that is stopped gives the seat back as released, and its next holder does not wait."""
    second, n2 = seat_name("job", 2), cluster.session("n2")
    n2.elect(second)
    n2.leases.renew(second, 1, 30, deadline=Deadline(5))
    n2.recall(second)
    for _ in range(2):
        n2.elect("job")
        n2.recall("job", released=True)
    cluster.before("renew", cluster.session("n3").transfer, "job", "n3")
    frontend = Frontend()
    cluster.at(10, frontend.stop.set)
    run = Run(JOB._replace(seats=2), Mock(), cluster.client("n1"), frontend)
    with pytest.raises(PolityError, match="interrupted"):
        run.acquire()
    run.close()
    assert (run.held.spec.role, run.held.tenure.term) == (second, 3)
    assert not run.is_free


def test_a_winner_that_waits_for_a_quorum_does_not_count_as_running_work(cluster):
    """Otherwise it would wait for a rescue that waits for it."""
    work = RunningWork(cluster.settings("n1"), "n1")
    seen = []
    cluster.before("renew", lose_the_quorum, cluster)
    for delay_s in range(20, 40):
        cluster.at(cluster.now_s + delay_s, lambda: seen.append(work.exists()))
    cluster.at(cluster.now_s + 40, cluster.down.clear)
    with closing(Run(JOB._replace(wait=True), Mock(), cluster.client("n1"), Frontend())) as run:
        assert run.acquire().tenure.term == 1
        assert (seen, work.roles()) == ([False] * 20, {"job"})
