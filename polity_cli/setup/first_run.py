"""Records that `polity init --expect 1` has started on a new machine, so that it can be run again.

Without this record, an interrupted setup would look like a node that has lost its ledger, and such a node
must not bootstrap a second cluster.
"""

from contextlib import suppress
from pathlib import Path

from polity_cli.setup.machine import LocalMachine
from polity_cli.system.clock import SYSTEM

_VALID_S = 3600
"""The record expires long before Serf forgets a failed node, which takes a day."""


def note_begin(machine: LocalMachine) -> None:
    with suppress(OSError):  # writing the configuration files will report the cause
        _marker_path(machine).touch()


def note_end(machine: LocalMachine) -> None:
    with suppress(OSError):
        _marker_path(machine).unlink()


def is_unfinished(machine: LocalMachine) -> bool:
    """Return whether a recent first setup was interrupted, and Serf has seen no other node since."""
    if machine.serf is not None and machine.serf.others:
        return False
    try:
        return 0 <= SYSTEM.time() - _marker_path(machine).stat().st_mtime < _VALID_S
    except OSError:
        return False


def _marker_path(machine: LocalMachine) -> Path:
    """Return the path of the marker file. Serf ignores it, because its name does not end in .json."""
    return Path(f"{machine.node_file}.founding")
