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
    done = subprocess.run([sys.executable, "-c", program], timeout=60, start_new_session=True)
    assert done.returncode == 128 + signal.SIGTERM


SIGNAL_TO_ANOTHER_THREAD = """
import signal, sys, threading, time
from pathlib import Path
from polity_cli.system import signals

def signal_once_main_sleeps():
    def send():
        time.sleep(0.3)
        while ") S " not in Path("/proc/self/stat").read_text():
            time.sleep(0.01)
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

    threading.Thread(target=send).start()
"""
SLEEPERS = {
    "supervisor": """
from polity_cli.system.waker import Waker
stop, waker = signals.StopSignal(), Waker()
with stop.waking(waker.wake):
    signal_once_main_sleeps()
    waker.sleep_until(float("inf"))
""",
    "agent": """
stopped = threading.Event()
signals.on_stop_signal(lambda number: stopped.set())
signal_once_main_sleeps()
stopped.wait()
""",
    "command": """
from polity_cli.cli import main

def command(**options):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    signal_once_main_sleeps()
    time.sleep(600)

main.cli.main = command
main.main()
""",
}


@pytest.mark.parametrize("process", SLEEPERS)
def test_a_signal_that_another_thread_receives_wakes_the_main_thread(process):
    done = subprocess.run([sys.executable, "-c", SIGNAL_TO_ANOTHER_THREAD + SLEEPERS[process]], timeout=60)
    assert done.returncode == 0


@pytest.mark.parametrize("create", ["StopSignal()", "Interruption(); stop.listen(); stop.defer_signals()"])
def test_a_repeated_signal_ends_the_process_only_after_a_pause(create):
    program = f"""
import signal, types
from polity_cli.cli.common import interruption
from polity_cli.cli.common.interruption import Interruption
from polity_cli.system import signals
from polity_cli.system.signals import StopSignal
clock = types.SimpleNamespace(monotonic=lambda: now_s, sleep=signals.SYSTEM.sleep)
signals.SYSTEM = interruption.SYSTEM = clock
stop = {create}
for now_s in (100, 100.1, 101):
    signal.raise_signal(signal.SIGTERM)
    print(now_s, flush=True)
"""
    done = subprocess.run([sys.executable, "-c", program], timeout=60, capture_output=True, text=True)
    assert (done.returncode, done.stdout.split()) == (128 + signal.SIGTERM, ["100", "100.1"])
