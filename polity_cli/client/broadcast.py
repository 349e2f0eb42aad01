"""Talks to the voters: sends messages to all of them, collects answers, and runs state machines.

Every wait ends at the caller's time limit or when the caller wants to stop. A watcher is told what happens,
so that an operator can see it.
"""

import os
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from time import monotonic, time
from typing import NamedTuple, TypeVar

from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import ID_BYTES, round_of_time
from polity_cli.consensus.bootstrap import Bootstrap
from polity_cli.consensus.electorate import Enrolled
from polity_cli.consensus.machine import Machine, Randomness, S, Step
from polity_cli.consensus.operation import Pace, Proposer
from polity_cli.consensus.reconfiguration_state import Reconfiguration
from polity_cli.consensus.rollback import RollbackDetector, Source
from polity_cli.consensus.survey import Survey
from polity_cli.errors import BadInput, OutcomeUnknown, SerfError, TwoPolities
from polity_cli.transport.port import Network, Received
from polity_cli.wire import electorate_codec

P = TypeVar("P", Bootstrap, Proposer, Survey, Reconfiguration)
Watch = Callable[["Sent | Got | Waiting"], None]

_STOP_CHECK_S = 0.2
"""How often a wait checks whether the caller wants to stop."""
_NAMING_S = 0.3
"""How long to collect more answers when another polity has answered, so that the error can name its nodes."""
_PACE = Pace()


class Sent(NamedTuple):
    """A message was sent to all voters; `again` if not for the first time."""

    message: m.Query | m.Announce
    again: bool


class Got(NamedTuple):
    """A node has answered. `counts` is False if the operation ignores the answer.

    That is so for answers to other attempts, for voters that are not enrolled, and for voters whose ledger
    was rolled back (`rolled_back`).
    """

    node: str
    reply: m.Reply
    counts: bool
    rolled_back: bool = False


class Waiting(NamedTuple):
    """The operation still waits for these nodes. It has `have` of the `need` answers or votes."""

    what: str
    have: int
    need: int
    nodes: tuple[str, ...]


def deadline_of(timeout_s: float, clock: Callable[[], float] | None = None) -> float:
    """The value of the clock at which `timeout_s` are over. Raises BadInput for 0 or less."""
    if not timeout_s > 0:
        raise BadInput(f"the time limit must be above 0 seconds, not {timeout_s:g}")
    return (clock or monotonic)() + timeout_s  # not a default value, which the simulator could not replace


def left(deadline: float) -> float:
    """The seconds until a deadline. Never 0, so that each step of an operation can check once."""
    return max(0.001, deadline - monotonic())


def two_polities(mine: bytes, found: Mapping[str, bytes], warning: str = "") -> TwoPolities:
    """The error for a cluster with several polities. `mine` was asked; `found` maps nodes to their polity."""

    def of(polity: bytes) -> str:
        nodes = sorted(node for node, belongs in found.items() if belongs == polity)
        return f"{', '.join(nodes) or 'no node that answered'} in {polity.hex()}"

    others = sorted(set(found.values()) - {mine, m.NO_POLITY})
    return TwoPolities(
        f"{'two' if len(others) == 1 else len(others) + 1} polities meet in this cluster: "
        f"{of(mine)}, which was asked; {'; '.join(map(of, others))}",
        hint=f"{warning}separate the clusters again, or give one polity another --namespace; or end one "
        "of them: `polity dissolve` on each of its nodes, then `polity voters sync` on a node of the other. "
        "After a `polity voters rescue`, keep the rescued one",
    )


class SystemRandomness:
    """Chance from the operating system."""

    def id(self) -> bytes:
        return os.urandom(ID_BYTES)

    def jitter(self) -> float:
        return int.from_bytes(os.urandom(4), "big") / 2**32

    def round_floor(self) -> int:
        return round_of_time(time())


