"""The causes of missing votes in a hint."""

from unittest.mock import Mock

import pytest

from polity_cli.core.client import silent_voter
from polity_cli.errors import BadInput, FoundingRefused, NoQuorum, OutcomeUnknown
from polity_cli.system.stop import Stop


@pytest.mark.parametrize(
    ("kind", "local_cause", "hint"),
    [
        (NoQuorum, "local", "local"),
        (NoQuorum, None, "remote. Also, gone"),
        (OutcomeUnknown, "local", "local. Also, gone. Also, retry"),
        (FoundingRefused, None, "remote. Also, retry"),
        (BadInput, "local", "retry"),
    ],
)
def test_an_error_that_leaves_two_sessions_gets_each_cause_once(kind, local_cause, hint, monkeypatch):
    monkeypatch.setenv("SERF_EVENT", "user")
    monkeypatch.setattr(silent_voter, "lost_majority_advice", lambda _: "gone")
    monkeypatch.setattr(silent_voter, "_local_cause", lambda _: local_cause)
    monkeypatch.setattr(silent_voter, "_remote_cause", lambda _: "remote")
    monkeypatch.setattr(silent_voter, "slow_agent_cause", lambda _: None)
    error = kind("too few votes", hint="retry")
    for _ in range(2):
        silent_voter.explain_missing_votes(Mock(stop=Stop()), error)
        assert error.hint == hint
