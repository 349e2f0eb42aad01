"""Sends heartbeats through the local agent, and counts the voters that accept them (`voter/heartbeats.py`).

Heartbeats need no session, because they never go through Serf and never wait for a disk.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.machine import Randomness
from polity_cli.core.consensus.messages import RunningLease
from polity_cli.core.consensus.rollback import RollbackDetector, Source
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.agent_link import NOTICE, AgentLink, unread_replies
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES


class SentHeartbeat:
    """One heartbeat, and the replies received so far."""

    def __init__(self, message: m.Beat, voter_list: VoterList) -> None:
        self.message = message
        self.silent = {voter.node for voter in voter_list.voters}
        """The nodes from which an answer may still come."""
        self.doubted: set[str] = set()
        """The nodes that the agent reports as hung or behind a broken connection."""
        self._voter_list = voter_list
        self._verdicts: dict[bytes, bytes] = {}

    def count(self, node: str, reply: m.Reply) -> None:
        """Record which leases a voter has accepted, if this is a valid reply to the heartbeat."""
        if (
            isinstance(reply, m.BeatReply)
            and (reply.attempt, reply.polity, reply.epoch) == self.message[:3]
            and self._voter_list.node_of(reply.voter) == node
            and len(reply.kept) == len(self.message.leases)
        ):
            self._verdicts[reply.voter] = reply.kept

    @property
    def has_quorum(self) -> bool:
        """Whether a quorum has replied, whether or not it accepted the leases."""
        return self._voter_list.is_quorum(self._verdicts)

    @property
    def expects_quorum(self) -> bool:
        """Whether a quorum has replied, or can be expected to over healthy connections."""
        slow = self.silent - self.doubted
        expected = {entry.voter for entry in self._voter_list.voters if entry.node in slow}
        return self._voter_list.is_quorum(expected.union(self._verdicts))

    def kept(self) -> list[RunningLease]:
        """Return the leases that a quorum has accepted."""
        return [
            lease
            for index, lease in enumerate(self.message.leases if self.has_quorum else ())
            if self._voter_list.is_quorum([voter for voter, kept in self._verdicts.items() if kept[index]])
        ]


class HeartbeatSender:
    """Sends heartbeats for one thread.

    `serials` passes new ledger serial numbers to the client, and returns all known ones.
    """

    def __init__(
        self,
        connect: Callable[[], AgentLink],
        rng: Randomness,
        serials: Callable[[Mapping[Source, int]], Mapping[Source, int]],
    ) -> None:
        self._connect = connect
        self._rng = rng
        self._serials = serials
        self._link: AgentLink | None = None
        self._request_number = 0
        self._rollbacks = RollbackDetector({})

    def send(self, voter_list: VoterList, leases: Sequence[RunningLease]) -> SentHeartbeat:
        """Send a heartbeat to all voters. Replies to earlier heartbeats no longer count."""
        heartbeat = SentHeartbeat(
            m.Beat(self._rng.id(), voter_list.polity, voter_list.epoch, tuple(leases)), voter_list
        )
        if self._link is not None:
            list(unread_replies(self._link))  # discard old notices, which say nothing about this heartbeat
        if self._link is None or not self._link.is_open:
            self._link = self._connect()
        self._rollbacks = RollbackDetector(self._serials(self._rollbacks.new_serials()))
        self._rollbacks.asked(heartbeat.message.attempt)
        if self._link.is_open:
            data = codec.encode(heartbeat.message, self._rollbacks.serial_entries(), most=REPLY_BYTES)
            self._request_number = self._link.ask(data, sorted(heartbeat.silent))
        return heartbeat

    def listen(self, heartbeat: SentHeartbeat, timeout_s: float) -> bool:
        """Wait for replies or the timeout, and count the replies to the latest heartbeat.

        Returns whether the agent has sent anything.
        """
        assert self._link is not None
        self._link.wait(timeout_s)
        has_received = False
        for number, node, data in unread_replies(self._link):
            has_received = True
            if number == NOTICE and node:
                heartbeat.doubted.add(node)
            elif number == self._request_number:
                heartbeat.silent.discard(node)
                with suppress(codec.Garbled):
                    reply = codec.decode_reply(data or b"", REPLY_BYTES)
                    if self._rollbacks.check(node, reply):
                        heartbeat.count(node, reply)
        if not self._link.is_open:
            heartbeat.silent.clear()
        return has_received

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
