"""What `polity agent --detach` advises. `real/cluster/test_detach.py` has real agents."""

import os

import pytest

from polity_cli.agent.detach import DetachResult
from polity_cli.agent.detach_report import describe
from polity_cli.core.config.settings import load
from polity_cli.core.transport.agent_socket import RunningAgent


@pytest.mark.parametrize("has_replied", [True, False])
@pytest.mark.parametrize("is_own", [True, False])
def test_an_agent_is_restarted_only_as_its_user(has_replied, is_own):
    """Another user has another state directory, so that agent would lack the node's votes."""
    uid = os.geteuid() if is_own else os.geteuid() + 1
    agent = RunningAgent(7, uid, has_replied=has_replied, log="/state/agent.log")
    report = describe(DetachResult(agent=agent), load())
    assert "already running" in next(report)
    assert next(report).endswith("repeat this command" if is_own else "repeat this command as that user")
