"""`polity agent`."""

import click

from polity_cli.agent import serve
from polity_cli.cli.options import Command, Location, with_location
from polity_cli.system import reload_socket


@click.command(
    cls=Command,
    short_help="Run this node's voter in the foreground.",
    exits=(2, 7, 8),
    example="polity agent --state-dir /var/lib/polity",
)
@click.option("--check", is_flag=True, help="Only check the configuration, as `systemctl reload` does first.")
@click.option(
    "--reload",
    "pid",
    type=click.IntRange(min=1),
    metavar="PID",
    help="Have the agent with this process ID read its configuration, and wait until that is in force.",
)
@with_location
def agent(check: bool, pid: int | None, location: Location) -> int:
    """Run this node's voter in the foreground, until SIGTERM or SIGINT stops it with exit code 0.

    The agent also keeps the electorate in line with the cluster, reports changes as configured in the [watch]
    table, and takes over the roles that have a [roles.NAME] table. It reconnects when the Serf agent
    restarts, and notifies systemd when it is ready (Type=notify). SIGHUP makes it read its configuration
    again; if that has an error, the agent logs the error and keeps the old configuration.
    """
    if check:
        location.settings()
    elif pid is not None:
        location.settings()
        reload_socket.request(pid)
    else:
        serve(location.settings)
    return 0