class Broadcaster:
    """Talks to the voters of one network. Not to be shared between threads.

    `watch` is called with each event. `should_stop` is called about five times a second; an operation that is
    stopped ends as if its time were over. Every method may raise SerfError. `rollbacks` detects ledgers that
    were rolled back, by the serials that are `remembered` from earlier operations.

    `polities` maps each node that answered the current operation to its polity. With `passes_over_others`,
    voters of another polity are ignored; otherwise they end the operation with TwoPolities.
    """

    passes_over_others = False

    def __init__(
        self,
        network: Network,
        *,
        watch: Watch = lambda event: None,
        should_stop: Callable[[], bool] = lambda: False,
        clock: Callable[[], float] = monotonic,
        rng: Randomness | None = None,
        remembered: Mapping[Source, int] | None = None,
    ) -> None:
        self.network = network
        self.rollbacks = RollbackDetector(remembered or {})
        self.polities: dict[str, bytes] = {}
        self._attempts: set[bytes] = set()
        self.rng: Randomness = rng or SystemRandomness()
        self._watch = watch
        self.should_stop = should_stop
        self._clock = clock

    def _begin(self, timeout_s: float) -> float:
        """Start an operation, and return its deadline."""
        deadline = deadline_of(timeout_s, self._clock)
        self.network.forget()
        self.rollbacks.forget()
        self.polities = {}
        self._attempts = set()
        return deadline

    def _run(
        self,
        machine: Machine[S],
        step: Step[S],
        deadline: float,
        *,
        polity: bytes,
        unsent: S | None = None,
        adjust: Callable[[S], S] = lambda state: state,
        advice: str = "",
    ) -> S:
        """Run a state machine from its first step to its outcome, and return its last state.

        `unsent` is its state before the first step. `adjust` may change the state before each event. If the
        agent fails, this raises SerfError if the operation cannot take effect, and otherwise OutcomeUnknown,
        whose hint ends with `advice`.
        """
        sent = unsent or step.state
        while True:
            state = step.state
            if state.outcome is None and (self._clock() >= deadline or self.should_stop()):
                # Drop unsent messages at the deadline, so that they cannot take effect later.
                state = machine.give_up(sent if step.send else state).state
            if state.outcome is not None:
                return state
            try:
                for message in step.send:
                    self._ask(message, again=step.again)
                sent = state = adjust(state)
                step = self._next_step(machine, state, deadline, polity)
            except SerfError as error:
                if not _may_take_effect(machine, state):
                    raise
                raise OutcomeUnknown(
                    f"{error}, and the operation may have taken effect, or may still do so",
                    hint=f"{error.hint}; then {advice}" if error.hint else advice,
                ) from error

    def _next_step(self, machine: Machine[S], state: S, deadline: float, polity: bytes) -> Step[S]:
        """Wait for an answer, or for the time at which the machine wakes up, and return what follows."""
        now_s = self._clock()
        if now_s >= state.wake_at_s:
            self._watch(Waiting(*state.progress))
            return machine.wake(state, now_s, self.rng, self._alive(state.voters), electorate_codec)
        received = self._listen(min(state.wake_at_s, deadline))
        if received is None:
            return Step(state)
        self._watch(Got(*received, state.counts(*received)))
        if isinstance(received.reply, m.Refusal) and received.reply.reason == m.OTHER_POLITY:
            self._report_other_polities(polity, warning(_may_take_effect(machine, state)))
        return machine.on_reply(state, *received, self._clock(), self.rng, electorate_codec)

    def _ask(self, message: m.Query, *, again: bool) -> None:
        self._attempts.add(message.attempt)
        self.rollbacks.asked(message.attempt)
        self.network.ask(message, again=again)
        self._watch(Sent(message, again))

    def _listen(self, until_s: float) -> Received | None:
        """Return the next answer, except those from ledgers that were rolled back."""
        received = self.network.listen(max(0.0, min(until_s - self._clock(), _STOP_CHECK_S)))
        if received is not None and received.reply.attempt in self._attempts:
            self.polities[received.node] = received.reply.polity
        if received is None or self.rollbacks.check(received.node, received.reply):
            return received
        self._watch(Got(received.node, received.reply, False, rolled_back=True))
        return None

    def _alive(self, voters: Collection[Enrolled]) -> frozenset[bytes]:
        """The voters worth waiting for: Serf shows their nodes alive, and their ledgers are sound."""
        names = {node.name for node in self.network.members() if node.status == "alive"}
        return frozenset(
            e.voter for e in voters if e.node in names and not self.rollbacks.has(e.node, e.voter)
        )

    def _paced(self, state: P) -> P:
        """The same state, with waits that suit how fast voters answer now."""
        return state._replace(pace=self._pace())

    def _ask_again_s(self) -> float:
        """How long to wait for answers before asking again, given how fast voters answer now."""
        return self._pace().ask_again_s

    def _pace(self) -> Pace:
        return _PACE.for_answers_after(self.network.answer_s)

    def _report_other_polities(self, mine: bytes, warning: str = "") -> None:
        """Raise TwoPolities if a voter of another polity has answered this operation by now."""
        with suppress(SerfError):
            while self._listen(self._clock()) is not None:
                pass  # answers that have arrived already
        if self.passes_over_others or not set(self.polities.values()) - {mine, m.NO_POLITY}:
            return
        until_s = self._clock() + _NAMING_S
        with suppress(SerfError):
            while self._clock() < until_s and not self.should_stop():
                self._listen(until_s)
        raise two_polities(mine, self.polities, warning)


def _may_take_effect(machine: Machine[S], state: S) -> bool:
    outcome = machine.give_up(state).state.outcome
    return outcome is not None and outcome.may_take_effect


def warning(may_take_effect: bool) -> str:
    """The first words of TwoPolities' hint, for an operation that was not decided."""
    return "the operation may still take effect; " if may_take_effect else ""
