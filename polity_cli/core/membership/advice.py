"""Builds the JSON output of `polity voters`, and advice on any problems with the voters."""

from polity_cli.core.client.sightings import STILL_HEARD
from polity_cli.core.consensus.ledger_advice import REPLACE_LEDGER
from polity_cli.core.consensus.rollback import rollback_advice
from polity_cli.core.membership.fault_tolerance import advice
from polity_cli.core.membership.voters import VoterListStatus
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.shell import shell_word


def summary(voter_status: VoterListStatus) -> dict[str, object]:
    """Return the voters and how many may fail, with the keys of docs/reference/json.md."""
    return {
        "polity": voter_status.voter_list.polity.hex(),
        "epoch": voter_status.voter_list.epoch,
        "quorum": voter_status.quorum,
        "population": voter_status.population,
        "may_fail": max(0, voter_status.quorum_margin),
        "may_fail_at_most": voter_status.may_fail,
        "has_quorum": voter_status.quorum_margin >= 0,
        "is_changing": voter_status.voter_list.is_joint,
        "rule": str(voter_status.voter_list.current.rule),
        "voters": [row._asdict() for row in voter_status.voters],
        "spares": list(voter_status.spares),
        "zones": _zones(voter_status),
        "hint": advice_on_voters(voter_status),
    }


def _zones(voter_status: VoterListStatus) -> list[dict[str, object]]:
    zones = voter_status.zones
    voters = sorted({entry.node for entry in voter_status.voter_list.voters} & zones.keys())
    spares = [node for node in voter_status.spares if node in zones]
    return [
        {
            "zone": zone,
            "voters": [node for node in voters if zones[node] == zone],
            "spares": [node for node in spares if zones[node] == zone],
        }
        for zone in sorted({zones[node] for node in voters + spares})
    ]


def advice_on_voters(voter_status: VoterListStatus) -> str:
    """Return advice on voters that are unresponsive, unlisted or damaged, and on a change in progress."""
    quorum_margin = voter_status.quorum_margin
    listed = {row.node: row for row in voter_status.voters if row.enrolled}
    node_of = {row.voter: row.node for row in listed.values()}
    others = [row for row in voter_status.voters if not row.enrolled and not row.set_back]
    rolled_back = [row.node for row in voter_status.voters if row.set_back]
    copies = [row.node for row in others if row.voter in node_of]
    replaced = [row.node for row in others if row.node in listed and row.voter not in node_of]
    new = [row.node for row in others if row.node not in listed and row.voter not in node_of]
    absent = [row for row in listed.values() if not row.answers]
    gone = [row.node for row in absent if row.status != MemberStatus.ALIVE]
    silent = [
        row.node
        for row in absent
        if row.status == MemberStatus.ALIVE
        and row.node not in (*replaced, *rolled_back, *voter_status.disk_faults)
    ]
    parts = []
    if voter_status.voter_list.is_joint:
        parts.append(
            "A change to the voter list is in progress. Run `polity voters sync` on any node to complete it."
        )
    if voter_status.silent_spares:
        parts.append(
            f"{', '.join(voter_status.silent_spares)}: the polity agent does not answer, so the node does "
            "not count as a spare. Run `polity doctor` there."
        )
    if rolled_back:
        parts.append(f"{rollback_advice(rolled_back)}.")
    parts += [
        f"{node} cannot write to its disk, so its vote does not count: {fault}. Free some space or repair "
        "the disk with polity's state directory. Do not delete the ledger, which stores the node's votes."
        for node, fault in voter_status.disk_faults.items()
    ]
    if copies:
        parts.append(
            f"{', '.join(copies)}: the ledger is a copy of another node's. There, {REPLACE_LEDGER}; "
            "the node then becomes a new voter."
        )
    if replaced:
        remedy = "run `polity voters sync` to add the node again"
        if quorum_margin < 0 and not voter_status.is_quorum_heard:
            remedy = f"and too few voters remain for a quorum, {voter_status.rescue_advice}"
        parts.append(
            f"{', '.join(replaced)}: the ledger has been replaced, so its vote does not count. If the "
            f"original was moved, move it back; if it is lost, {remedy}. Never restore a ledger from a "
            "backup."
        )
    if new and quorum_margin >= 0:
        parts.append(
            f"{', '.join(new)}: not on the voter list. Run `polity voters sync` to add all reachable "
            "nodes that are set up as voters."
        )
    if silent:
        parts.append(
            f"{', '.join(silent)}: alive in Serf, but polity does not answer. Run `polity doctor` there."
        )
    if gone and voter_status.is_quorum_heard:
        parts.append(f"{', '.join(gone)}: not reachable from this node, but {STILL_HEARD}.")
    elif gone and quorum_margin <= 0:
        removal = f"run `polity voters remove {shell_word(*gone)}`"
        parts.append(_advice_on_gone(gone, voter_status.rescue_advice if quorum_margin < 0 else removal))
    return " ".join(parts) or advice(voter_status.voter_list)


def _advice_on_gone(nodes: list[str], remedy: str) -> str:
    if len(nodes) == 1:
        start = f"{nodes[0]} does not answer. Start it again, or if it is permanently down,"
    else:
        start = f"{', '.join(nodes)} do not answer. Start them again, or if they are permanently down,"
    return f"{start} {remedy}."
