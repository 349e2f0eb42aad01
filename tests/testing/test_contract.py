"""The same tests on the fake and on real agents, so that the fake cannot drift."""

import asyncio
import inspect
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from unittest.mock import Mock

import pytest

import polity_cli as lib
from polity_cli import Polity
from polity_cli.library.backend import Backend
from polity_cli.testing import AgentCluster, FakeCluster
from polity_cli.testing.fake import FakeBackend

REAL = pytest.param(AgentCluster, marks=[pytest.mark.serf, pytest.mark.slow])


@pytest.fixture(scope="module", params=[FakeCluster, REAL])
def nodes(request):
    with request.param() as made:
        yield made


def test_elections_transfers_and_recalls_appear_in_the_log(nodes):
    n1, n2 = nodes.connect(), nodes.connect("n2")
    assert n1.run_election("a", reason="first").result().term == 1
    with pytest.raises(lib.LostElection, match=r"(?m)^n1 holds a \(term 1\)$"):
        n2.run_election("a").result()
    with pytest.raises(lib.GuardFailed):
        n2.run_recall_election("a", term=7).result()
    with pytest.raises(lib.BadInput):
        n2.run_transfer("a", "n9").result()
    assert n1.run_transfer("a", "n2").result() == n2.tenure("a") == n1.roles()["a"]
    assert nodes.revoke("a").term == 4
    log = [(it.term, it.holder, it.reason) for it in n1.query_log("a")]
    assert log == [(4, None, ""), (3, "n2", ""), (1, "n1", "first")]
    n1.forget("a").result()
    assert "a" not in n1.roles()


@pytest.mark.parametrize("options", [{}, {"wait": False}, {"slot": "7"}, {"max": 2}], ids=str)
def test_a_lock_refuses_the_role_of_its_elected_node(nodes, options):
    n1, role = nodes.connect(), f"elected-{''.join(options)}"
    elected = n1.run_election(role).result()
    with pytest.raises(lib.BadInput, match="through an election") as refusal:
        n1.hold(role, **options).acquire()
    assert n1.tenure(role) == elected
    is_leader, resign = refusal.value.hint.split("`")[1::2]
    assert eval(is_leader, {"polity": n1})
    eval(resign, {"polity": n1}).result()
    n1.hold(role, **options).acquire().release()
    n1.forget(role).result()


def test_an_election_refuses_the_lock_of_its_node_but_not_its_service(nodes):
    n1 = nodes.connect()
    with n1.hold("own-lock"), pytest.raises(lib.Busy, match="for a lock or a job"):
        n1.run_election("own-lock").result()
    with n1.hold("own-service", service=True) as held:
        assert n1.run_election("own-service").result().term == held.term
    for role in "own-lock", "own-service":
        n1.forget(role).result()


def test_only_resume_ends_a_pause(nodes):
    n1 = nodes.connect()
    n1.run_election("paused").result()
    n1.pause("paused")
    pause = n1.tenure("paused")
    for start in (
        partial(n1.run_recall_election, "paused"),
        partial(n1.run_recall_election, "paused", holder=pause.holder, term=pause.term),
        partial(n1.run_transfer, "paused", "n2", force=True),
        partial(n1.run_transfer, "paused", "n2", wait_for_jobs=True),
    ):
        with pytest.raises(lib.GuardFailed, match="is paused") as refusal:
            start().result()
        assert "`polity resume paused`" in refusal.value.hint
    assert n1.tenure("paused") == pause
    assert n1.resume("paused")


def test_a_lock_may_use_a_granted_role(nodes):
    for node in ("n1", "n2", "n1"):
        nodes.grant("granted", node)
    nodes.connect().hold("granted", wait=False).acquire().release()
    nodes.grant("granted")
    nodes.connect().hold("granted", wait=False).acquire().release()


def test_a_program_that_connects_by_itself_is_on_n1(nodes):
    with Polity() as plain, Polity.connect(vote=False) as connected, plain.hold("b") as held:
        assert (connected.node, connected.query_role("b"), held.term) == ("n1", "n1", 1)
        with pytest.raises(lib.LostElection):
            nodes.connect("n2").hold("b", wait=False).acquire()
        with ThreadPoolExecutor() as pool, pytest.raises(lib.Busy, match="another block or run of b") as busy:
            pool.submit(connected.hold("b", wait=False).acquire).result()
        assert "wait=True" in busy.value.hint


