"""Checks that most of Serf's members are accounted for, before a cluster is bootstrapped automatically.

Two bootstraps exclude each other only if they have a node in common. A member that seems to have no voter tag
may be taking part in another one: it may be partitioned, or its new tag may not have arrived, which can take
a minute. So the member list confirms nothing, and each member is asked. Serf applies a query's tag filter to
the receiver's own tags, and acknowledges `_serf_ping` by itself, without starting an event handler.

This is no proof. Two groups that reach the same untagged members, but not each other, can both pass.
"""

from collections.abc import Collection, Iterable

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import namespace_option
from polity_cli.core.transport.port import GOSSIP_TICK_S, Node
from polity_cli.core.wire.voter_list_codec import MAX_VOTERS
from polity_cli.errors import FoundingRefused
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Ack, Done
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

_PINGS_S = 1.0, 2.0, 4.0, 8.0
"""The timeouts of successive pings. Serf never resends a lost one, and a large WAN needs several seconds."""
_NO_TAG = "^$"
"""Serf treats a missing tag as an empty one."""
_NAMES_SHOWN = 5


def find_untagged_members(session: Session, deadline: Deadline) -> set[str]:
    """Return members that confirm that they have no voter tag. Raises SerfError.

    This returns as soon as more answers could not change the result of `minority_error`. If most members
    have the tag, it sends nothing.
    """
    untagged: set[str] = set()
    with waiting_for("answers from most of Serf's members"):
        for timeout_s in _PINGS_S:
            if not _needs_answers(session, untagged) or not (left_s := deadline.left_s()):
                break
            _ping(session, untagged, min(timeout_s, left_s))
    return untagged


def minority_error(
    members: Collection[Node], untagged: Collection[str], namespace: str
) -> FoundingRefused | None:
    """Return the error for an automatic bootstrap, unless most members have the tag or are in `untagged`."""
    if _is_majority(members, untagged):
        return None
    counted = _counted(members)
    silent = [node for node in counted if not node.votes and node.name not in untagged]
    if not _can_reach_majority(members, untagged):  # the live members may not have been asked
        silent = [node for node in silent if node.status != MemberStatus.ALIVE]
    silent.sort(key=lambda node: (node.status == MemberStatus.ALIVE, node.name))
    names = ", ".join(f"{node.name} ({node.status})" for node in silent[:_NAMES_SHOWN])
    if len(silent) > _NAMES_SHOWN:
        names += f" and {len(silent) - _NAMES_SHOWN} more"
    return FoundingRefused(
        f"the cluster was not bootstrapped, because {len(silent)} of Serf's {len(counted)} members did not "
        f"answer, and could form a second cluster: {names}",
        hint="if they are partitioned or just starting, try again later. If they are permanently down, "
        "remove them with `serf force-leave -prune NODE`. Only if you are sure that none of them runs "
        f"polity, run `polity found{namespace_option(namespace)}` here",
    )


def _ping(session: Session, untagged: set[str], timeout_s: float) -> None:
    """Send one ping, and add the members that acknowledge it to `untagged`."""
    expiry, next_check = Deadline(timeout_s), Deadline(GOSSIP_TICK_S)
    with session.serf.query(
        "_serf_ping", filter_tags={session.namespace: _NO_TAG}, request_ack=True, timeout_s=timeout_s
    ) as records:
        while expiry.left_s():
            record = records.next(next_check.left_s())
            if isinstance(record, Done):
                return
            if isinstance(record, Ack):
                untagged.add(record.node)
            # Reading a thousand members after each answer would take too long.
            if not next_check.left_s():
                if not _needs_answers(session, untagged):
                    return
                next_check = Deadline(GOSSIP_TICK_S)


def _needs_answers(session: Session, untagged: Collection[str]) -> bool:
    """Return whether a majority is still missing, and the live members could provide it."""
    if session.stop.is_set() or session.records.stored() is not None:
        return False
    members = session.members()  # a tag that has just arrived counts too
    if sum(node.votes for node in _counted(members)) > MAX_VOTERS:
        return False  # the bootstrap fails anyway, and every election would ping the whole fleet
    return not _is_majority(members, untagged) and _can_reach_majority(members, untagged)


def _can_reach_majority(members: Collection[Node], untagged: Collection[str]) -> bool:
    alive = {node.name for node in members if node.status == MemberStatus.ALIVE}
    return _is_majority(members, alive.union(untagged))


def _is_majority(members: Iterable[Node], untagged: Collection[str]) -> bool:
    """Every tagged member counts, because the bootstrap itself fails unless that member answers."""
    counted = _counted(members)
    return 2 * sum(node.votes or node.name in untagged for node in counted) > len(counted)


def _counted(members: Iterable[Node]) -> list[Node]:
    return [node for node in members if node.status != MemberStatus.LEFT]
