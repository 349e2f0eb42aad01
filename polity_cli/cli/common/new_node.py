"""Offers the demo on a newcomer's machine, but not on a node whose Serf agent has stopped."""

from contextlib import suppress

from polity_cli.client.setup_hints import demo_hint
from polity_cli.config.settings import Settings
from polity_cli.errors import LedgerError, SerfUnreachable
from polity_cli.system.disks import is_hung
from polity_cli.voter.ledger_files import ledgers_in

_DISK_LIMIT_S = 1.0
"""A hung disk must not delay the error that this only adds a hint to."""


def offer_demo(error: BaseException, settings: Settings) -> None:
    """Add the demo to the hint of an error, if that means that a new node has no Serf."""
    if type(error) is SerfUnreachable and error.hint and is_new_node(settings):
        error.hint += f". {demo_hint()}"


def is_new_node(settings: Settings) -> bool:
    """Return whether polity has never run here, as far as the state directory shows."""
    with suppress(LedgerError):
        return not (
            is_hung(settings.state_dir, _DISK_LIMIT_S) or ledgers_in(settings.state_dir, settings.namespace)
        )
    return False
