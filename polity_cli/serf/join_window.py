"""Determines when a node can change its tags without hiding its `member-join` from event handlers.

Serf collects member events until there has been none for one second, or for three seconds at most. It then
reports only the last event of each node, so a tag change in that window replaces the node's join.
"""

from collections.abc import Collection, Sequence
from math import inf

from polity_cli.serf.client import SerfClient
from polity_cli.serf.member_log import MemberChange, MemberLog
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import monotonic

_GOSSIP_S = 1.0
"""How much later the window closes on other nodes. Gossip reaches a hundred of them within this time."""
_QUIET_S = 1.0 + _GOSSIP_S
LONGEST_WINDOW_S = 3.0 + _GOSSIP_S


def window_end_s(changes: Sequence[MemberChange]) -> float:
    """Return when all nodes have reported the joins among these changes, unless more changes follow."""
    end_s = limit_s = -inf
    for change in changes:
        if change.is_join:
            limit_s = change.at_s + LONGEST_WINDOW_S
        # Replayed times are rounded, so an apparent pause does not prove that the window has closed.
        end_s = min(limit_s, change.at_s + _QUIET_S)
    return end_s


def is_newcomer(node: str, alive: Collection[str], changes: Sequence[MemberChange], now_s: float) -> bool:
    """Return whether `node` has just started, or has just met most of the other live nodes."""
    joined = {change.node for change in changes if change.is_join and now_s < change.at_s + LONGEST_WINDOW_S}
    others = set(alive) - {node}
    return node in joined or 2 * len(joined & others) > len(others)


def wait_for_join_window(serf: SerfClient, node: str, *, is_urgent: bool) -> None:
    """Wait until the local node may change its tags. `serf` must be a new connection. Raises SerfError.

    When another node joins, its handlers get a `member-join` for this one. That delays the change too, but
    only for one window, and not at all if the change `is_urgent`.
    """
    log = MemberLog(serf)
    changes = log.history()
    defer_until_s = -inf if is_urgent else monotonic() + LONGEST_WINDOW_S
    while (left_s := window_end_s(changes) - monotonic()) > 0:
        if monotonic() >= defer_until_s:
            alive = [member.name for member in serf.members() if member.status == MemberStatus.ALIVE]
            changes += log.wait(0)
            if not is_newcomer(node, alive, changes, monotonic()):
                return
        changes += log.wait(left_s)