def test_a_decorated_function_runs_in_one_thread_of_one_node_at_a_time(nodes):
    inside = []

    def work(polity):
        inside.append(polity)
        term = polity.tenure("decorated").term
        assert inside == [polity]
        inside.pop()
        return term

    calls = [partial(it.hold("decorated")(work), it) for it in (nodes.connect(), nodes.connect("n2"))]
    with ThreadPoolExecutor(6) as pool:
        assert len(set(pool.map(lambda call: call(), calls * 4))) == 8


@pytest.mark.parametrize("reason", ["new schema", "succession planning", ""])
def test_a_refusal_has_the_holders_reason(nodes, reason):
    n1, n2, role = nodes.connect(), nodes.connect("n2"), f"reason-{len(reason)}"
    attempts = [
        n2.hold(role, wait=False).acquire,
        n2.hold(role, wait=1).acquire,
        lambda: n2.run_election(role).result(),
        n1.hold(role, wait=False).acquire,
    ]
    with n1.hold(role, reason=reason), ThreadPoolExecutor(1) as pool:
        assert [pool.submit(attempt).exception().reason for attempt in attempts] == [reason] * 4


def test_a_waiter_starts_only_after_the_lost_hold_has_exited(nodes):
    n1, n2 = nodes.connect(), nodes.connect("n2")
    first = n1.hold("c").acquire()
    with ThreadPoolExecutor() as pool, n2:
        second = pool.submit(n2.hold("c").acquire)
        nodes.wait_for(lambda: n2.waiters("c") == ["n2"])  # agents that have just started may lack a link
        nodes.revoke("c")
        assert first.lost.wait(30)
        nodes.wait_for(lambda: n1.query_role("c") == "n2")
        with pytest.raises(TimeoutError):
            second.result(0.2)
        first.release()
        assert second.result(30).term == 3
        second.result().release()


@pytest.mark.usefixtures("unhurried_holds")
def test_granting_the_role_to_another_node_cancels_an_async_hold_and_a_wait_times_out(nodes):
    polity = nodes.connect()

    async def work():
        async with polity.hold("d"):
            nodes.grant("d", "n2")
            await asyncio.sleep(30)

    with pytest.raises(lib.RoleLost, match=r"n2 holds it \(term 3\)"):
        asyncio.run(work())
    with pytest.raises(lib.LostElection):
        polity.hold("d", wait=0.1).acquire()
    nodes.grant("d")
    with polity.hold("d") as held:
        assert held.term == 7


def test_holds_fill_the_seats_and_another_one_is_refused(nodes):
    n1, n2, n3 = map(nodes.connect, nodes.nodes)
    with n1.hold("e", max=2) as first, n2.hold("e", max=2) as second:
        assert {first.role, second.role} == {"e", "e#2"}
        with pytest.raises(lib.LostElection, match="all 2 seats of e are taken"):
            n3.hold("e", max=2, wait=False).acquire()


def test_a_slot_runs_once_and_its_result_shows_in_the_status(nodes):
    polity = nodes.connect()
    with pytest.raises(KeyError), polity.hold("f", slot="2"):
        raise KeyError
    with pytest.raises(lib.SlotTaken):
        polity.hold("f", slot="2").acquire()
    assert [(it.role, it.kind) for it in polity.status().problems] == [("f", "failed")]
    with polity.hold("f", slot="3"):
        pass
    assert [(it.role, it.state) for it in polity.status().jobs] == [("f", "done")]


def test_a_watch_reports_each_change(nodes):
    nodes.grant("g", "n2")
    with nodes.connect().watch("g") as watch:
        assert next(watch).holder == "n2"
        nodes.revoke("g")
        nodes.grant("g", "n3")
        assert [(it.term, it.holder) for it in (next(watch), next(watch))] == [(2, None), (3, "n3")]


def test_a_pause_waits_for_a_hold_or_stops_it_and_keeps_others_out(nodes):
    polity = nodes.connect()
    with pytest.raises(lib.RoleUnfilled):
        polity.pause("p")
    held = polity.hold("p").acquire()
    with pytest.raises(lib.StillWorking, match="p is not paused: it is still running on n1"):
        polity.pause("p", timeout_s=0.1)
    assert held.valid
    with pytest.raises(lib.StillWorking, match="p is paused, but its work on n1 may still run"):
        polity.pause("p", reason="repairs", force=True, timeout_s=0.1)
    assert held.lost.wait(30)
    held.release()
    polity.pause("p")
    for seats in (1, 2):
        with pytest.raises(lib.Paused):
            polity.hold("p", wait=False, max=seats).acquire()
    assert [it[:2] for it in polity.status().paused] == [("p", "repairs")]
    assert (polity.query_role("p"), polity.resume("p"), polity.resume("p")) == (None, True, False)
    polity.hold("p").acquire().release()


