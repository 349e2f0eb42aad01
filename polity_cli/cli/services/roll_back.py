"""Implements `polity service roll-back`, which a supervisor runs when a change to its service fails."""

import click

from polity_cli.cli.common import terminal
from polity_cli.services.units.setup import reloading, rollback


@click.command("roll-back", hidden=True)
@click.argument("supervisor")
@click.argument("failure")
def roll_back(supervisor: str, failure: str) -> int:
    """Restore the previous definition. Supervisors outlive upgrades, so these arguments must not change."""
    terminal.log_to_terminal(prefix="")
    rollback.roll_back(reloading.service_named(supervisor), failure)
    return 0
