"""Checks that most of Serf's members are accounted for, before a cluster is bootstrapped automatically.

Two bootstraps exclude each other only if they have a node in common. A member that seems to have no voter tag
may be taking part in another one: it may be partitioned, or its new tag may not have arrived, which can take
a minute. So the member list confirms nothing, and each member is asked. Serf applies a query's tag filter to
the receiver's own tags, and acknowledges `_serf_ping` by itself, without starting an event handler.

A Serf agent that has just joined or restarted never learns of failed members. So the total is that of the
largest member list among the participants, which their `polity agent` reports.

This is no proof. Two groups that reach the same untagged members, but not each other, can both pass. And a
participant without direct connections cannot report its list, but must not prevent the bootstrap.
"""

from collections.abc import Collection, Iterable

from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import namespace_option
from polity_cli.core.consensus.voter_list import MAX_VOTERS
from polity_cli.core.transport.port import ANSWER_S, GOSSIP_TICK_S, Node
from polity_cli.errors import FoundingRefused
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Ack, Done
from polity_cli.system.clock import Deadline
from polity_cli.system.waits import waiting_for

MEMBER_COUNT = "member count"
"""The topic of the question for the size of an agent's member list. Members that have left do not count."""
_COUNT_S = 2 * ANSWER_S
"""The timeout of that question. A node that has just joined must first connect to the others."""
_PINGS_S = 1.0, 2.0, 4.0, 8.0
"""The timeouts of successive pings. Serf never resends a lost one, and a large WAN needs several seconds."""
_NO_TAG = "^$"
"""Serf treats a missing tag as an empty one."""
_NAMES_SHOWN = 5


class MemberCensus:
    """Collects what the other members answer before a bootstrap. `untagged` have confirmed having no tag."""

    def __init__(self, session: Session) -> None:
        self.untagged: set[str] = set()
        self._session = session
        self._list_sizes: dict[str, int] = {}
        """The size of the member list of each participant that was asked, or 0 if it has not answered."""

    def take(self, deadline: Deadline) -> None:
        """Ask the members, until more answers could not change `minority_error`. Raises SerfError.

        If most members have the tag, this sends no ping.
        """
        with waiting_for("answers from most of Serf's members"):
            self._ask_participants(deadline)
            for timeout_s in _PINGS_S:
                if not self._needs_answers() or not (left_s := deadline.left_s()):
                    break
                self._ping(min(timeout_s, left_s))
                self._ask_participants(deadline)  # more tags may have arrived

    def minority_error(self, members: Collection[Node]) -> FoundingRefused | None:
        """Return the error for an automatic bootstrap, unless most members have the tag or are `untagged`."""
        if self._is_majority(members, self.untagged):
            return None
        counted = _counted(members)
        silent = [node for node in counted if not node.votes and node.name not in self.untagged]
        if not self._can_reach_majority(members):  # the live members may not have been asked
            silent = [node for node in silent if node.status != MemberStatus.ALIVE]
        silent.sort(key=lambda node: (node.status == MemberStatus.ALIVE, node.name))
        names = [f"{node.name} ({node.status})" for node in silent[:_NAMES_SHOWN]]
        if len(silent) > _NAMES_SHOWN:
            names[-1] += f" and {len(silent) - _NAMES_SHOWN} more"
        total = self._total(members)
        if unknown := total - len(counted):
            node = max(sorted(self._list_sizes), key=self._list_sizes.__getitem__)
            names.append(f"{unknown} that `serf members` lists on {node}, but not here")
        return FoundingRefused(
            f"the cluster was not bootstrapped, because {len(silent) + unknown} of Serf's {total} members "
            f"did not answer, and could form a second cluster: {', '.join(names)}",
            hint="if they are partitioned or just starting, try again later. If they are permanently down, "
            "remove them with `serf force-leave -prune NODE`. Only if you are sure that none of them runs "
            f"polity, run `polity found{namespace_option(self._session.namespace)}` here",
        )

    def _ask_participants(self, deadline: Deadline) -> None:
        """Ask the tagged nodes that have not been asked yet for the size of their member lists."""
        session = self._session
        members = session.members()
        tagged = {node.name for node in members if node.is_live_voter and node.name != session.node}
        nodes = (tagged & session.agent_nodes()) - self._list_sizes.keys()
        if not nodes or not self._may_succeed(members):
            return
        self._list_sizes.update(dict.fromkeys(nodes, 0))
        for node, answer in session.ask_agents(nodes, MEMBER_COUNT, {}, deadline.within(_COUNT_S)):
            if isinstance(count := answer.get("count"), int):
                self._list_sizes[node] = count

    def _ping(self, timeout_s: float) -> None:
        """Send one ping, and add the members that acknowledge it to `untagged`."""
        session = self._session
        expiry, next_check = Deadline(timeout_s), Deadline(GOSSIP_TICK_S)
        with session.serf.query(
            "_serf_ping", filter_tags={session.namespace: _NO_TAG}, request_ack=True, timeout_s=timeout_s
        ) as records:
            while expiry.left_s():
                record = records.next(next_check.left_s())
                if isinstance(record, Done):
                    return
                if isinstance(record, Ack):
                    self.untagged.add(record.node)
                # Reading a thousand members after each answer would take too long.
                if not next_check.left_s():
                    if not self._needs_answers():
                        return
                    next_check = Deadline(GOSSIP_TICK_S)

    def _needs_answers(self) -> bool:
        """Return whether a majority is still missing, and the live members could provide it."""
        members = self._session.members()  # a tag that has just arrived counts too
        return self._may_succeed(members) and not self._is_majority(members, self.untagged)

    def _may_succeed(self, members: Collection[Node]) -> bool:
        """Return whether a bootstrap is still wanted, and not bound to fail."""
        if self._session.stop.is_set() or self._session.records.stored() is not None:
            return False
        # With too many voters, every election would ask the whole fleet in vain.
        has_room = sum(node.votes for node in _counted(members)) <= MAX_VOTERS
        return has_room and self._can_reach_majority(members)

    def _can_reach_majority(self, members: Collection[Node]) -> bool:
        alive = {node.name for node in members if node.status == MemberStatus.ALIVE}
        return self._is_majority(members, alive | self.untagged)

    def _is_majority(self, members: Collection[Node], untagged: Collection[str]) -> bool:
        """Every tagged member counts, because the bootstrap itself fails unless that member answers."""
        accounted = sum(node.votes or node.name in untagged for node in _counted(members))
        return 2 * accounted > self._total(members)

    def _total(self, members: Collection[Node]) -> int:
        """Return the size of the largest member list."""
        return max([len(_counted(members)), *self._list_sizes.values()])


def _counted(members: Iterable[Node]) -> list[Node]:
    return [node for node in members if node.status != MemberStatus.LEFT]
