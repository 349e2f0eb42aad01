"""Simulates the socket by which an agent wakes the processes of its node. The shipped code decides whom."""

from collections import defaultdict
from contextlib import ExitStack
from functools import partial

from polity_cli.core.consensus.tenure import MAX_TERM
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulator.dialer import NoNews


class SimNews(NoNews):
    """No agent serves a run in a container, or on a node with an old voter."""

    def __init__(self, environment, node):
        self._environment = environment
        self._node = node
        self._is_in_container = environment.is_in_container()
        self._ends = defaultdict(ExitStack)
        self._waiting = {}

    def subscribe(self, subscription, role):
        subscription.numbers[role] = 0

    def cancel(self, subscription):
        self._ends.pop(subscription, ExitStack()).close()
        subscription.served.clear()

    def wait(self, subscription, timeout_s, stop):
        net, process = self._environment.net, current()
        if not net.agent(self._node):
            subscription.changed |= dict.fromkeys(subscription.served, MAX_TERM)  # the end of the agent
            self.cancel(subscription)
        elif not self._is_in_container:
            subscribers = self._environment.machines.subscribers[self._node]
            for role in sorted(subscription.numbers.keys() - subscription.served):
                hear = partial(self._hear, subscription, role)
                self._ends[subscription].enter_context(
                    subscribers.subscribed(subscription.request(role), hear)
                )
        if not subscription.changed and not stop.is_set():
            self._waiting[subscription] = process
            with stop.waking(process.wake):
                process.sleep(max(1e-6, timeout_s))
            del self._waiting[subscription]
        changed, subscription.changed = subscription.changed, {}
        return changed

    def _hear(self, subscription, role, news):
        subscription.hear(role, news)
        if subscription in self._waiting:
            self._waiting[subscription].wake()
