"""Tests which workers in login sessions are stopped while the node keeps the role."""

from types import SimpleNamespace
from unittest import mock

import pytest

from polity_cli.services.units.resources import login_sessions
from tests.proofs.simulator.source import replace_source


@pytest.mark.parametrize(
    ("active_state", "stopped_s", "is_signalled"),
    [("active", 50, False), ("active", 150, True), ("inactive", 50, True)],
)
def test_an_active_unit_keeps_a_daemon_from_before_the_supervisor(
    monkeypatch, active_state, stopped_s, is_signalled
):
    session = SimpleNamespace(opened_us=1, control_group="/session")
    replace_source(monkeypatch, monotonic=lambda: 100)
    monkeypatch.setattr(login_sessions, "_sessions_of", lambda state: [session])
    monkeypatch.setattr(login_sessions, "_processes_in", lambda sessions: {42})
    state = {
        "Id": "app.service",
        "MainPID": "0",
        "ActiveState": active_state,
        "InactiveEnterTimestampMonotonic": str(stopped_s * 10**6),
    }
    with mock.patch.object(login_sessions, "processes") as processes:
        login_sessions.LeftoverWorkers().stop([state])
    assert processes.signal_all.called == is_signalled
