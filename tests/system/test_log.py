"""What services log."""

from __future__ import annotations

import threading

from polity_cli.system.log import report_bug, should_log


def test_a_repeated_event_is_logged_ever_more_rarely():
    assert [count for count in range(1, 100) if should_log(count)] == [1, 2, 4, 8, 16, 32, 64]


def test_a_bug_reaches_the_hook_for_errors_of_threads(monkeypatch):
    reported = []
    monkeypatch.setattr(threading, "excepthook", reported.append)
    try:
        raise KeyError("oops")
    except KeyError:
        report_bug()
    (bug,) = reported
    assert (bug.exc_type, bug.exc_value.args, bug.thread) == (KeyError, ("oops",), threading.current_thread())
