"""Encodes the uids and gids of a service in a node's report, and compares them between nodes."""

from collections.abc import Mapping
from itertools import combinations, product

from polity_cli.core.wire.managed_services import Match, compare, disks_in
from polity_cli.core.wire.report import WorkReport

SAME_IDS_HINT = (
    "on each standby, set the IDs that own the files on the disk with `usermod --uid` and `groupmod --gid`. "
    "Then correct the owner of that user's local files, and run `systemctl daemon-reload`"
)


def account_entry(kind: str, name: str, number: int | None) -> str:
    """Return an entry of `WorkReport.account_ids`. `number` is None if the account does not exist."""
    return f"{kind}:{name}={'missing' if number is None else number}"


def describe_different_ids(role: str, works: Mapping[str, WorkReport]) -> str:
    """Describe the IDs that differ between nodes with the same disk, or return "" if none do.

    `works` has each node's report on the service. A node that reports no IDs is not compared.
    """
    ids = {node: _ids_in(work) for node, work in works.items()}
    differences: dict[str, str] = {}
    for node, other in combinations(sorted(works), 2):
        for account in sorted(ids[node].keys() & ids[other].keys()):
            number, other_number = ids[node][account], ids[other][account]
            if number != other_number and _may_share_disk(works[node], works[other]):
                kind, _, name = account.partition(":")
                text = f"the {kind} of {name} is {number} on {node} but {other_number} on {other}"
                differences.setdefault(account, text)
    if not differences:
        return ""
    return f"{role} may be unable to open its files after a failover: {'; '.join(differences.values())}"


def _ids_in(work: WorkReport) -> dict[str, str]:
    ids = {}
    for entry in work.account_ids:
        account, _, number = entry.rpartition("=")
        ids[account] = number
    return ids


def _may_share_disk(one: WorkReport, other: WorkReport) -> bool:
    return any(compare(*pair) is not Match.SEPARATE for pair in product(disks_in(one), disks_in(other)))
