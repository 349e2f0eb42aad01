"""`Polity.hold` with real agents: mutual exclusion, and how a hold learns that it has lost its role."""

import asyncio
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from polity_cli import Busy, ElectionAborted, LostElection, RoleLost, SlotTaken
from polity_cli.devcluster import wait_for
from polity_cli.errors import BadInput
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding.confirmer import Confirmer
from tests.real.cluster.holds import connect, waiting
from tests.real.cluster.holds import nodes as nodes
from tests.real.cluster.holds import polities as polities
from tests.real.cluster.holds import role as role


def program(node, role, body):
    code = "import os, time\nfrom polity_cli import Polity\npolity = Polity.connect(vote=False)\n"
    code += f"role = {role!r}\n"
    return subprocess.Popen(
        [sys.executable, "-u", "-c", code + body], env=node.env, stdout=subprocess.PIPE, text=True
    )


@pytest.mark.usefixtures("unhurried_holds")
@pytest.mark.slow
def test_a_hold_excludes_other_nodes_threads_and_commands_and_then_releases_the_role(nodes, polities, role):
    n1, n2, _ = polities
    with n1.hold(role, reason="why") as held:
        assert (held.role, held.term, held.seat, held.valid, held.wait(0.01)) == (role, 1, 1, True, True)
        held.check()
        with pytest.raises(LostElection):
            n2.hold(role, wait=False).acquire()
        with pytest.raises(LostElection):
            n2.hold(role, wait=0.3).acquire()
        with pytest.raises(Busy, match="this thread already holds"):
            n1.hold(role).acquire()
        with ThreadPoolExecutor() as pool, pytest.raises(Busy):
            pool.submit(n1.hold(role, wait=False).acquire).result()
        assert nodes["n1"].polity("run", role, "--", "true").returncode == 3
    assert (held.valid, held.lost.is_set(), held.wait(60)) == (False, False, False)
    assert n2.tenure(role)[:2] == (2, None)
    assert n2.tenure(role).released
    with pytest.raises(BadInput, match="has already been used"):
        held.acquire()


@pytest.mark.slow
def test_threads_of_all_nodes_take_turns_each_in_a_term_of_its_own(polities, role):
    inside, terms = threading.Lock(), []

    def work(polity):
        for _ in range(3):
            with polity.hold(role) as held:
                assert inside.acquire(blocking=False)
                terms.append(held.term)
                time.sleep(0.005)
                inside.release()

    with ThreadPoolExecutor(9) as pool:
        list(pool.map(work, polities * 3))
    assert (len(terms), terms) == (27, sorted(set(terms)))


@pytest.mark.slow
def test_after_a_transfer_the_successor_starts_only_when_the_with_block_exits(nodes, polities, role):
    n1, n2, n3 = polities
    held, called = n1.hold(role, check_s=600, grace_s=1800).acquire(), threading.Event()
    held.on_loss(called.set)
    with ThreadPoolExecutor() as pool:
        successor = pool.submit(n2.hold(role).acquire)
        wait_for(lambda: "n2" in waiting(nodes["n3"], role), 20, "n2 to stand by")
        n3.run_transfer(role, "n2").result()
        assert (held.wait(30), called.wait(30), held.valid) == (False, True, False), "sooner than check_s"
        with pytest.raises(RoleLost, match="n2 holds it") as lost:
            held.check()
        time.sleep(0.5)
        assert not successor.done()
        with pytest.raises(RoleLost):
            held.__exit__(None, None, None)
        successor.result(20).release()
    assert lost.value.exit_code == 122


def test_an_exception_in_a_hold_takes_precedence_over_role_loss_and_fails_its_slot(nodes, polities, role):
    def fail():
        with polities[0].hold(role, slot="7"):
            raise KeyError

    with pytest.raises(KeyError):
        fail()
    assert "exited with status 1" in nodes["n2"].polity("slots", role).stdout
    with pytest.raises(SlotTaken):
        polities[1].hold(role, slot="7").acquire()


@pytest.mark.slow
def test_without_a_quorum_the_hold_is_lost_permanently_and_an_overrun_is_logged(
    nodes, polities, role, caplog
):
    held = polities[0].hold(role, lease_s=2).acquire()
    assert held.wait(1.5), "renewals keep it beyond its grace"
    for name in ("n2", "n3"):
        nodes[name].pause()
    assert held.lost.wait(20)
    wait_for(lambda: any(r.levelno == logging.CRITICAL for r in caplog.records), 20, "the critical message")
    for name in ("n2", "n3"):
        nodes[name].resume()
    time.sleep(0.5)
    assert not held.valid
    held.release()


def test_close_marks_holds_as_lost_keeps_their_roles_and_aborts_waiters(nodes, polities, role):
    own = connect(nodes["n1"])
    held = own.hold(role).acquire()
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(own.hold(role).acquire)
        wait_for(lambda: "n1" in waiting(nodes["n3"], role), 20, "the waiter")
        own.close()
        with pytest.raises(ElectionAborted):
            waiter.result(20)
    assert (held.lost.is_set(), polities[1].query_role(role)) == (True, "n1")
    held.release()
    assert (polities[1].query_role(role), waiting(nodes["n3"], role)) == (None, "[")


def test_losing_the_role_cancels_the_task_and_raises_role_lost(polities, role):
    async def serve():
        async with polities[0].hold(role):
            await asyncio.wrap_future(polities[1].run_recall_election(role))
            await asyncio.sleep(20)

    async def check():
        with pytest.raises(RoleLost, match="it is vacant"):
            await serve()
        assert asyncio.current_task().cancelling() == 0
        await asyncio.sleep(0.01)

    asyncio.run(check())


