"""Describes the result of `polity agent --detach` to a person at a terminal."""

import os
from collections.abc import Iterator

from polity_cli.agent.detach import DetachResult
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import node_name
from polity_cli.core.config.settings import Settings, namespace_option
from polity_cli.errors import SerfError
from polity_cli.system.shell import shell_option

_SERF_LIMIT_S = 3.0
"""This is enough for a busy Serf agent, and a person is waiting."""


def describe(result: DetachResult, settings: Settings) -> Iterator[str]:
    """Yield the lines of the report."""
    if result.unit is not None:
        yield f"started no agent, because the systemd unit {result.unit.name} is enabled"
        yield f"  to start that unit, run `{result.unit.systemctl('start')}`"
        return

    agent = result.agent
    option = namespace_option(settings.namespace)
    stop = f"`polity agent --stop{option} {shell_option('--rpc-addr', settings.rpc_addr)}`"
    log = f"; it logs to {agent.log}" if agent.log else ""
    as_owner = "" if agent.uid in (None, os.geteuid()) else " as that user"
    if result.is_new:
        yield f"started the agent as {agent.process}{log}"
    elif agent.is_stopping or not agent.has_replied:
        state = "is still stopping" if agent.is_stopping else "does not respond"
        yield f"an agent is already running as {agent.process}, but {state}"
        yield f"  {agent.kill_hint}. Then repeat this command{as_owner}"
    else:
        yield f"an agent is already running as {agent.process}{log}"
        how = f": use --install instead of --detach, or run {stop} and repeat this command{as_owner}"
        yield f"  new options need a restart{how if agent.log else ''}"

    try:
        with connect_to_serf(settings, _SERF_LIMIT_S) as serf:
            yield f"Serf answers at {settings.rpc_addr} as {node_name(serf)}"
    except SerfError as error:
        yield f"Serf does not answer: {error}"
        if agent.log:
            yield f"  the agent keeps trying. If the address is wrong, run {stop}"
