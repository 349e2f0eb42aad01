"""Checks whether the quorum would survive the loss of a zone."""

from collections.abc import Collection, Iterator

from polity_cli.core.consensus.voter_list import VoterSet
from polity_cli.core.membership.placement import VoterPlacement, positions_of
from polity_cli.core.membership.policy import nodes_of
from polity_cli.core.transport.port import Node
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.manual import manual_page


def check_zones(voters: VoterSet, members: Collection[Node], answering: Collection[str]) -> Iterator[Finding]:
    """Check the zones of the voters that are `answering`, if the cluster uses zones."""
    misspelt = list(_check_spelling(members))
    yield from misspelt
    working = nodes_of(voters).intersection(answering)
    zoned = {node.name for node in members if node.zone and (node.name in working or node.may_be_spare)}
    may_fail = len(working) - voters.q
    if not zoned or may_fail <= 0:  # the check of the quorum warns if no voter may fail
        return
    placement = VoterPlacement(positions_of(members), may_fail)
    critical = placement.critical_zones(working)
    for zone, nodes in critical.items():
        text = (
            f"losing zone {zone} would end the quorum: it has {len(nodes)} voters ({', '.join(nodes)}), and "
            f"only {may_fail} may fail"
        )
        is_healthy = len(working) == voters.n
        advice = _advice(placement, working, members) if is_healthy else "bring the unreachable voters back"
        yield Finding("zones", WARN, text, advice)
    if unknown := sorted(working - zoned):
        yield Finding(
            "zones",
            WARN,
            f"these voters have no zone, so they may be in the same one as others: {', '.join(unknown)}",
            "start their polity agents with --zone. If you did, look for a warning in their logs",
        )
    elif not critical and not misspelt:
        yield Finding("zones", OK, "the quorum survives the loss of any one zone")


def _check_spelling(members: Collection[Node]) -> Iterator[Finding]:
    """Warn about names that probably mean one zone. The agents count them as independent zones."""
    nodes_in: dict[str, list[str]] = {}
    for node in members:
        if node.zone and node.status == MemberStatus.ALIVE:
            nodes_in.setdefault(node.zone, []).append(node.name)
    for name in sorted({zone.lower() for zone in nodes_in}):
        spellings = sorted(zone for zone in nodes_in if zone.lower() == name)
        if len(spellings) > 1:
            listing = "; ".join(f"{zone} on {', '.join(sorted(nodes_in[zone]))}" for zone in spellings)
            yield Finding(
                "zones",
                WARN,
                f"these zones differ only in case, but count as separate zones: {listing}",
                "use one spelling in --zone, POLITY_ZONE or polity.toml, and restart those polity agents",
            )


def _advice(placement: VoterPlacement, voters: set[str], members: Collection[Node]) -> str:
    spares = {node.name for node in members if node.may_be_spare} - voters
    movable = {node.name for node in members if node.auto}
    if placement.spread(voters, movable, spares) != voters:
        return (
            "the agents move votes to other zones within two minutes, unless nodes are drained or automatic "
            "changes are disabled. To do it yourself, see `polity voters replace --help`"
        )
    return (
        "add nodes in other zones. It takes at least three zones, and permanent voters move only with "
        f'`polity voters replace`. See "Zones" in {manual_page("guides/autoscaling.md")}'
    )
