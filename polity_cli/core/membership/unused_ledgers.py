"""Finds ledgers that an earlier node name has left in the state directory, by their file names only."""

from collections.abc import Collection
from typing import NamedTuple

from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.core.voter.ledger_files import ledgers_in
from polity_cli.system.disks import is_on_network

_MAX_NAMED = 3
_TRIMMED_EPOCH = 3
"""The version of a new cluster's voter list after it has been trimmed."""


class UnusedLedgers(NamedTuple):
    """The ledgers of nodes that no longer exist."""

    state_dir: str
    nodes: tuple[str, ...]

    @property
    def text(self) -> str:
        more = len(self.nodes) - _MAX_NAMED
        names = ", ".join(self.nodes[:_MAX_NAMED]) + (f" and {more} more" if more > 0 else "")
        return (
            f"{self.state_dir} has a ledger of {names}, but Serf lists no such node. A cluster that is "
            "bootstrapped under new node names ignores the old ledgers, so terms may start again at 1"
        )

    @property
    def hint(self) -> str:
        return (
            "keep each node's name when you recreate it (`serf agent -node=NAME`). If the old name is "
            "permanently out of use, move its files out of that directory"
        )


def find_unused_ledgers(
    settings: Settings, members: Collection[str], voter_list: VoterList | None
) -> UnusedLedgers | None:
    """Return the ledgers that belong to none of Serf's `members`, and to no voter. Raises LedgerError."""
    state_dir, namespace = settings.state_dir, settings.namespace
    if voter_list is not None and voter_list.epoch > _TRIMMED_EPOCH and is_on_network(state_dir):
        return None  # in a shared directory, every replaced node leaves its ledger
    voters = [entry.node for entry in voter_list.voters] if voter_list else []
    in_use = {ledger_path(state_dir, namespace, node) for node in (*members, *voters)}
    nodes = tuple(node for node, path in ledgers_in(state_dir, namespace).items() if path not in in_use)
    return UnusedLedgers(state_dir, nodes) if nodes else None
