"""The source of time and randomness, times for JSON, the boot ID, and pauses after failures."""

import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from polity_cli.system import clock
from tests.proofs.simulator.source import replace_source
from tests.support.commands import environment


def test_times_for_json_are_in_utc_in_any_time_zone():
    program = "from polity_cli.system.clock import utc; print(utc(86_400 + 13 * 3600 + 62))"
    shown = subprocess.check_output([sys.executable, "-c", program], env=environment(TZ="JST-9"), text=True)
    assert shown == "1970-01-02T13:01:02Z\n"


def test_the_boot_id_is_empty_only_for_a_service_that_may_not_read_it(monkeypatch):
    def refuse(*_, **__):
        raise FileNotFoundError

    assert str(uuid.UUID(clock.boot_id())) == clock.boot_id()
    monkeypatch.setattr(clock, "open", refuse, raising=False)
    assert clock.boot_id() == ""


def test_a_pause_doubles_with_each_failure_up_to_its_limit():
    assert [clock.backoff_s(failures, 0.5, 3.0) for failures in (1, 2, 3, 4, 10**6)] == [0.5, 1, 2, 3, 3]


@pytest.mark.parametrize("draw", ["random_bytes(8).hex()", "uniform(0, 1)", "shuffled(range(20))"])
def test_a_forked_process_draws_other_numbers_than_its_parent(draw):
    program = f"import os; from polity_cli.system import clock; os.fork() and os.wait(); print(clock.{draw})"
    child, parent = subprocess.check_output([sys.executable, "-c", program], env=environment()).splitlines()
    assert child != parent


def test_random_numbers_cover_their_whole_range():
    assert {int(clock.uniform(10, 20)) for _ in range(1000)} == set(range(10, 20))


@pytest.fixture(scope="module")
def earlier_thread():
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lambda: None).result()
        yield pool


def test_only_the_threads_of_this_test_move_its_clock(earlier_thread, monkeypatch):
    slept_s = []
    replace_source(monkeypatch, sleep=slept_s.append)
    earlier_thread.submit(clock.sleep, 0.001).result()
    with ThreadPoolExecutor(1) as own_thread:
        own_thread.submit(clock.sleep, 2).result()
    assert slept_s == [2]
