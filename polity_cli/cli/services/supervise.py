"""Implements `polity service supervise`, the hidden command that a supervisor's systemd unit runs."""

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import (
    Location,
    with_location,
)
from polity_cli.cli.services.options import with_service_definition
from polity_cli.preload import preload
from polity_cli.roles.run.spec import RunSpec
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.supervisor import program


@click.command(hidden=True)
@with_service_definition
@with_location
def supervise(spec: RunSpec, definition: Definition, location: Location) -> int:
    """Supervise one service. Installed units survive upgrades, so the options must not change."""
    preload()
    terminal.log_to_terminal(prefix="")
    terminal.never_wait_for_stderr()
    program.supervise(spec, definition, location.settings)
    return 0
