"""One voter's part in the notifications: whether it reads the status, and whether it sends. It has no clock.

In each round a voter asks other voters for their `Card` and their journal. No quorum is needed, so each side
of a partition has a leader, and a lost quorum can be reported.

- One voter leads: it reads the status, keeps the journal, and sends. The others ask only the leader.
- If the leader is silent, or cannot read the status, the first of the others by name leads from then on.
- If the leader cannot deliver, the others try too. A voter first shows on its card that it sends, and then
  asks all others. So of two voters that reach each other, at least one sees the other, and steps back.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from random import Random
from typing import NamedTuple

from polity_cli.notify.journal import Incident, Journal
from polity_cli.notify.outage import OutageDetector
from polity_cli.notify.tracker import Moment, Sight, Tracker
from polity_cli.system.clock import backoff_s

ROUND_S = 2.0
"""Five rounds lie between a problem and its message, which should take 15 s at most."""
_GATHER_S = 3.0
"""Problems with one cause show within a look or two of each other, and belong into one message."""
_RETRY_S = 3.0, 60.0
"""A message is urgent, so a receiver that is back waits a minute at most."""
_LONGEST_PAUSE_S = 900.0
"""A receiver's `Retry-After` must not silence the cluster for a day."""
_FAILURES_BEFORE_HELP = 2
"""One failure is most often the receiver's."""


class Card(NamedTuple):
    """What a voter tells the others about itself."""

    leads: bool = False
    is_blind: bool = False
    """Whether its latest look has not shown the status."""
    is_sending: bool = False
    is_failing: bool = False
    """Whether it cannot deliver."""
    is_fresh: bool = False
    """Whether it has booted, and has met no voter that was up before (`outage.py`)."""


class Notifier:
    """`error` says why this node cannot deliver, or is empty."""

    def __init__(self, node: str, warn_after_s: float, rng: Random, boot: str = "") -> None:
        self.card = Card()
        self.journal = Journal()
        self.error = ""
        self._node = node
        self._rng = rng
        self._tracker = Tracker(warn_after_s)
        self._outages = OutageDetector(node, boot)
        self._others: Mapping[str, Card] = {}
        self._is_current = self._was_current = False
        """Whether the journal is known to be that of the side with the quorum: now, and at `batch`."""
        self._failures = 0
        self._retry_s = -inf
        self._gathered_s = inf

    def restore(self, journal: Journal) -> None:
        """Go on with the journal that this node has saved."""
        self.journal = journal
        self._show_freshness()

    def _show_freshness(self) -> None:
        self.card = self.card._replace(is_fresh=self._outages.is_fresh(self.journal))

    def whom_to_ask(self, voters: Collection[str]) -> list[str]:
        """A follower asks all voters only once it has lost its leader."""
        leaders = [node for node, card in self._others.items() if card.leads and not card.is_blind]
        if self.card == Card() and len(leaders) == 1 and leaders[0] in voters:
            return leaders
        return [node for node in voters if node != self._node]

    def hear(self, cards: Mapping[str, Card], incidents: Iterable[Incident], *, asked_all: bool) -> None:
        """Take the answers of the other voters."""
        before, self._others = self._others, cards
        self.journal = self.journal.merged(incidents)
        if self.card.is_fresh and not all(card.is_fresh for card in cards.values()):
            self.journal = self.journal.changed([self._outages.mark])
        self._show_freshness()
        has_recovered = any(before.get(node, it).is_failing > it.is_failing for node, it in cards.items())
        if has_recovered and not self.journal.untold:
            self._forget_failures()  # the receiver was down, which says nothing against this node
        if not self.card.leads:
            self._is_current = any(it.leads and not it.is_blind for it in cards.values())
            self._tracker.has_had_quorum |= self._is_current
        if asked_all:
            everyone = {**cards, self._node: self.card}
            leader = min(everyone, key=lambda it: (everyone[it].is_blind, not everyone[it].leads, it))
            self.card = self.card._replace(leads=leader == self._node)
        if not self.looks:
            self._tracker.interrupt()

    @property
    def looks(self) -> bool:
        """Whether to read the status. Beside a blind voter all look at once, to find one that is not."""
        return self.card.leads or any(it.is_blind for it in (self.card, *self._others.values()))

    def see(self, sight: Sight, now: Moment) -> None:
        self.card = self.card._replace(is_blind=sight.work is None)
        self._is_current = sight.work is not None
        blind = [node for node, card in self._others.items() if card.is_blind]
        changes = self._tracker.changes(self.journal, sight, now, blind)
        if self.card.leads and (sight.work is not None or len(blind) == len(self._others)):
            self.journal = self.journal.changed(changes)
        if self.card.leads and self.card.is_fresh:
            self.journal = self.journal.changed(self._outages.changes(self.journal, sight, self._others, now))
            self._show_freshness()

    def claim(self, now_s: float) -> bool:
        """Whether this node wants to send. If so, ask all voters, call `hear`, and then `batch`."""
        gather_s = 0 if self.card.is_blind else _GATHER_S  # a blind node finds nothing more
        self._gathered_s = min(self._gathered_s, now_s + gather_s) if self.journal.untold else inf
        is_on_duty = self.card.leads or any(it.leads and it.is_failing for it in self._others.values())
        if self.card.is_sending or not is_on_duty or now_s < max(self._gathered_s, self._retry_s):
            return False
        self.card = self.card._replace(is_sending=True)
        return True

    def batch(self, now_s: float) -> list[Incident]:
        """What to send now, in one message. Unless that is nothing, call `delivered` or `failed`."""
        if self.journal.untold and not any(it.is_sending for it in self._others.values()):
            self._was_current = self._is_current
            return self.journal.untold
        self.card = self.card._replace(is_sending=False)
        self._retry_s = now_s + self._rng.uniform(0, 2 * ROUND_S)  # both may have stepped back
        return []

    def delivered(self, batch: Sequence[Incident]) -> None:
        told = [it._replace(told=it.to_tell) for it in batch]
        if not (self._was_current and self._is_current):
            # The other side may have sent the all-clear already. A twin gets an all-clear of its own.
            told += [it._replace(id=f"{it.id} {self._node}") for it in told if not it.ended_at]
        self.journal = self.journal.changed(told)
        self._gathered_s = inf
        self._forget_failures()
        self.card = self.card._replace(is_sending=False)

    def failed(self, why: str, pause_s: float, now_s: float) -> None:
        """`pause_s` is how long the receiver has asked to be left alone."""
        self._failures += 1
        wait_s = backoff_s(self._failures, *_RETRY_S) * self._rng.uniform(0.75, 1)
        self._retry_s = now_s + max(wait_s, min(pause_s, _LONGEST_PAUSE_S))
        is_failing = self._failures >= _FAILURES_BEFORE_HELP
        self.card = self.card._replace(is_sending=False, is_failing=is_failing)
        self.error = why if is_failing else self.error

    def _forget_failures(self) -> None:
        self.error, self._failures, self._retry_s = "", 0, -inf
        self.card = self.card._replace(is_failing=False)

    @property
    def vouches(self) -> bool:
        """Whether this node may send the heartbeat, which says that a problem would be reported."""
        is_stuck = self.card.is_failing and bool(self.journal.untold)
        lacks_url = bool(self.error) and not self._failures
        return self.card.leads and not (self.card.is_blind or is_stuck or lacks_url)
