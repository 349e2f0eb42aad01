"""A signal's exception can hit a destructor, or leave a lock unacquired, whose release then fails."""

import signal
import subprocess
import sys
import threading

import click
import pytest

from polity_cli.cli.common.interruption import Interrupted
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Options


def _fail_while_waiting(error):
    with open_invocation("clear", Options()) as invocation, (condition := threading.Condition()):
        invocation.interruption.signal = signal.SIGINT
        condition.release()
        raise error


def test_a_lock_error_caused_by_a_signal_is_reported_as_an_interruption():
    with pytest.raises(click.exceptions.Exit) as end:
        _fail_while_waiting(Interrupted)
    assert end.value.exit_code == 130


def test_an_error_with_another_cause_is_still_reported_as_a_bug():
    with pytest.raises(RuntimeError, match="un-acquired lock"):
        _fail_while_waiting(KeyError)


_CTRL_C_IN_A_DESTRUCTOR = """
import signal, time
from polity_cli.cli import main

class Child:
    def __del__(self):
        signal.raise_signal(signal.SIGINT)

def command(**_):
    signal.signal(signal.SIGINT, signal.default_int_handler)
    Child()
    time.sleep(20)

main.cli.main = command
main.main()
"""


def test_ctrl_c_within_a_destructor_stops_the_command():
    done = subprocess.run(
        [sys.executable, "-c", _CTRL_C_IN_A_DESTRUCTOR], capture_output=True, text=True, process_group=0
    )
    assert (done.returncode, done.stderr) == (130, "polity: interrupted\n")
