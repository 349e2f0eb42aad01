"""A signal's exception can leave a lock of `threading` unacquired, whose release then fails."""

import signal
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


def test_the_command_ends_as_interrupted():
    with pytest.raises(click.exceptions.Exit) as end:
        _fail_while_waiting(Interrupted)
    assert end.value.exit_code == 130


def test_another_cause_is_still_a_bug():
    with pytest.raises(RuntimeError, match="un-acquired lock"):
        _fail_while_waiting(KeyError)
