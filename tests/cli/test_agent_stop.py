"""Which process `polity agent --stop` signals. `real/cluster/test_detach.py` has real agents."""

import os
import signal
from unittest.mock import Mock

import pytest

from polity_cli.agent import stop
from polity_cli.core.config.settings import load
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.errors import Unfit

AGENT = RunningAgent(os.getpid(), os.geteuid(), has_replied=True, log="/state/agent.log")


def signals_sent(monkeypatch, replies, error):
    with monkeypatch.context() as patch:
        patch.setattr(os, "kill", kill := Mock())
        patch.setattr(stop, "STOP_WAIT_S", 0.01)
        patch.setattr(stop, "find_running_agent", Mock(side_effect=replies))
        with pytest.raises(Unfit, match=error):
            stop.stop_agent(load())
    return [call.args for call in kill.call_args_list]


def test_a_starting_agent_gets_one_sigterm_and_a_limited_time(monkeypatch):
    command = AGENT._replace(pid=os.getppid())
    replies = [command._replace(has_replied=False)] * 2 + [command, AGENT, AGENT]
    assert signals_sent(monkeypatch, replies, "has not stopped") == [(AGENT.pid, signal.SIGTERM)]


def test_an_agent_in_another_container_gets_no_signal(monkeypatch):
    assert signals_sent(monkeypatch, [AGENT._replace(pid=None)] * 2, "another container") == []


def test_a_reused_process_id_gets_no_signal(monkeypatch):
    monkeypatch.setattr(stop, "user_of", lambda _: AGENT.uid + 1)
    assert signals_sent(monkeypatch, [AGENT] * 2, "unknown process") == []


@pytest.mark.parametrize(("uid", "command"), [(1000, "kill 7"), (0, "sudo kill 7")])
def test_the_hint_for_another_users_foreground_agent_has_sudo(monkeypatch, uid, command):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(stop, "enabled_unit", lambda _: None)
    monkeypatch.setattr(stop, "find_running_agent", lambda _: RunningAgent(7, uid, has_replied=True))
    with pytest.raises(Unfit) as refused:
        stop.stop_agent(load())
    assert f"`{command}`" in refused.value.hint
