"""Signals that ask a process to stop."""

import os
import signal
import subprocess
import sys
import threading

import pytest

from polity_cli.system.signals import on_stop_signal

SIGNALS = (signal.SIGINT, signal.SIGTERM)


@pytest.mark.parametrize("number", SIGNALS)
def test_a_signal_can_set_the_event_that_the_main_thread_waits_for(number):
    stopped, received = threading.Event(), []

    def stop(number):
        received.append(number)
        stopped.set()

    before = {each: signal.getsignal(each) for each in SIGNALS}
    on_stop_signal(stop)
    try:
        # `wait` holds this lock for an instant. A handler that sets the event then would wait for ever.
        with getattr(stopped, "_cond"):  # noqa: B009
            os.kill(os.getpid(), number)
            assert not stopped.is_set()
        assert stopped.wait(10)
    finally:
        for each, handler in before.items():
            signal.signal(each, handler)
    assert received == [number]


def test_a_second_signal_ends_the_process_at_once():
    program = """
import os, signal, time
from polity_cli.system.signals import StopSignal
stop = StopSignal()
os.kill(os.getpid(), signal.SIGINT)
assert stop.wait(10) and stop.number == signal.SIGINT
os.kill(os.getpid(), signal.SIGTERM)
time.sleep(10)
"""
    done = subprocess.run([sys.executable, "-c", program], timeout=60, check=False)
    assert done.returncode == 128 + signal.SIGTERM
