"""Finds this node's agent and reloads it, for a `polity agent --reload` that systemd has not started."""

import os
from contextlib import suppress

from polity_cli.agent.stop import identify_agent
from polity_cli.core.client.client import Client
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.doctor.agent_process import where_agent_logs
from polity_cli.doctor.agent_version import check_agent_version
from polity_cli.errors import SerfError, Unfit
from polity_cli.system import reload_socket
from polity_cli.system.waits import waiting_for


def reload_agent(settings: Settings) -> RunningAgent:
    """Reload the agent, and return it once the new settings are in effect. Raises Unfit."""
    agent = identify_agent(settings)
    if agent is None:
        raise Unfit(
            f"found no agent for Serf at {settings.rpc_addr} in the namespace {settings.namespace}",
            hint="if you have just changed one of these settings, pass its previous value with --rpc-addr or "
            "--namespace. Otherwise run `polity doctor`",
        )
    if not agent.has_replied:
        raise Unfit(
            f"the agent, {agent.process}, does not respond, so it was not reloaded", hint=agent.kill_hint
        )
    if agent.pid is None:
        raise Unfit("the agent runs in another container, so it was not reloaded", hint="reload it there")
    if os.geteuid() not in (0, agent.uid):
        raise Unfit(
            f"the agent, {agent.process}, belongs to another user, so it was not reloaded",
            hint="run this command as that user",
        )
    with waiting_for("the agent to reload"):
        _check_version(settings)
        # A socket can outlive the process that the kernel names, so a signal might reach another program.
        reload_socket.request(agent.pid, may_signal=False, log=where_agent_logs(settings))
    return agent


def _check_version(settings: Settings) -> None:
    """Raise Unfit if a reload is known to mix two versions in one process. It must work without Serf too."""
    with suppress(SerfError), Client(settings, uses_ledger=False) as client, client.session() as session:
        if mismatch := next(check_agent_version(session), None):
            raise Unfit(f"{mismatch.text}, so it was not reloaded", hint=mismatch.advice)
