"""Suggests the first steps on a newcomer's machine, but not on a node whose Serf agent has stopped."""

import os
from contextlib import suppress

from polity_cli.core.client.setup_hints import demo_hint
from polity_cli.core.config.settings import Settings
from polity_cli.core.voter.ledger_files import ledgers_in
from polity_cli.errors import LedgerError, SerfUnreachable
from polity_cli.system.disks import is_hung

_DISK_LIMIT_S = 1.0
"""A hung disk must not delay the error that this only adds a hint to."""
_UNIT_FILES = "/usr/lib/systemd/system/polity.service", "/etc/systemd/system/polity.service"
_SERF_FOLDER = "/etc/serf"


def offer_demo(error: BaseException, settings: Settings) -> None:
    """Add the first steps to the hint of an error, if that means that a new node has no Serf."""
    if type(error) is SerfUnreachable and error.hint and is_new_node(settings):
        error.hint += f". {first_steps()}"


def first_steps() -> str:
    """Return the sentences that tell a newcomer how to get a cluster."""
    if not _awaits_setup():
        return demo_hint()
    return (
        "If this node is not set up yet, run `polity init` as root to start a cluster, or `polity join "
        f"ADDRESS` to join one. {demo_hint()}"
    )


def _awaits_setup() -> bool:
    """Return whether polity is installed as a system service, and Serf has no configuration."""
    if not any(map(os.path.exists, _UNIT_FILES)):
        return False
    try:
        return not any(name.endswith(".json") for name in os.listdir(_SERF_FOLDER))
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def is_new_node(settings: Settings) -> bool:
    """Return whether polity has never run here, as far as the state directory shows."""
    with suppress(LedgerError):
        return not (
            is_hung(settings.state_dir, _DISK_LIMIT_S) or ledgers_in(settings.state_dir, settings.namespace)
        )
    return False
