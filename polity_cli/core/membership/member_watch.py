"""Polls Serf's members for `polity agent`, and reports their changes.

Serf's streams are unsafe for this purpose. Closing a stream of member events can crash Serf, and a log stream
that falls behind can exhaust its memory. Its statistics do not show tag changes.
"""

from collections.abc import Callable, Collection, Mapping
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.census import MEMBER_COUNT
from polity_cli.core.transport.questions import Body, Topic
from polity_cli.errors import SerfError
from polity_cli.serf.member_snapshot import SnapshotClient
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Member
from polity_cli.system.clock import monotonic
from polity_cli.system.stop import Stop, Wakeup

_POLL_S = 1.0
_QUICK_POLL_S = 0.2
"""The interval while a change is expected. It is one gossip tick."""
_EXPECT_S = 5.0
"""An agent sets its tags within this time after a join or a restart."""
_FULL_POLL_S = 30.0
"""How often a non-voter looks at all members. One of them may belong to a rescued cluster."""
_RECONNECT_S = 0.5


class MemberChanges(NamedTuple):
    """The difference between two member lists."""

    records: list[Member]
    """The old and the new record of each node that has changed."""
    joined: set[str]
    """The nodes that have become alive."""

    @classmethod
    def between(cls, old: Mapping[str, Member], new: Mapping[str, Member]) -> MemberChanges:
        before = [member for name, member in old.items() if new.get(name) != member]
        after = [member for name, member in new.items() if old.get(name) != member]
        return cls(before + after, _alive(after) - _alive(before))

    @property
    def nodes(self) -> set[str]:
        return {member.name for member in self.records}


class MemberWatch:
    """Calls `on_change` when members that matter to this node have changed.

    All members matter to a voter. On a non-voter or a spare, `relies_on` returns the voter list. While Serf
    shows a quorum of that list as alive, only its voters and the local node matter. Other changes are then
    reported late, and together.
    """

    def __init__(
        self,
        relies_on: Callable[[], VoterList | None],
        on_change: Callable[[MemberChanges], None],
    ) -> None:
        self._relies_on = relies_on
        self._on_change = on_change
        self._members: dict[str, Member] = {}
        self._expects_until_s = -inf
        self._full_poll_at_s = -inf
        self._wakeup = Wakeup()

    @property
    def topics(self) -> dict[str, Topic]:
        return {MEMBER_COUNT: Topic(self._answer_count)}

    def _answer_count(self, request: Body) -> Body:
        """Answer from the latest poll. Before a bootstrap, every poll reads all members."""
        return {"count": sum(member.status != MemberStatus.LEFT for member in self._members.values())}

    def expect_change(self) -> None:
        """Poll more often for a few seconds. This may be called from any thread."""
        was_idle = monotonic() >= self._expects_until_s
        self._expects_until_s = monotonic() + _EXPECT_S
        if was_idle:
            self._wakeup.wake()

    def run(self, connect: Callable[[], SnapshotClient], node: str, stop: Stop) -> None:
        while not stop.is_set():
            try:
                with connect() as serf:
                    while not stop.is_set():
                        self.poll(serf, node)
                        self._wakeup.sleep(_QUICK_POLL_S if monotonic() < self._expects_until_s else _POLL_S)
            except SerfError:  # the voter logs that Serf is unreachable
                self._members = {}
                stop.wait(_RECONNECT_S)

    def poll(self, serf: SnapshotClient, node: str) -> None:
        """Report the changes since the previous poll. Raises SerfError."""
        relevant = self._relevant_nodes(node)
        if relevant is not None and monotonic() < self._full_poll_at_s:
            known = {name: self._members[name] for name in relevant if name in self._members}
            if serf.members_named(relevant) == known:
                return
        members = {member.name: member for member in serf.members()}
        self._full_poll_at_s = monotonic() + _FULL_POLL_S
        if members == self._members:
            return
        changes = MemberChanges.between(self._members, members)
        self._members = members
        if any(relevant is None or name in relevant for name in changes.joined):
            self._expects_until_s = monotonic() + _EXPECT_S
        self._on_change(changes)

    def _relevant_nodes(self, node: str) -> set[str] | None:
        """Return the nodes that matter, or None if all do."""
        voter_list = self._relies_on()
        if voter_list is None:
            return None
        voters = {entry.node: entry.voter for entry in voter_list.voters}
        if node in voters:
            return None
        alive = _alive([self._members[name] for name in voters if name in self._members])
        return {node, *voters} if voter_list.is_quorum({voters[name] for name in alive}) else None


def _alive(members: Collection[Member]) -> set[str]:
    return {member.name for member in members if member.status == MemberStatus.ALIVE}
