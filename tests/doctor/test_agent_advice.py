"""`polity doctor` never has the agent started by a user who lacks the node's votes."""

import errno
import os
from unittest.mock import Mock

from polity_cli.core.config.agent_units import AgentUnit
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.doctor import agent_process, direct

SETTINGS = Settings("127.0.0.1:1", None, "/nonexistent", "polity", None)


def test_a_frozen_agent_is_restarted_as_its_own_user(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(agent_process, "find_running_agent", lambda _: RunningAgent(7, 0))
    (finding,) = agent_process.check_agent_process(SETTINGS, is_disk_hung=False)
    assert finding.advice.endswith("`sudo kill -KILL 7`. Then start it again as the same user")


def test_a_stopped_unit_is_started_instead_of_an_agent_in_the_users_directory(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(direct, "enabled_unit", lambda _: AgentUnit("polity.service"))
    monkeypatch.setattr(direct, "where_agent_logs", lambda _: "the log")
    monkeypatch.setattr(direct, "why_not_serving", lambda *_: None)
    monkeypatch.setattr(direct, "_member", lambda *_: Mock(tags={"polity": "voter"}))
    serf = Mock(stats=dict)
    finding = direct._unreachable_agent_finding(SETTINGS, serf, "n1", OSError(errno.ENOENT, "no such file"))
    assert finding.advice.startswith("run `sudo systemctl start polity.service`;")
