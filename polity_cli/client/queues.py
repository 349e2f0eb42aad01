"""Completes the queues of services with the standbys that one voter has missed.

A voter loses all places in a reboot, and misses those that were renewed while it was away or not enrolled. It
gets them back with the next renewals, up to a minute later. The other voters are asked only if there is a
reason for doubt, so a cluster of agents in good order pays nothing.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from polity_cli.client.session import Session
from polity_cli.client.waiters import places_by_voter, waiting_nodes
from polity_cli.consensus.places import Place
from polity_cli.system.clock import Deadline
from polity_cli.wire.report import NodeReport, Phase


def reported_standbys(reports: Mapping[str, NodeReport], drained: Collection[str]) -> dict[str, set[str]]:
    """Return by role the nodes that must be in its queue, because they report a run that stands by."""
    standbys = defaultdict(set)
    for node, report in reports.items():
        for work in report.work:
            if work.phase == Phase.STANDBY and node not in drained:
                standbys[work.role].add(node)
    return standbys


def complete_places(
    session: Session, role: str, known: Iterable[Place], expected: Iterable[str], deadline: Deadline
) -> list[Place]:
    """Return the `known` places, and then those of the `expected` nodes that they lack. Raises SerfError."""
    places = list(known)
    missing = set(expected).difference(place.node for place in places)
    if not missing:
        return places
    for more in places_by_voter(session, role, deadline):
        places += [place for place in more if place.node in missing]
        missing.difference_update(place.node for place in more)
        if not missing:
            break
    return places


def complete_queue(
    session: Session,
    role: str,
    known: list[str],
    reported: Collection[str],
    silent: Collection[str],
    deadline: Deadline,
) -> list[str]:
    """Return the nodes in the queue of a role, of which one voter has `known`. Raises SerfError.

    The `reported` nodes say that they stand by. The `silent` nodes send no report, so any of them may.
    """

    def is_plausible(nodes: list[str]) -> bool:
        return all(node in nodes for node in reported) and bool(nodes or not silent)

    if is_plausible(known):
        return known
    places: set[Place] = set()
    nodes = known
    for more in places_by_voter(session, role, deadline):
        places.update(more)
        in_order = sorted(places, key=lambda place: place.rank)
        nodes = list(dict.fromkeys([*waiting_nodes(in_order, session.last_members), *known]))
        if is_plausible(nodes):
            break
    return nodes
