"""`polity serf-config`."""

import json
import os
import shlex

import click

from polity_cli.cli.answer import Answer, report
from polity_cli.cli.options import Command, Location, with_location
from polity_cli.config.direct import DirectSettings
from polity_cli.config.serf_handler import handler_command
from polity_cli.voter.departures import query_name

_MEMBER_EVENTS = "member-join,member-failed,member-leave,member-reap"


@click.command(
    "serf-config",
    cls=Command,
    short_help="Print the configuration that makes a Serf node a voter.",
    exits=(2, 8),
    example="polity serf-config > /etc/serf/polity.json",
)
@click.option("--agent", "for_agent", is_flag=True, help="For a node that runs `polity agent`: no handlers.")
@with_location
def serf_config(for_agent: bool, location: Location) -> int:
    """Print the configuration that makes a node a voter, as JSON for `serf agent -config-file`.

    The output sets the tag that marks voters. Unless --agent is given, it also sets the event handler that
    votes and records which nodes leave. If polity's configuration has [roles.NAME] tables, the handler also
    runs when nodes fail, so that it can take over roles. Serf merges this file with its other configuration
    files. This command works without a running agent.
    """
    settings = location.settings()
    config: dict[str, object] = {"tags": {settings.namespace: "voter"}}
    note = ""
    if for_agent:
        direct = settings.direct or DirectSettings()
        if direct.enabled:
            note = f"open TCP port {direct.port} between the voters, besides Serf's own port"
    else:
        if settings.rpc_auth and not settings.rpc_auth_file:
            note = (
                "the token in SERF_RPC_AUTH is not part of this output: set that variable for serf too, or "
                "name a file that has the token with --rpc-auth-file"
            )
        query_handler = event_handler = handler_command(settings)
        if settings.roles and settings.config:
            # Only the event handler reads the [roles.NAME] tables.
            event_handler = f"POLITY_CONFIG={shlex.quote(os.path.abspath(settings.config))} {query_handler}"
        handlers = [
            f"query:{settings.namespace}={query_handler}",
            f"user:{settings.namespace}={event_handler}",
        ]
        left = f"query:{query_name(settings.namespace)}"
        if settings.roles:
            handlers.append(f"{_MEMBER_EVENTS},{left}={event_handler}")
        else:
            # Read no configuration file: the default file may list the roles of another namespace.
            handlers.append(f"member-join,member-leave,{left}=POLITY_CONFIG={os.devnull} {query_handler}")
        config["event_handlers"] = handlers
    return report(Answer({}, json.dumps(config, indent=2), note=note), as_json=False)
