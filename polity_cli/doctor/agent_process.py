"""Shows the process ID and the log file of this node's `polity agent`, even while Serf is down."""

import os
from collections.abc import Iterator

from polity_cli.client.agent_search import search_agent
from polity_cli.config.agent_target import target_at
from polity_cli.config.agent_units import enabled_unit
from polity_cli.config.settings import Settings
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.serf.listener import account_name
from polity_cli.transport.agent_socket import RunningAgent
from polity_cli.transport.presence import ask_presence, log_path


def check_agent_process(settings: Settings, *, is_disk_hung: bool) -> Iterator[Finding]:
    """Report the running agent, or a missing one that a unit or the log of a detached agent suggests."""
    log = log_path(settings)
    has_log = not is_disk_hung and os.path.exists(log)
    present = ask_presence(settings)
    agent = present if present and present.pid else search_agent(settings) or present
    if agent is not None and present is not None and not present.has_replied:
        advice = "it may be starting or frozen. If this lasts, kill the process, and start the agent again"
        text = f"{_describe(agent)}, but does not respond"
        yield Finding("agent", WARN, f"{text}; see {log}" if has_log else text, advice)
    elif agent is not None:
        text = _describe(agent)
        yield Finding("agent", OK, f"{text}, and logs to {agent.log}" if agent.log else text)
    elif unit := enabled_unit(target_at(settings.namespace, settings.rpc_addr)):
        advice = "start that unit. While it is enabled, `polity agent --detach` starts no agent"
        yield Finding("agent", WARN, f"`polity agent` is not running, although {unit} is enabled", advice)
    elif has_log:
        advice = f"see {log}, and check the crontab. If the node no longer needs an agent, delete that file"
        yield Finding("agent", WARN, "`polity agent` is not running", advice)


def _describe(agent: RunningAgent) -> str:
    process = f"process {agent.pid}" if agent.pid else "an unknown process"
    user = "" if agent.uid is None else f" (user {account_name(agent.uid) or agent.uid})"
    return f"`polity agent` is running as {process}{user}"
