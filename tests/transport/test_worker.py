"""The thread for calls that may take long."""

from __future__ import annotations

import threading
from queue import SimpleQueue

from polity_cli.transport.worker import Worker


def test_calls_wait_for_each_other_and_all_are_made_before_the_thread_ends():
    worker, threads, may_go_on, called = Worker("test"), SimpleQueue(), threading.Event(), []
    worker.call(lambda: threads.put(threading.current_thread()) or may_go_on.wait(20))
    thread = threads.get(timeout=20)
    for number in range(3):
        worker.call(lambda number=number: called.append(number))
    assert (worker.waiting, called) == (3, [])
    worker.stop()
    may_go_on.set()
    thread.join(20)
    assert (called, thread.is_alive()) == ([0, 1, 2], False)
    assert thread.daemon, "a call that hangs must not keep the agent from ending"


def test_a_bug_in_one_call_is_reported_and_the_next_call_is_made(monkeypatch):
    worker, happened = Worker("test"), SimpleQueue()
    monkeypatch.setattr("polity_cli.transport.worker.report_bug", lambda: happened.put("bug"))
    worker.call(lambda: 1 // 0)
    worker.call(lambda: happened.put("next"))
    worker.stop()
    assert [happened.get(timeout=10) for _ in range(2)] == ["bug", "next"]
