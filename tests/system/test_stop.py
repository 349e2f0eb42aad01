"""A stop wakes those who wait for it."""

import signal
import threading
from concurrent.futures import Future

import pytest

from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread
from tests.support.delays import ends_although_delayed


@pytest.mark.parametrize("timeout_s", [-1.0, 0.0, 0.01])
def test_a_wait_ends_at_its_timeout(timeout_s):
    assert not Stop().wait(timeout_s)


def test_a_wait_ends_if_its_time_passes_while_the_thread_is_delayed():
    assert ends_although_delayed(lambda timeout_s, stop: stop.wait(timeout_s))


def test_a_stop_wakes_all_who_wait_for_it_or_for_its_descendants():
    parent = Stop()
    child = Stop(Stop(), parent)
    stops = [parent, parent, child, Stop(child)]
    waits = [run_in_thread("wait", stop.wait) for stop in stops]
    assert not Stop().wait(0.05, until=waits[-1])
    assert not any(wait.done() for wait in waits)
    parent.set()
    assert all(wait.result(20) for wait in waits)
    assert Stop(parent).wait()


def test_a_child_does_not_stop_its_parent():
    parent = Stop()
    Stop(parent).set()
    assert not parent.is_set()


def test_a_wait_ends_when_its_future_completes():
    future = Future()
    threading.Timer(0.01, future.set_result, [None]).start()
    assert not Stop().wait(until=future)
    assert future.done()


def test_a_stop_callback_fires_only_inside_its_with_block():
    parent, woken = Stop(), []
    with Stop(parent).waking(lambda: woken.append("early")):
        pass
    with Stop(parent).waking(lambda: woken.append("now")):
        parent.set()
    assert woken == ["now"]


def test_a_signal_handler_wakes_the_thread_that_it_has_interrupted():
    stop = Stop()
    before = signal.signal(signal.SIGUSR1, lambda *_: stop.set())
    try:
        threading.Timer(0.05, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1]).start()
        assert stop.wait()
    finally:
        signal.signal(signal.SIGUSR1, before)
