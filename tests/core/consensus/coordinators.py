"""`Coordinator` runs a membership change against simulated voters, and lets a test choose each reply."""

from polity_cli.core.consensus import reconfiguration
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec, voter_list_codec
from tests.proofs.simulator.voter_lists import voter_id

DIRECT_BYTES = 60_000
"""The size of a message between agents."""


class Coordinator:
    """A change of the cluster's `record` to `target`. `sent` are its latest messages. Nodes are numbers."""

    def __init__(self, cluster, target, *, alive=None, message_bytes=codec.QUERY_BYTES, **options):
        self.cluster, self.now_s = cluster, 0.0
        self._reply_bytes = max(message_bytes, codec.RESPONSE_BYTES)
        options |= {"node": "n1", "alive": _ids(alive), "message_bytes": message_bytes}
        self._take(
            reconfiguration.start(
                cluster.record, target, now_s=0.0, rng=cluster.rng, codec=voter_list_codec, **options
            )
        )

    @property
    def phase(self):
        return self.change.phase

    def replies(self, node):
        """Delivers the latest messages to a node, and returns its replies without handling them."""
        ledger = self.cluster.ledger(f"n{node}")
        encoded = [handler.respond(ledger, message, b"", self._reply_bytes) for message in self.sent]
        return [codec.decode_reply(data, self._reply_bytes) for data in encoded]

    def receive(self, node, reply):
        return self._take(
            reconfiguration.on_reply(
                self.change, f"n{node}", reply, self.now_s, self.cluster.rng, voter_list_codec
            )
        )

    def hear(self, *nodes):
        """Runs one round trip with these nodes, and returns the phase after it."""
        for node, replies in [(node, self.replies(node)) for node in nodes]:
            for reply in replies:
                self.receive(node, reply)
        return self.phase

    def wake(self, times=1, alive=None):
        for _ in range(times):
            self.now_s = max(self.now_s, self.change.wake_at_s)
            self._take(
                reconfiguration.wake(self.change, self.now_s, self.cluster.rng, _ids(alive), voter_list_codec)
            )
        return self.phase

    def run_until(self, phase, epoch, nodes=(1, 2, 3, 4, 5, 6)):
        for _ in range(200):
            if (self.phase, self.change.voter_list.epoch) == (phase, epoch):
                return self
            sent = self.sent
            self.hear(*nodes)
            if self.sent is sent:
                self.wake()
        raise AssertionError(f"the change is stuck in {self.phase}")

    def give_up(self):
        return reconfiguration.give_up(self.change).state.outcome

    def _take(self, step):
        self.change = step.state
        if step.send:
            self.sent = step.send
        return step.send


def _ids(nodes):
    return None if nodes is None else set(map(voter_id, nodes))
