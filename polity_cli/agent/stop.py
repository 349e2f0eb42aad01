"""Stops this node's detached agent, for `polity agent --stop`."""

import os
import signal
from contextlib import suppress
from pathlib import Path

from polity_cli.core.config.agent_units import enabled_unit
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.agent_search import find_running_agent
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.core.transport.subscription import DISCONNECT_TIMEOUT_S
from polity_cli.errors import Unfit
from polity_cli.serf.process import user_of
from polity_cli.system.clock import Deadline, sleep
from polity_cli.system.processes import is_running
from polity_cli.system.sudo import sudo_for
from polity_cli.system.waits import waiting_for

STOP_WAIT_S = 2 * DISCONNECT_TIMEOUT_S
"""How long to wait for an agent that is stopping. Disconnecting from Serf is its longest step."""
_REPLY_WAIT_S = 10.0
"""An agent that is starting replies after about a second."""
_POLL_S = 0.05


def stop_agent(settings: Settings) -> RunningAgent | None:
    """Stop the detached agent and return it, or return None if the node has no agent. Raises Unfit."""
    agent = identify_agent(settings)
    if agent is None:
        return None
    if not agent.has_replied:
        raise Unfit(
            f"the agent, {agent.process}, does not respond, so it was not stopped", hint=agent.kill_hint
        )
    if agent.pid is None:
        raise Unfit("the agent runs in another container, so it was not stopped", hint="stop it there")
    if agent.log is None:
        hint = f"stop it through whatever has started it, or run `{sudo_for(agent.uid)}kill {agent.pid}`"
        if unit := enabled_unit(settings):
            hint = f"run `{unit.systemctl('stop')}`"
        raise Unfit(
            f"the agent, {agent.process}, is not known to be detached, so it was not stopped", hint=hint
        )
    if os.geteuid() not in (0, agent.uid):
        raise Unfit(
            f"the agent, {agent.process}, belongs to another user, so it was not stopped",
            hint="run this command as that user",
        )

    with suppress(FileNotFoundError, ProcessLookupError):  # it has just exited
        # A socket can outlive the process that the kernel names, whose ID may then go to another user.
        if user_of(Path("/proc", str(agent.pid))) != agent.uid:
            raise Unfit("an unknown process has the agent's socket", hint=RunningAgent().kill_hint)
        os.kill(agent.pid, signal.SIGTERM)
    if not wait_for_exit(agent.pid, Deadline(STOP_WAIT_S)):
        raise Unfit(
            f"the agent, {agent.process}, has not stopped within {STOP_WAIT_S:.0f} seconds; see {agent.log}",
            hint=agent.kill_hint,
        )
    return agent


@waiting_for("the agent to exit")
def wait_for_exit(pid: int, deadline: Deadline) -> bool:
    """Return whether the process has exited by the deadline."""
    while is_running(pid) and deadline.left_s():
        sleep(_POLL_S)
    return not is_running(pid)


@waiting_for("the agent to respond")
def identify_agent(settings: Settings) -> RunningAgent | None:
    """Ask until two replies agree. At a start, the kernel first names the command that forks the agent."""
    deadline = Deadline(_REPLY_WAIT_S)
    previous = None
    while agent := find_running_agent(settings):
        if agent.has_replied and agent == previous:
            return agent
        if not deadline.left_s():
            return agent._replace(has_replied=False)
        previous = agent
        sleep(_POLL_S)
    return None
