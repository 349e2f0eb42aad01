"""`only_if` also works in a thread of a program that ignores SIGCHLD, which hides exit codes."""

import signal

import pytest

from polity_cli.config.failover import FailoverPolicy
from polity_cli.config.only_if import check_eligible
from polity_cli.errors import NotFit
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread


def test_a_failed_only_if_command_is_detected_in_a_thread_although_sigchld_is_ignored():
    def check(command):
        policy = FailoverPolicy("web", only_if=(command,))
        run_in_thread("check", lambda: check_eligible(policy, "n1", Stop())).result(20)

    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        check("true")
        with pytest.raises(NotFit):
            check("false")
    finally:
        signal.signal(signal.SIGCHLD, before)
