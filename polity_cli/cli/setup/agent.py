"""`polity agent`."""

import os

import click

from polity_cli.agent import serve
from polity_cli.cli.common.options import Command, Location, with_location
from polity_cli.errors import BadInput
from polity_cli.system import reload_socket


@click.command(
    cls=Command,
    short_help="Run this node's voter in the foreground.",
    exits=(2, 7, 8),
    example="polity agent --state-dir /var/lib/polity",
)
@click.option("--check", is_flag=True, help="Only check the configuration, as `systemctl reload` does first.")
@click.option("--reload", is_flag=True, help="For ExecReload=: reload the unit's agent, and wait for that.")
@with_location
def agent(check: bool, reload: bool, location: Location) -> int:
    """Run this node's voter in the foreground, until SIGTERM or SIGINT stops it with exit code 0.

    The agent also keeps the electorate in line with the cluster, reports changes as configured in the [watch]
    table, and takes over the roles that have a [roles.NAME] table. It reconnects when the Serf agent
    restarts, and notifies systemd when it is ready (Type=notify). SIGHUP makes it read its configuration
    again; if that has an error, the agent logs the error and keeps the old configuration.
    """
    if check:
        location.settings()
    elif reload:
        location.settings()
        reload_socket.request(_main_pid())
    else:
        serve(location.settings)
    return 0


def _main_pid() -> int:
    pid = os.environ.get("MAINPID", "")
    if not pid.isdecimal() or not int(pid):
        raise BadInput("only systemd may give --reload", hint="run `systemctl reload polity`")
    return int(pid)
