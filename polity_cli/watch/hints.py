"""Tells the poller of a library's watch when to ask a quorum: after the agent's news or a vote in the ledger.

Serf's events would do too, but Serf can crash when their reader disconnects, and programs come and go.
"""

import os
from collections.abc import Callable, Collection
from contextlib import ExitStack, closing, suppress
from time import monotonic, sleep

from polity_cli.client.connect import agent_address
from polity_cli.config.settings import Settings
from polity_cli.errors import LedgerError
from polity_cli.transport.news import Subscription
from polity_cli.voter.ledger import Ledger, ledger_path

_TICK_S = 0.05
_READ_RARELY_S = 0.5
"""How often the ledger is read if the agent reports changes, or if all roles have to be read."""
_MAX_SUBSCRIPTIONS = 16
"""Each subscription takes a connection to the agent."""


class LocalHints:
    """Follows the roles given to `follow`, or with `all_roles` every role. Belongs to the poller's thread."""

    def __init__(
        self, settings: Settings, node: str, *, all_roles: bool, should_stop: Callable[[], bool]
    ) -> None:
        self._ledger_path = ledger_path(settings.state_dir, settings.namespace, node)
        self._agent = agent_address(settings, node)
        self._node = node
        self._all_roles = all_roles
        self._should_stop = should_stop
        self._roles: set[str] = set()
        self._subscriptions: dict[str, Subscription] = {}
        self._terms: dict[str, tuple[int, int]] = {}

    def follow(self, role: str) -> None:
        """Follow a role by the name that the voters know."""
        if role not in self._roles and len(self._subscriptions) < _MAX_SUBSCRIPTIONS:
            self._subscriptions[role] = Subscription(self._agent, self._node, role)
        self._roles.add(role)

    def wait(self, timeout_s: float, is_new: Callable[[str, int], bool]) -> frozenset[str] | None:
        """Return the roles that may have changed, as soon as there are any; None after the time-out."""
        read_at_s = monotonic()
        until_s = read_at_s + timeout_s
        with ExitStack() as stack:
            ledger = self._open_ledger(stack)
            while not self._should_stop() and (left_s := until_s - monotonic()) > 0:
                roles = self._news(min(_TICK_S, left_s))
                if ledger is not None and monotonic() >= read_at_s:
                    with suppress(LedgerError):  # the next regular poll finds the change
                        roles.update(role for role, term in self._voted(ledger) if is_new(role, term))
                    if self._all_roles or self._is_served():
                        read_at_s = monotonic() + _READ_RARELY_S
                if roles:
                    return frozenset(roles)
        return None

    def close(self) -> None:
        for subscription in self._subscriptions.values():
            subscription.close()

    def _open_ledger(self, stack: ExitStack) -> Ledger | None:
        """Open the ledger anew for each wait, because it may have been created or replaced meanwhile."""
        if os.access(self._ledger_path, os.R_OK | os.W_OK):
            with suppress(LedgerError):
                if ledger := Ledger.open_existing(self._ledger_path, self._node):
                    return stack.enter_context(closing(ledger))
        return None

    def _news(self, timeout_s: float) -> set[str]:
        """Sleep for `timeout_s` at most, and return the roles of which the agent has news."""
        if not self._subscriptions:
            sleep(timeout_s)
        return {
            role
            for at, (role, subscription) in enumerate(self._subscriptions.items())
            if subscription.wait(0.0 if at else timeout_s)
        }

    def _is_served(self) -> bool:
        return sum(subscription.is_served for subscription in self._subscriptions.values()) == len(
            self._roles
        )

    def _voted(self, ledger: Ledger) -> Collection[tuple[str, int]]:
        """Return the newest term of each role whose terms in the ledger have changed since the last call.

        A vote counts once when it is cast and once when it is confirmed. So a vote that no quorum shares does
        not cause queries without end.
        """
        registers = (
            ledger.registers(limit=-1)
            if self._all_roles
            else [(role, ledger.register(role)) for role in self._roles]
        )
        before = self._terms
        self._terms = {role: (register.tenure.term, register.confirmed.term) for role, register in registers}
        return [(role, max(terms)) for role, terms in self._terms.items() if terms != before.get(role)]
