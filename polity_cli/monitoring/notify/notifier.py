"""Decides whether this voter reads the status and sends the notifications. The caller supplies the time.

In each round, a voter asks other voters for their `PeerState` and their journal. This needs no quorum, so
each side of a partition has a leader, and the loss of the quorum can itself be reported.

- One voter is the leader: it reads the status, maintains the journal and sends. The others poll only the
  leader.
- If the leader stops responding or cannot read the status, the first of the others by name replaces it.
- If the leader cannot deliver a message, the others try too. A voter first publishes that it is sending, and
  then polls all others. If two connected voters try at once, at least one sees the other and backs off.

A voter is *blind* while it cannot read the status.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from typing import NamedTuple

from polity_cli.monitoring.notify.journal import Incident, Journal
from polity_cli.monitoring.notify.outage import OutageDetector
from polity_cli.monitoring.notify.snapshot import Moment, StatusSnapshot
from polity_cli.monitoring.notify.tracker import Tracker
from polity_cli.system.clock import backoff_s, uniform

ROUND_S = 2.0
"""The interval between rounds.

It takes five rounds to report a problem, and the total should not exceed 15 s.
"""
_GATHER_S = 3.0
"""How long to collect problems before sending.

Problems with a common cause appear within a snapshot or two, and should be sent in one message.
"""
_RETRY_S = 3.0, 60.0
"""The first and longest retry delay. Messages are urgent, so a recovered receiver waits at most a minute."""
_LONGEST_PAUSE_S = 900.0
"""The longest retry delay that a receiver can request.

A receiver's `Retry-After` must not silence the cluster for a day.
"""
_FAILURES_BEFORE_HELP = 2
"""The number of failures after which other voters try too. A single one is usually the receiver's fault."""


class PeerState(NamedTuple):
    """The state that a voter shares with the others. Other versions read these fields by name."""

    leads: bool = False
    is_blind: bool = False
    """Whether its latest read of the status has failed."""
    is_sending: bool = False
    is_failing: bool = False
    """Whether its deliveries keep failing."""
    is_fresh: bool = False
    """Whether it has not yet met a voter that was already up when it booted (see `outage.py`)."""

    @property
    def is_healthy_leader(self) -> bool:
        return self.leads and not self.is_blind


