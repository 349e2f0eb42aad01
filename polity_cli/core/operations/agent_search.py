"""Finds this node's `polity agent` by asking its presence socket and the node's lock."""

from contextlib import suppress

from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import node_name
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.agent_lock import lock_holder
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.core.transport.presence import ask_presence
from polity_cli.errors import SerfError

_SERF_LIMIT_S = 1.0
"""Serf answers within milliseconds, unless it is frozen."""


def find_running_agent(settings: Settings) -> RunningAgent | None:
    """Return this node's agent, with its process ID if either socket shows it."""
    present = ask_presence(settings)
    if present is not None and present.pid is not None:
        return present
    return find_lock_holder(settings) or present


def find_lock_holder(settings: Settings) -> RunningAgent | None:
    """Return the holder of the node's lock, or None if it is free or Serf cannot supply its name.

    Only this finds an agent that uses another address of the same Serf agent.
    """
    with suppress(SerfError), connect_to_serf(settings, _SERF_LIMIT_S) as serf:
        return lock_holder(serf, settings.namespace, node_name(serf))
    return None
