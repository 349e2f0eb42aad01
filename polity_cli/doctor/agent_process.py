"""Shows the process ID and the log file of this node's `polity agent`, even while Serf is down."""

import os
from collections.abc import Iterator

from polity_cli.core.client.session import Session
from polity_cli.core.config.agent_units import enabled_unit
from polity_cli.core.config.settings import Settings, namespace_option
from polity_cli.core.operations.agent_search import find_running_agent
from polity_cli.core.transport.presence import log_path
from polity_cli.doctor.agent_version import check_agent_version
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.serf.listener import account_name
from polity_cli.system import systemd


def check_agent_process(settings: Settings, *, is_disk_hung: bool) -> Iterator[Finding]:
    """Report the running agent, or a missing one that a unit or the log of a detached agent suggests."""
    log = log_path(settings)
    has_log = not is_disk_hung and os.path.exists(log)
    if agent := find_running_agent(settings):
        text = f"`polity agent` is running as {agent.process}"
        if agent.has_replied:
            yield Finding("agent", OK, f"{text}, and logs to {agent.log}" if agent.log else text)
        else:
            text += ", but does not respond"
            advice = f"it may be starting or frozen; {agent.kill_hint}. Then start it again as the same user"
            yield Finding("agent", WARN, f"{text}; see {log}" if has_log else text, advice)
    elif unit := enabled_unit(settings):
        advice = (
            f"run `{unit.systemctl('start')}`. While it is enabled, `polity agent --detach` starts no agent"
        )
        yield Finding(
            "agent", WARN, f"`polity agent` is not running, although {unit.name} is enabled", advice
        )
    elif has_log:
        advice = f"see {log}, and check the crontab. If the node no longer needs an agent, delete that file"
        yield Finding("agent", WARN, "`polity agent` is not running", advice)


def other_agent_user(settings: Settings) -> str | None:
    """Return the name of the user who runs this node's agent, unless that is this user or is unknown."""
    agent = find_running_agent(settings)
    if agent is None or agent.uid is None or agent.uid == os.geteuid():
        return None
    return account_name(agent.uid) or f"user {agent.uid}"


def where_agent_logs(settings: Settings) -> str:
    """Return the place of the agent's log, to follow "see" in a hint."""
    agent = find_running_agent(settings)
    if agent is not None and agent.log:
        return agent.log
    if unit := enabled_unit(settings):
        return f"`{unit.journalctl()}`"
    may_be_detached = agent is None or not agent.has_replied
    log = log_path(settings)
    return log if may_be_detached and os.path.exists(log) else "the agent's output"


def how_to_reload(settings: Settings, session: Session) -> str:
    """Return the step of a hint that makes this node's agent read its configuration again."""
    if any(check_agent_version(session)):  # a reload would mix two versions in one process
        return "restart `polity agent`, because it is running another version"
    if unit := enabled_unit(settings):
        return f"run `{unit.systemctl('reload')}`"
    agent = find_running_agent(settings)
    if agent is None or agent.pid is None:
        return "restart `polity agent`"
    as_user = "" if os.geteuid() in (0, agent.uid) else " as the agent's user"
    return f"run `polity agent --reload`{as_user}"


def how_to_start(settings: Settings, *, has_vote_option: bool) -> str:
    """Return the step of a hint that starts this node's agent."""
    if unit := enabled_unit(settings):
        return f"run `{unit.systemctl('start')}`"
    if os.geteuid() == 0 and not has_vote_option and systemd.find_unit("polity.service"):
        return "run `systemctl enable --now polity`"
    option = f"{namespace_option(settings.namespace)} {'--install' if has_vote_option else '--detach'}"
    return f"run `polity agent{option}` as the user who owns this node's ledger"
