"""Races and limits of `Hold`, which the fake shares with the agents."""

import asyncio
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from polity_cli import Busy, ElectionAborted, NoQuorum, RoleLost
from polity_cli.library import hold as holds
from polity_cli.library.validity import Validity
from polity_cli.testing import FakeCluster
from polity_cli.testing.blocks import FakeHold, FakeRun


@pytest.fixture
def nodes():
    with FakeCluster() as made:
        yield made


@pytest.fixture
def polity(nodes):
    return nodes.connect()


def in_thread(function):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result()


def test_a_release_by_another_thread_is_a_loss_and_the_with_block_keeps_the_role(polity):
    def work():
        with polity.hold("job") as held:
            in_thread(held.release)
            assert (held.lost.is_set(), polity.query_role("job")) == (True, "n1")

    with pytest.raises(RoleLost, match="another thread"):
        work()
    assert polity.query_role("job") is None


def test_a_release_by_another_task_cancels_the_with_block(polity):
    async def work():
        async with polity.hold("job") as held:
            asyncio.get_running_loop().call_soon(held.release)
            try:
                await asyncio.sleep(10)
            finally:
                assert polity.query_role("job") == "n1"

    with pytest.raises(RoleLost):
        asyncio.run(work())
    assert polity.query_role("job") is None


def test_a_with_block_may_release_itself_and_any_thread_may_release_after_acquire(polity):
    with polity.hold("job") as held:
        held.release()
        assert polity.query_role("job") is None
    in_thread(polity.hold("job").acquire().release)
    assert polity.query_role("job") is None


def test_a_release_just_after_winning_does_not_use_up_the_slot(nodes, polity, monkeypatch):
    hold, acquire, endings = polity.hold("job", slot="1"), FakeHold._acquire, []

    def win_and_be_released(self):
        acquire(self)
        threading.Thread(target=hold.release).start()
        nodes.wait_for(lambda: not hold.valid)

    monkeypatch.setattr(FakeHold, "_acquire", win_and_be_released)
    monkeypatch.setattr(FakeRun, "release", lambda _, held, ended: endings.append(ended))
    with pytest.raises(ElectionAborted):
        hold.acquire()
    assert [(bool(it.unstarted), it.own_code) for it in endings] == [(True, None)]


@contextmanager
def wrapped(hold):
    with hold:
        yield


@pytest.mark.parametrize("way", ["acquire", "stack", "wrapper", "generator"])
def test_no_thread_waits_for_its_own_hold(polity, way):
    outer, inner = polity.hold("job"), polity.hold("job", wait=2)

    def generator():
        with outer, inner:
            yield

    def nest():
        with ExitStack() as stack:
            if way == "acquire":
                stack.callback(outer.acquire().release)
            elif way == "generator":
                next(generator())
            else:
                stack.enter_context(wrapped(outer) if way == "wrapper" else outer)
            inner.acquire()

    with pytest.raises(Busy, match="this thread already holds job"):
        in_thread(nest)


def test_a_pool_worker_may_wait_for_a_role_that_it_acquired_for_another_task(polity):
    managers = [wrapped(polity.hold("job", wait=False)) for _ in range(2)]

    def serve():
        for manager in managers:
            manager.__enter__()

    with pytest.raises(Busy, match="another block"):
        in_thread(serve)
    managers[0].__exit__(None, None, None)


def test_a_hold_that_was_refused_as_nested_can_be_entered_later(polity):
    second = polity.hold("job")
    with polity.hold("job"), pytest.raises(Busy), second:
        pass
    with second:
        assert second.valid


def test_release_returns_although_its_own_thread_blocks_the_end(nodes, polity, monkeypatch):
    """As a signal handler does that has interrupted `on_loss`."""
    has_returned, finish, waits = threading.Event(), Validity.finish, []
    monkeypatch.setattr(holds, "RELEASE_S", 0.01)
    monkeypatch.setattr(Validity, "finish", lambda it: (waits.append(has_returned.wait(10)), finish(it)))
    polity.hold("job").acquire().release()
    has_returned.set()
    nodes.wait_for(lambda: polity.query_role("job") is None)
    assert waits == [True]


@pytest.mark.parametrize("enter", [lambda it: it.acquire(), lambda it: asyncio.run(it.__aenter__())])
def test_a_wait_ends_at_its_timeout_and_a_late_win_is_released(nodes, polity, monkeypatch, enter):
    answer, acquire = threading.Event(), FakeRun.acquire
    monkeypatch.setattr(holds, "OVERTIME_S", 0.01)
    monkeypatch.setattr(FakeRun, "acquire", lambda run: (acquire(run), answer.wait(10))[0])
    hold = polity.hold("job", wait=0.05)
    with pytest.raises(NoQuorum, match=r"have not granted job within 0\.05 s"):
        enter(hold)
    answer.set()
    hold.release()
    assert polity.query_role("job") is None


def test_a_short_wait_still_gets_a_free_role_from_slow_hooks(polity, monkeypatch):
    acquire = FakeRun.acquire
    monkeypatch.setattr(holds, "OVERTIME_S", 0.01)
    monkeypatch.setattr(FakeRun, "uses_hooks", True)
    monkeypatch.setattr(FakeRun, "acquire", lambda run: (threading.Event().wait(0.2), acquire(run))[1])
    with polity.hold("job", wait=0.01) as held:
        assert held.valid


def test_the_timeout_also_applies_to_waiting_for_a_recalled_hold(nodes, polity):
    old = polity.hold("job").acquire()
    nodes.revoke("job")
    with pytest.raises(Busy, match=r"previous holder .* may still be running"):
        nodes.connect("n2").hold("job", wait=False).acquire()
    old.release()


def enter_with_a_dropped_stack(hold):
    with ExitStack() as stack:
        stack.enter_context(hold)
        stack.pop_all()


def enter_with_a_dropped_exit_method(hold):
    """`ExitStack` does this since Python 3.15."""
    exit_method = hold.__exit__
    hold.__enter__()
    del exit_method


@pytest.mark.parametrize("enter", [enter_with_a_dropped_stack, enter_with_a_dropped_exit_method])
def test_garbage_collection_does_not_release_a_role(polity, enter):
    hold = polity.hold("job")
    enter(hold)
    gc.collect()
    assert (hold.valid, polity.query_role("job")) == (True, "n1")
    hold.release()
    assert polity.query_role("job") is None
