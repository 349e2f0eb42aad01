"""The holder's rule, without any driver. The lease is 10 s: a grace of 6 s, and a kill grace of 1 s."""

from hypothesis import given
from hypothesis import strategies as st

from polity_cli.core.consensus.tenure import Tenure
from polity_cli.errors import NoQuorum
from polity_cli.roles.run.holder import TOO_OLD, Holder, HolderOrder
from polity_cli.roles.run.spec import Bounds, CommandSpec, HealthCheck, RunSpec

JOB = RunSpec("web", CommandSpec(()), Bounds.of_lease(10), health=HealthCheck("check", retries=1))
OWN, LATER = Tenure(7, "n1", b"claim---"), Tenure(9, "n1", b"claim---")


def started(stop_s=None, **spec):
    holder = Holder(JOB._replace(**spec), "n1", 7, 0.0, stop_s)
    holder.on_start(0.0)
    return holder


def test_without_answers_the_work_is_stopped_and_then_killed():
    holder = started()
    assert [holder.renews(5.9), holder.renews(6.0)] == [True, False], "even if nothing drives it"
    assert [holder.step(at_s) for at_s in (5.9, 6.0, 7.0)] == [
        HolderOrder.GO_ON,
        HolderOrder.STOP,
        HolderOrder.KILL,
    ]


def test_a_quorum_answer_after_the_deadline_does_not_restore_a_lost_role():
    holder = started()
    holder.on_answer(5.0, OWN, 6.5)
    assert (holder.lost, holder.kill_at_s) == ("no quorum has confirmed it for 6 s", 7.0)


def test_a_suspension_is_not_blamed_on_the_voters():
    holder = started()
    holder.on_resume(3.0)
    holder.on_answer(1.0, NoQuorum("no answer from n2"), 3.1)
    assert holder.take_notices() == []
    holder.on_answer(3.1, NoQuorum("no answer from n2"), 4.0)
    assert len(holder.take_notices()) == 1
    holder.on_resume(8.0)
    assert holder.step(8.0) is HolderOrder.KILL
    assert holder.lost == "no quorum has confirmed it for 6 s, because polity was suspended"


def test_work_must_not_start_after_the_deadline():
    holder = Holder(JOB, "n1", 7, 0.0)
    assert (holder.step(6.0), holder.lost) == (HolderOrder.STOP, TOO_OLD)


def test_a_long_stop_lasts_only_while_a_quorum_confirms():
    holder = started(stop_s=9.0)
    holder.on_checks(["sick"], 1.0)
    assert (holder.step(1.0), holder.renews(1.0), holder.kill_at_s) == (HolderOrder.STOP, True, 7.0)
    holder.on_answer(5.0, OWN, 5.0)
    assert (holder.unhealthy, holder.kill_at_s) == ("sick", 10.0)


def test_health_checks_that_fail_during_a_stop_are_ignored():
    holder = started(max_runtime_s=2.0)
    assert (holder.wake_s, holder.step(2.0)) == (2.0, HolderOrder.STOP)
    holder.on_checks(["sick"], 2.1)
    holder.on_checks(None, 2.1)
    assert holder.unhealthy == ""


@given(st.lists(st.tuples(st.floats(0, 4), st.floats(0, 8), st.sampled_from([OWN, LATER, NoQuorum("")]))))
def test_the_work_never_outlasts_its_last_confirmed_lease_and_never_resumes(events):
    holder, now_s, confirmed_s, orders = started(stop_s=90.0), 0.0, 0.0, []
    for pause_s, took_s, answer in events:
        now_s += pause_s
        holder.on_answer(now_s - took_s, answer, now_s)
        confirmed_s = max(confirmed_s, now_s - took_s) if answer is OWN else confirmed_s
        orders.append(list(HolderOrder).index(holder.step(now_s)))
        assert holder.kill_at_s <= confirmed_s + 6 + 1
        assert answer is not LATER or not holder.renews(now_s)
    assert orders == sorted(orders)
