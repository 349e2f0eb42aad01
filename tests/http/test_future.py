"""A value that another thread provides."""

from __future__ import annotations

import sys
import threading

import pytest

from polity_cli.http.future import Future, complete


def test_a_result_times_out_until_the_work_has_ended_and_then_raises_its_error():
    future = Future()
    with pytest.raises(TimeoutError):
        future.result(0)
    complete(future, sys.exit)
    with pytest.raises(SystemExit):
        future.result(0)


def test_each_callback_is_called_once_even_if_it_comes_late_or_another_one_fails(monkeypatch):
    future, heard, bugs = Future(), [], []
    monkeypatch.setattr(threading, "excepthook", bugs.append)
    future.add_done_callback(lambda _: 1 / 0)
    future.add_done_callback(lambda done: heard.append(("early", done.result(0))))
    future.set_result(7)
    future.add_done_callback(lambda done: heard.append(("late", done.result(0))))
    assert heard == [("early", 7), ("late", 7)]
    assert [bug.exc_type for bug in bugs] == [ZeroDivisionError]
