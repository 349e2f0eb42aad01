"""Simulates the socket by which an agent wakes the waiters of its node. The shipped code decides whom."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING

from polity_cli.transport.news import Subscription
from tests.simulation.runs.process import current

if TYPE_CHECKING:
    from tests.simulation.runs.environment import Environment


class FakeSubscription(Subscription):
    """No agent serves a run in a container, or on a node with an old voter."""

    def __init__(self, environment: Environment, *arguments) -> None:
        super().__init__(*arguments)
        self._machines = environment.machines
        self._process = current()
        self._has_news = self._is_waiting = False
        self._subscribed = ExitStack()
        self._environment = environment
        self._subscribe()

    def _subscribe(self) -> None:
        node, net = self._node, self._environment.net
        if net.agent(node) and not net.ledger(node).is_old and not self._environment.is_in_container():
            subscribers = self._machines.subscribers[node]
            for request in self._requests:
                self._subscribed.enter_context(subscribers.subscribed(request, self._hear))
            self.is_served = True

    def wait(self, timeout_s: float) -> bool:
        if not self.is_served:
            self._subscribe()
        if not self._has_news:
            self._is_waiting = True
            self._machines.sleep(timeout_s)
        has_news, self._has_news, self._is_waiting = self._has_news, False, False
        return has_news

    def close(self) -> None:
        self._subscribed.close()
        self.is_served = False

    def _hear(self, _: bytes) -> None:
        self._has_news = True
        if self._is_waiting:
            self._process.wake()
