"""Checks whether the quorum would survive the loss of a zone."""

from collections.abc import Collection, Iterator

from polity_cli.consensus.electorate import VoterSet
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.membership.placement import VoterPlacement, positions_of
from polity_cli.membership.policy import nodes_of
from polity_cli.system.manual import manual_page
from polity_cli.transport.port import Node


def check_zones(voters: VoterSet, members: Collection[Node], answering: Collection[str]) -> Iterator[Finding]:
    """Check the zones of the voters that are `answering`, if the cluster uses zones."""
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
    elif not critical:
        yield Finding("zones", OK, "the quorum survives the loss of any one zone")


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
