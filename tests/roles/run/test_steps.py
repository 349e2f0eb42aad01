"""What connects the steps of a run on n1: turns at the local gate, resuming, and releasing an unused role."""

from contextlib import closing, contextmanager
from unittest.mock import Mock, create_autospec

import pytest

from polity_cli.core.config.only_if import check_failed
from polity_cli.core.operations.drains import DrainWatch
from polity_cli.core.operations.gate import Caller
from polity_cli.errors import Busy, NoQuorum, NotFit
from polity_cli.roles.run import held_role
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.spec import CommandSpec, RunSpec, Slot
from polity_cli.roles.run.waiting import wait_limit
from polity_cli.roles.run.work import Ended, RunWork
from polity_cli.system.clock import Deadline

LOCK = RunSpec("job", CommandSpec(("true",)))


@pytest.fixture
def cluster(simulated):
    return simulated(3)


@pytest.fixture
def work():
    made = create_autospec(RunWork, instance=True)
    made.run.return_value = Ended(0)
    return made


@pytest.fixture
def turns(monkeypatch):
    """Lists the caller of each turn at the gate, followed by "end"."""
    seen = []

    @contextmanager
    def admitted(session, caller, *_, **__):
        seen.append(caller)
        yield
        seen.append("end")

    for module in (wait_limit, held_role):
        monkeypatch.setattr(module, "admitted", admitted)
    return seen


def new_run(cluster, work, spec=LOCK):
    return closing(Run(spec, work, cluster.client("n1"), Frontend()))


def leave_a_lease_on_n2(cluster, lease_s):
    n2 = cluster.session("n2")
    n2.elect("job")
    n2.leases.renew("job", 1, lease_s, deadline=Deadline(5))
    n2.recall("job")


def test_a_free_role_is_won_and_confirmed_in_one_turn(cluster, work, turns):
    with new_run(cluster, work) as run:
        run.acquire()
    assert turns == [Caller.CANDIDATE, "end"]


def test_a_winner_leaves_the_gate_while_it_waits_for_earlier_work(cluster, work, turns):
    leave_a_lease_on_n2(cluster, 1)
    with new_run(cluster, work) as run:
        run.acquire()
    assert turns == [Caller.CANDIDATE, "end", Caller.HOLDER, "end", Caller.HOLDER, "end"]


def test_a_second_acquire_confirms_the_same_term_without_another_drain_check(
    cluster, work, turns, monkeypatch
):
    with new_run(cluster, work) as run:
        first = run.acquire()
        turns.clear()
        monkeypatch.setattr(DrainWatch, "check", Mock(DrainWatch.check, side_effect=AssertionError))
        second = run.acquire()
    assert second.tenure == first.tenure
    assert second.confirmed_s > first.confirmed_s
    assert turns == [Caller.HOLDER, "end"] * 2


def test_a_drain_check_that_fails_after_the_win_is_repeated(cluster, work, monkeypatch):
    terms = []

    def check(*_, must_ask):
        if must_ask:
            terms.append(run.held.tenure.term)
            if len(terms) == 1:
                raise NoQuorum("no answer")

    monkeypatch.setattr(DrainWatch, "check", check)
    with new_run(cluster, work, LOCK._replace(wait=True)) as run:
        run.acquire()
    assert terms == [1, 1]
    assert work.check_eligible.call_count == 1, "there was no handover to wait for"


def test_a_node_that_becomes_ineligible_during_the_handover_releases_the_role(cluster, work):
    leave_a_lease_on_n2(cluster, 2)
    work.check_eligible.side_effect = [None, check_failed("no disk", "no disk", "mount it")]
    with new_run(cluster, work) as run, pytest.raises(NotFit):
        run.execute()
    tenure = cluster.session("n2").tenure_of("job")
    assert (tenure.holder, tenure.released, run.held, run.has_started) == (None, True, None, False)


def test_a_run_that_gives_up_during_the_handover_leaves_the_wait_to_the_next_holder(cluster, work):
    leave_a_lease_on_n2(cluster, 30)
    cluster.before("leases", Mock(side_effect=NoQuorum("no answer")))
    with new_run(cluster, work) as run, pytest.raises(NoQuorum):
        run.execute()
    tenure = cluster.session("n2").tenure_of("job")
    assert (tenure.term, tenure.released, run.was_released) == (4, False, True)
    work.run.assert_not_called()


def test_a_run_that_inherits_a_role_keeps_its_local_lock_until_it_is_closed(cluster, work):
    confirmed = Run(LOCK, work, cluster.client("n1"), Frontend()).acquire()
    with new_run(cluster, work) as heir:
        heir.inherit(confirmed)
        heir.release(confirmed, Ended(0))
        with new_run(cluster, work) as other, pytest.raises(Busy):
            other.acquire()
    with new_run(cluster, work) as other:
        assert other.acquire().tenure.term == 3


def test_a_job_that_is_abandoned_after_its_confirmation_leaves_the_slot_free(cluster, work):
    with new_run(cluster, work, LOCK._replace(slot=Slot("7"))) as run:
        assert run.acquire().tenure.has_had("7")
        run.abandon()
    assert not cluster.session("n2").tenure_of("job").has_had("7")


@pytest.mark.parametrize(
    ("options", "code"), [({}, None), ({"slot": Slot("7")}, 0), ({"is_service": True}, 0)]
)
def test_only_a_job_or_a_service_records_its_exit_code(cluster, work, monkeypatch, options, code):
    monkeypatch.setattr(HeldRole, "release", release := create_autospec(HeldRole.release))
    with new_run(cluster, work, LOCK._replace(**options)) as run:
        run.execute()
    assert release.call_args.kwargs["exit_code"] == code