def test_a_cancellation_at_any_point_propagates_and_leaves_nothing_held(polities, role):
    async def serve():
        async with polities[0].hold(role):
            await asyncio.sleep(20)

    async def check():
        for delay_ms in (0, 1, 2, 3, 4, 6, 8, 11, 15, 20, 30, 100):
            task = asyncio.create_task(serve())
            await asyncio.sleep(delay_ms / 1000)
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled()
            assert polities[1].query_role(role) is None, delay_ms
        async with polities[1].hold(role, wait=False):
            with pytest.raises(Busy, match="this task already holds"):
                await polities[1].hold(role).__aenter__()

    asyncio.run(check())


def test_tasks_of_one_thread_take_turns(polities, role):
    async def work(log):
        async with polities[0].hold(role) as held:
            log.append(held.term)
            await asyncio.sleep(0.01)
            log.append(held.term)

    async def check():
        log = []
        await asyncio.gather(*(work(log) for _ in range(5)))
        assert (len(set(log)), log) == (5, sorted(log))

    asyncio.run(check())


def test_a_forked_child_has_lost_the_role_and_does_not_block_it(nodes, polities, role):
    body = """
held = polity.hold(role, lease_s=2).acquire()
if not os.fork():
    held.release()
    print(os.getpid(), held.valid, held.lost.is_set())
time.sleep(60)
"""
    with program(nodes["n1"], role, body) as parent, ExitStack() as stack:
        stack.callback(parent.kill)
        child, *state = parent.stdout.readline().split()
        stack.callback(os.kill, int(child), signal.SIGKILL)
        assert (state, polities[1].query_role(role)) == (["False", "True"], "n1")
        parent.kill()
        polities[0].hold(role, wait=20).acquire().release()


@pytest.mark.slow
def test_kill_ends_a_process_that_ignores_the_loss_before_its_successor_starts(nodes, polities, role):
    body = """
with polity.hold(role, lease_s=2, kill=True):
    pass
time.sleep(1.6)
with polity.hold(role, lease_s=2, kill=True):
    print("inside")
    sum(range(10**12))  # keeps the interpreter lock
"""
    with program(nodes["n1"], role, body) as stubborn, ExitStack() as stack:
        stack.callback(stubborn.kill)
        assert stubborn.stdout.readline() == "inside\n"
        with polities[1].hold(role, wait=20):
            assert stubborn.wait(0.5) == -signal.SIGKILL


@pytest.mark.parametrize(
    "options",
    [
        {"wait": -1},
        {"lease_s": 2.5},
        {"lease_s": 3, "grace_s": 9},
        {"check_s": 0},
        {"grace_s": 1},
        {"slot": " "},
    ],
    ids=str,
)
def test_bad_arguments_are_refused_at_once(polities, options):
    with pytest.raises(BadInput):
        polities[0].hold("role", **options)


@pytest.mark.parametrize("moment", ["local_lock.lock_run", "local_lock.RunLock.close_inherited"])
@pytest.mark.slow
def test_a_fork_while_another_thread_locks_or_unlocks_does_not_block_the_role(nodes, polities, role, moment):
    body = f"""
import threading
from polity_cli.roles.run.acquiring import local_lock
real, reached, parent = {moment}, threading.Event(), os.getpid()
def linger():
    if os.getpid() == parent:
        reached.set()
        time.sleep(0.2)
def slow(*args, **options):
    if options:
        lock = real(*args, **options)
        linger()
        return lock
    linger()
    real(*args)
{moment} = slow
thread = threading.Thread(target=lambda: polity.hold(role).acquire().release())
thread.start()
reached.wait()
if child := os.fork():
    thread.join()
    print(child)
time.sleep(60)
"""
    with program(nodes["n1"], role, body) as parent, ExitStack() as stack:
        stack.callback(parent.kill)
        stack.callback(os.kill, int(parent.stdout.readline()), signal.SIGKILL)
        polities[0].hold(role, wait=False).acquire().release()


def test_a_hold_does_not_start_on_a_late_confirmation(polities, role, monkeypatch):
    confirm, delays_s = HeldRole.confirm, [1.3]

    def late(*args):
        tenure = confirm(*args)
        time.sleep(delays_s.pop() if delays_s else 0)
        return tenure

    monkeypatch.setattr(HeldRole, "confirm", late)
    with polities[0].hold(role, lease_s=2) as held:
        assert (held.valid, held.term) == (True, 1)


def test_a_task_cancelled_while_releasing_can_request_the_role_again_immediately(polities, role):
    async def leave():
        async with polities[0].hold(role):
            asyncio.current_task().cancel()

    async def check():
        with pytest.raises(asyncio.CancelledError):
            await leave()
        async with polities[0].hold(role) as held:
            assert held.valid

    asyncio.run(check())


def test_an_interrupt_at_the_start_of_a_hold_stops_its_renewals(polities, role, monkeypatch):
    start, started = Confirmer.start, []

    def interrupted(confirmer):
        start(confirmer)
        started.append(confirmer)
        raise KeyboardInterrupt

    monkeypatch.setattr(Confirmer, "start", interrupted)
    with pytest.raises(KeyboardInterrupt):
        polities[0].hold(role).acquire()
    assert (started[0].goes_on(), polities[1].query_role(role)) == (False, None)


def test_a_short_hold_can_exit_without_serf(nodes, polities, role):
    with polities[0].hold(role, wait=False):
        nodes["n1"].kill_serf()
    assert polities[1].tenure(role)[:2] == (2, None)
