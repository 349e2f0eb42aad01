"""Notifies waiters, holders and watchers when a role may have changed.

Notifications come from `polity agent`, or otherwise from polling the ledger. They only indicate when to query
a quorum. Serf events are not used, because Serf can crash when a subscriber disconnects, and applications
start and stop often.
"""

import threading
from collections.abc import Collection, Mapping
from contextlib import suppress
from math import inf

from polity_cli.core.client.connect import Dialer
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.active_roles import RECENT_ROLES
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import MAX_TERM, Tenure
from polity_cli.core.transport.news import ANY_ROLE, AnnouncementSubscription, Subscription
from polity_cli.core.voter.ledger import Ledger
from polity_cli.errors import LedgerError
from polity_cli.system.clock import monotonic
from polity_cli.system.stop import Stop

_READ_OFTEN_S = 0.05
"""The ledger polling interval when a handover may be imminent. Hooks send no notifications."""
_READ_RARELY_S = 0.5
"""The polling interval at other times, chosen to keep the cost low."""
_MAX_SUBSCRIPTIONS = 1024
"""The subscription limit of one follower: a quarter of what the agent allows per process."""


class Sources:
    """The connections that all followers in a process share: one to the agent, and one to the ledger."""

    def __init__(self, dialer: Dialer, settings: Settings, node: str) -> None:
        self.node = node
        self.agent = dialer.agent(settings, node)
        self.news = dialer.news(self.agent, node)
        self.ledger = dialer.ledger(settings, node)
        self.reading = threading.Lock()

    def close(self) -> None:
        with self.reading:
            self.ledger.close()


class Follower:
    """Watches the terms of `roles` (in the voters' spelling), or of all roles. Not thread-safe.

    If `with_queue` is set, queue changes are reported too. Among the local followers that have a `place` in a
    queue, the agent wakes only the first.

    A follower of all roles polls the ledger for the held and the recently vacated roles, so it can miss some
    changes in a burst. A follower of the role "" instead reports every role that the agent announces, and ""
    itself if it may have missed some. Announcements also reach a non-voter, but without an agent this
    follower reports nothing.
    """

    def __init__(
        self,
        sources: Sources,
        roles: Collection[str] | None,
        stop: Stop,
        *,
        with_queue: bool,
        place: Place | None,
    ) -> None:
        self._sources = sources
        self._stop = stop
        self._with_queue = with_queue
        self._follows_all = roles is None
        self._roles: set[str] = set()
        self._from_announcements = ANY_ROLE in (roles or ())
        self._subscription = AnnouncementSubscription() if self._from_announcements else Subscription(place)
        self._seen: dict[str, object] = {}
        self._has_ledger = not self._from_announcements
        for role in roles or ():
            self.add(role)

    @property
    def is_served(self) -> bool:
        """Whether the agent reports each change of these roles. It does not serve all roles one by one."""
        return not self._follows_all and self._subscription.served >= self._roles

    @property
    def has_agent(self) -> bool:
        """Whether the agent reports the changes of any role."""
        return bool(self._subscription.served)

    @property
    def is_blind(self) -> bool:
        """Whether the last wait had neither the agent nor a ledger."""
        return not (self.is_served or self._has_ledger)

    def add(self, role: str) -> None:
        """Follow one more role.

        Roles beyond the subscription limit are polled in the ledger, to leave subscriptions for other
        followers.
        """
        if role not in self._roles and len(self._roles) < _MAX_SUBSCRIPTIONS:
            self._sources.news.subscribe(self._subscription, role)
        self._roles.add(role)

    def discard(self, role: str) -> None:
        self._sources.news.unsubscribe(self._subscription, role)
        self._roles.discard(role)
        self._seen.pop(role, None)

    def wait(self, timeout_s: float, *, is_urgent: bool = False, stop: Stop | None = None) -> dict[str, int]:
        """Wait for a change, a stop request or the timeout, and return the roles that changed.

        The result maps each role to its newest term, decided or only proposed, or to MAX_TERM if the term is
        unknown. If `with_queue` is set, a role that this node holds also maps to MAX_TERM, because it
        concerns every local waiter. The first call reports all roles, because they may have changed since the
        caller read them. `stop` overrides the follower's own for this call.
        """
        stop = stop or self._stop
        until_s = monotonic() + timeout_s
        while True:
            often = is_urgent and self._has_ledger and not self._follows_all
            pause_s = inf if self.is_served else _READ_OFTEN_S if often else _READ_RARELY_S
            news = self._sources.news.wait(self._subscription, min(pause_s, until_s - monotonic()), stop)
            changed = self._changes(news) if news or not self.is_served else {}
            if changed or stop.is_set() or monotonic() >= until_s:
                return changed

    def close(self) -> None:
        self._sources.news.cancel(self._subscription)

    def _changes(self, news: dict[str, int]) -> dict[str, int]:
        if self._from_announcements:
            return news
        # If `is_known` is set, the agent uses a different ledger from this process.
        if news and (self._with_queue or self._sources.agent.is_known):
            return news
        with self._sources.reading, suppress(LedgerError):  # the caller's next query finds the change
            self._has_ledger = (ledger := self._sources.ledger.current()) is not None
            if ledger is not None:
                return self._read_changes(
                    ledger, self._roles.intersection(news) if self.is_served else self._roles
                )
        return news

    def _read_changes(self, ledger: Ledger, roles: Collection[str]) -> dict[str, int]:
        """Return the roles that changed in the ledger.

        A vote is reported once when it is cast, and again only if it is confirmed.
        """
        if self._with_queue:
            queues = ((role, ledger.queue(role)) for role in roles)
            states = {
                role: (self._term_of(queue.tenure), (queue.tenure, queue.places)) for role, queue in queues
            }
            return self._record_changes(states)
        if self._follows_all:
            roles = ledger.busy_roles().union(ledger.recently_vacated(RECENT_ROLES))
        registers = ledger.registers_of(roles).items()
        terms = {role: (register.tenure.term, register.confirmed.term) for role, register in registers}
        return self._record_changes({role: (max(both), both) for role, both in terms.items()})

    def _term_of(self, tenure: Tenure) -> int:
        return MAX_TERM if tenure.holder == self._sources.node else tenure.term

    def _record_changes(self, states: Mapping[str, tuple[int, object]]) -> dict[str, int]:
        before = self._seen
        kept = {} if self._follows_all else before
        self._seen = kept | {role: state for role, (_, state) in states.items()}
        return {role: term for role, (term, state) in states.items() if state != before.get(role)}
