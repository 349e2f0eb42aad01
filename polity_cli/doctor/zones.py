"""Checks whether the quorum would survive the loss of a zone."""

from collections.abc import Collection, Iterator

from polity_cli.core.membership.placement import VoterPlacement, positions_of
from polity_cli.core.membership.quorum_health import QuorumHealth, VoterSetHealth
from polity_cli.core.transport.port import Node
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.manual import manual_page


def check_zones(health: QuorumHealth, members: Collection[Node]) -> Iterator[Finding]:
    """Check the zones of the working voters, if the cluster uses zones."""
    misspelt = list(_check_spelling(members))
    yield from misspelt
    working = {*each.working for each in health.sets}
    zoned = {node.name for node in members if node.zone and (node.name in working or node.may_be_spare)}
    if not zoned or health.margin <= 0:  # the check of the quorum warns if no voter may fail
        return
    # A zone is reported once. If it is critical for both the old and the new voters, the latter matter more.
    critical = {zone: finding for each in health.sets for zone, finding in _critical_zones(each, members)}
    if len(health.sets) > 1:
        advice = "complete the change of the voters with `polity voters sync`, and then check again"
        critical = {zone: finding._replace(advice=advice) for zone, finding in critical.items()}
    yield from critical.values()
    if unknown := sorted(working - zoned):
        yield Finding(
            "zones",
            WARN,
            f"these voters have no zone, so they may be in the same one as others: {', '.join(unknown)}",
            "start their polity agents with --zone. If you did, look for a warning in their logs",
        )
    elif not critical and not misspelt:
        yield Finding("zones", OK, "the quorum survives the loss of any one zone")


def _critical_zones(health: VoterSetHealth, members: Collection[Node]) -> Iterator[tuple[str, Finding]]:
    """Yield each zone without which this voter set has no quorum, with a warning."""
    placement = VoterPlacement(positions_of(members), health.margin)
    working = set(health.working)
    for zone, nodes in placement.critical_zones(working).items():
        text = (
            f"losing zone {zone} would end the quorum: it has {len(nodes)} voters ({', '.join(nodes)}), and "
            f"only {health.margin} may fail"
        )
        is_healthy = len(working) == health.voter_set.n
        advice = _advice(placement, working, members) if is_healthy else "bring the unreachable voters back"
        yield zone, Finding("zones", WARN, text, advice)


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
