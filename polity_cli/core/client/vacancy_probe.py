"""Saves round trips for an election that first *probes* whether its role is vacant (`election/`)."""

from polity_cli.core.consensus import proposer, tally
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.machine import Codec, Randomness, Step
from polity_cli.core.consensus.messages import Register, Reply
from polity_cli.core.consensus.operation import Order, Outcome, Proposer, Purpose
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.system.clock import monotonic


class VacancyProbe:
    """Wraps the proposer of a probe, to read the role `also_reads` in the same round and keep the vacancy.

    That extra read is sent once, and nothing waits for it. It goes first, so it is normally answered first.
    """

    wake = staticmethod(proposer.wake)
    give_up = staticmethod(proposer.give_up)

    def __init__(self, also_reads: str | None) -> None:
        self._also_reads = also_reads
        self._extra_read: Proposer | None = None
        self._probe: Proposer | None = None

    @property
    def round_trips(self) -> int:
        """The number of round trips that the probe has taken."""
        return self._probe.round_trips if self._probe else 0

    def add_extra_read(self, first: Step[Proposer], rng: Randomness) -> Step[Proposer]:
        """Return the probe's first step, with the message of the extra read."""
        if self._also_reads is None:
            return first
        op = first.state
        query = Order(Purpose.QUERY, self._also_reads, op.order.node, rng.id())
        extra = proposer.start(query, op.voter_list, local=None, alive=None, now_s=monotonic(), rng=rng)
        self._extra_read = extra.state
        return first._replace(send=extra.send + first.send)

    def on_reply(
        self, op: Proposer, node: str, reply: Reply, now_s: float, rng: Randomness, codec: Codec
    ) -> Step[Proposer]:
        if self._extra_read is not None and reply.attempt == self._extra_read.attempt:
            self._extra_read = proposer.on_reply(self._extra_read, node, reply, now_s, rng, codec).state
            return Step(op)
        step = proposer.on_reply(op, node, reply, now_s, rng, codec)
        self._probe = step.state
        return step

    def extra_answer(self) -> Outcome | None:
        """Return a quorum's answer about `also_reads`, unless it is missing or may be out of date."""
        if self._probe is None or self._extra_read is None:
            return None
        has_retried = self._probe.round_trips > 1 or self._probe.asks > 1
        return None if has_retried else self._extra_read.outcome

    def register_of(self, role: str, voter_list: VoterList) -> Register | None:
        """Return what the probe found, in place of the local register. It is valid only in the same epoch."""
        op = self._probe
        if op is None or (op.order.role, op.voter_list) != (role, voter_list):
            return None
        chosen = tally.settled(dict(op.states), voter_list)
        return None if chosen is None else Register(Ballot(op.highest_round, op.attempt), *chosen)
