"""Implements `polity service own-watchdog`, the hidden command that `polity-watchdog.service` runs."""

import click

from polity_cli.preload import preload
from polity_cli.services.units import watchdog_owner


@click.command("own-watchdog", hidden=True)
def own_watchdog() -> int:
    """Feed the watchdog device. Installed units survive upgrades, so this command must not change."""
    preload()
    watchdog_owner.serve()