class Notifier:
    """The notification state machine of one voter. In each round, its driver calls:

    1. `whom_to_ask`, and `hear` with the answers;
    2. `see`, if the voter `reads_status` and has a new snapshot;
    3. `claim`, and if that is true, `hear` again, `batch`, and finally `delivered` or `failed`.
    """

    def __init__(self, node: str, warn_after_s: float, boot: str = "") -> None:
        self.state = PeerState()
        self.journal = Journal()
        self.error = ""
        """Why this node cannot deliver, or ""."""
        self._node = node
        self._tracker = Tracker(warn_after_s)
        self._outages = OutageDetector(node, boot)
        self._others: Mapping[str, PeerState] = {}
        self._is_current = False
        """Whether the journal is known to match that of the voters that have the quorum."""
        self._was_current = False
        """The value of `_is_current` at the latest call of `batch`."""
        self._failures = 0
        self._retry_at_s = -inf
        self._gather_until_s = inf
        """When to stop collecting more problems for the next message."""

    @property
    def reads_status(self) -> bool:
        """Whether this voter should read the status. If one voter cannot read the status, all voters try."""
        if self.state.leads or self.state.is_blind:
            return True
        return any(other.is_blind for other in self._others.values())

    @property
    def may_send_heartbeat(self) -> bool:
        """Whether this node may send the heartbeat, which signals that a problem would be reported."""
        is_stuck = self.state.is_failing and bool(self.journal.undelivered)
        lacks_url = bool(self.error) and not self._failures
        return self.state.is_healthy_leader and not is_stuck and not lacks_url

    def restore(self, journal: Journal) -> None:
        """Resume from the journal that this node saved."""
        self.journal = journal
        self._update_is_fresh()

    def note_earlier_quorum(self) -> None:
        """Report a missing quorum as a loss, without the delay that a node gets after it has booted."""
        self._tracker.has_had_quorum = True

    def whom_to_ask(self, voters: Collection[str]) -> list[str]:
        """Return the voters to poll: just the leader if this voter is a plain follower, otherwise all."""
        leaders = [node for node, other in self._others.items() if other.is_healthy_leader]
        is_follower = self.state == PeerState()
        if is_follower and len(leaders) == 1 and leaders[0] in voters:
            return leaders
        return [node for node in voters if node != self._node]

    def hear(
        self, others: Mapping[str, PeerState], incidents: Iterable[Incident], *, asked_all: bool
    ) -> None:
        """Process the responses of the other voters."""
        has_recovered = self._has_one_recovered(others)
        self._others = others
        self.journal = self.journal.merged(incidents)
        if self.state.is_fresh and not all(other.is_fresh for other in others.values()):
            self.journal = self.journal.changed([self._outages.mark])
        self._update_is_fresh()
        if has_recovered and not self.journal.undelivered:
            self._forget_failures()  # the receiver was down, so this node was not at fault
        if not self.state.leads:
            self._is_current = any(other.is_healthy_leader for other in others.values())
            self._tracker.has_had_quorum |= self._is_current
        if asked_all:
            self.state = self.state._replace(leads=self._leader() == self._node)
        if not self.reads_status:
            self._tracker.interrupt()

    def see(self, snapshot: StatusSnapshot, now: Moment) -> None:
        """Process a new status snapshot. Only the leader records the resulting changes in the journal."""
        self.state = self.state._replace(is_blind=snapshot.work is None)
        self._is_current = not self.state.is_blind
        blind = [node for node, other in self._others.items() if other.is_blind]
        changes = self._tracker.changes(self.journal, snapshot, now, blind)
        if not self.state.leads:
            return
        others_know_more = self.state.is_blind and len(blind) < len(self._others)
        if not others_know_more:
            self.journal = self.journal.changed(changes)
        if self.state.is_fresh:
            self.journal = self.journal.changed(
                self._outages.changes(self.journal, snapshot, self._others, now)
            )
            self._update_is_fresh()

    def claim(self, now_s: float) -> bool:
        """Return whether this node wants to send, and if so, publish that in its `PeerState`."""
        if not self.journal.undelivered:
            self._gather_until_s = inf
            return False
        # Without the status, there are no more problems to wait for.
        gather_s = 0 if self.state.is_blind else _GATHER_S
        self._gather_until_s = min(self._gather_until_s, now_s + gather_s)
        leader_needs_help = any(other.leads and other.is_failing for other in self._others.values())
        if self.state.is_sending or not (self.state.leads or leader_needs_help):
            return False
        if now_s < max(self._gather_until_s, self._retry_at_s):
            return False
        self.state = self.state._replace(is_sending=True)
        return True

    def batch(self, now_s: float) -> list[Incident]:
        """Return the incidents to send now. If there are any, call `delivered` or `failed` afterwards."""
        if self.journal.undelivered and not any(other.is_sending for other in self._others.values()):
            self._was_current = self._is_current
            return self.journal.undelivered
        self.state = self.state._replace(is_sending=False)
        self._retry_at_s = now_s + uniform(0, 2 * ROUND_S)  # both voters may have backed off
        return []

    def delivered(self, batch: Sequence[Incident]) -> None:
        """Record that the message was delivered."""
        sent = [incident._replace(told=incident.due_stage) for incident in batch]
        if not (self._was_current and self._is_current):
            # The other side of a partition may have sent the all-clear before this message. A copy with a new
            # ID gets its own all-clear, so that the last message the receiver sees is correct.
            still_open = [incident for incident in sent if not incident.ended_at]
            sent += [incident._replace(id=f"{incident.id} {self._node}") for incident in still_open]
        self.journal = self.journal.changed(sent)
        self._gather_until_s = inf
        self._forget_failures()
        self.state = self.state._replace(is_sending=False)

    def failed(self, why: str, pause_s: float, now_s: float) -> None:
        """Record a failed delivery. `pause_s` is the retry delay that the receiver requested."""
        self._failures += 1
        wait_s = backoff_s(self._failures, *_RETRY_S) * uniform(0.75, 1)
        self._retry_at_s = now_s + max(wait_s, min(pause_s, _LONGEST_PAUSE_S))
        is_failing = self._failures >= _FAILURES_BEFORE_HELP
        self.state = self.state._replace(is_sending=False, is_failing=is_failing)
        if is_failing:
            self.error = why

    def _leader(self) -> str:
        """Choose the leader, preferring voters that can read the status, then the incumbent, then by name."""
        states = {**self._others, self._node: self.state}
        return min(states, key=lambda node: (states[node].is_blind, not states[node].leads, node))

    def _has_one_recovered(self, others: Mapping[str, PeerState]) -> bool:
        """Return whether a voter whose deliveries were failing in the previous round has recovered."""
        were_failing = {node for node, other in self._others.items() if other.is_failing}
        return any(node in were_failing and not other.is_failing for node, other in others.items())

    def _forget_failures(self) -> None:
        self.error = ""
        self._failures = 0
        self._retry_at_s = -inf
        self.state = self.state._replace(is_failing=False)

    def _update_is_fresh(self) -> None:
        self.state = self.state._replace(is_fresh=self._outages.is_fresh(self.journal))