def test_a_pause_that_is_interrupted_leaves_no_seat_paused(nodes):
    n1, n2 = nodes.connect(), nodes.connect("n2")
    first = n1.hold("encode", max=2).acquire()
    with n2.hold("encode", max=2):
        first.release()
        n1.log = Mock(info=Mock(side_effect=KeyboardInterrupt))  # it logs why the pause waits
        with pytest.raises(KeyboardInterrupt):
            n1.pause("encode")
        assert [entry.holder for entry in n2.query_log("encode", limit=2)] == [None, "(paused)"]


def test_a_transfer_to_a_node_without_a_standby_is_refused_unless_forced(nodes, caplog):
    n1 = nodes.connect()
    held = n1.hold("lonely").acquire()
    with pytest.raises(lib.BadInput, match="n2 is not a standby for lonely") as caught:
        n1.run_transfer("lonely", "n2").result()
    assert "force=True" in caught.value.hint
    assert n1.tenure("lonely").term == held.term
    assert n1.run_transfer("lonely", "n2", force=True).result().holder == "n2"
    assert "n2 is not a standby for lonely, so it may not start there" in caplog.text
    held.release()
    nodes.revoke("lonely")


def test_a_job_is_not_transferred_to_a_node_that_does_not_have_it(nodes):
    n1 = nodes.connect()
    with n1.hold("nightly", slot="1") as held:
        with pytest.raises(lib.BadInput, match="n2 is not a standby for nightly"):
            n1.run_transfer("nightly", "n2").result()
        assert n1.tenure("nightly").term == held.term


def test_a_drain_moves_a_service_to_its_standby(nodes):
    n1, n2 = nodes.connect(), nodes.connect("n2")
    held = n1.hold("q", service=True).acquire()
    held.on_loss(held.release)
    with pytest.raises(lib.StillWorking, match="q has no other standby") as caught:
        n1.drain(timeout_s=0.1)
    assert "force=True" in caught.value.hint
    with n1.hold("step", wait=False) as step:  # a step of the work that the drain waits for
        assert step.valid
    with ThreadPoolExecutor() as pool, n2:
        successor = pool.submit(n2.hold("q", service=True).acquire)
        assert n1.drain() == ["q"]
        with pytest.raises(lib.Drained):
            n1.hold("r", wait=False).acquire()
        with pytest.raises(lib.Drained):
            n2.run_transfer("q", "n1").result()
        successor.result(30).release()
    with pytest.raises(lib.StillWorking, match="too few other voters are available for a quorum"):
        n1.drain("n2", timeout_s=0.1)
    assert [it.name for it in n1.status().drained] == ["n1"]
    assert (n1.undrain(), n1.undrain()) == (True, False)
    n1.hold("r").acquire().release()
    n1.forget("q").result()


def test_a_drain_lets_a_decorated_function_finish(nodes):
    n1, n2 = nodes.connect(), nodes.connect("n2")

    @n1.hold("invoices")
    def work():
        successor = pool.submit(n2.hold("invoices").acquire)
        with pytest.raises(lib.StillWorking, match="invoices is still running"):
            n2.drain("n1", timeout_s=0.3)
        return successor

    with ThreadPoolExecutor() as pool, n2:
        work().result(30).release()
    assert n1.drain() == []
    assert n1.undrain()


def test_without_a_quorum_a_hold_is_lost_and_queries_fail(nodes):
    polity = nodes.connect()
    held = polity.hold("h", lease_s=4).acquire()
    nodes.lose_quorum()
    assert held.lost.wait(30)
    with pytest.raises(lib.NoQuorum):
        polity.tenure("h", timeout_s=0.5)
    nodes.restore_quorum()
    held.release()
    with nodes.connect("n2").hold("h") as successor:
        assert successor.term > held.term


def test_the_fake_has_the_real_methods_and_replaces_the_whole_backend():
    fake = FakeCluster().connect()
    for name, method in inspect.getmembers(Polity, inspect.isfunction):
        assert name == "_open_backend" or getattr(type(fake), name) is method
    methods = {name for name, it in vars(Backend).items() if inspect.isfunction(it)}
    assert methods <= vars(FakeBackend).keys()
