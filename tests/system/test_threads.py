"""Calls in daemon threads."""

import subprocess
import sys

import pytest

from polity_cli.system.threads import run_in_thread


def test_the_future_has_the_result_or_the_exception():
    assert run_in_thread("sum", lambda: 1 + 1).result(20) == 2
    with pytest.raises(ZeroDivisionError):
        run_in_thread("quotient", lambda: 1 / 0).result(20)


def test_a_hanging_call_cannot_be_cancelled_and_does_not_keep_the_process_from_exiting():
    program = (
        "import threading\n"
        "from polity_cli.system.threads import run_in_thread\n"
        "assert not run_in_thread('hang', threading.Event().wait).cancel()"
    )
    subprocess.run([sys.executable, "-c", program], timeout=30, check=True)
