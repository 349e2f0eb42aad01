"""What the state machines of all operations have in common.

`proposer`, `survey`, `reconfiguration` and `bootstrap` are modules of pure functions. Each has

    start      starts an operation; its arguments differ
    on_reply   takes the answer of a node
    wake       continues when the time `wake_at_s` has come
    give_up    ends the operation because there is no more time

Each function takes an immutable state and returns a `Step`. The caller sends the messages of the step to all
voters, passes their answers to `on_reply`, and stops when the state has an outcome. Time, randomness and the
encoding of records are arguments.
"""

from collections.abc import Collection
from typing import Generic, NamedTuple, Protocol, TypeVar

from polity_cli.consensus.electorate import Electorate, Enrolled
from polity_cli.consensus.messages import Query, Reply

S = TypeVar("S", bound="Running")


class Randomness(Protocol):
    """Chance: `id()` returns a new random id, `jitter()` a number in [0, 1).

    New ballots have a round of at least `round_floor()`. Any value is safe. If it grows with time, the
    ballots of a candidate that missed some terms are still above those terms, so voters answer it with
    NO or promises, and its operation need not end as unknown.
    """

    def id(self) -> bytes: ...
    def jitter(self) -> float: ...
    def round_floor(self) -> int: ...


class Codec(Protocol):
    """Encodes records of the electorate; `decode_record` raises ValueError."""

    def encode_record(self, record: Electorate) -> bytes: ...
    def decode_record(self, data: bytes) -> Electorate: ...
    def digest(self, record: bytes) -> bytes: ...
    def pages(self, record: bytes) -> list[bytes]: ...
    def delta(self, base: bytes, record: bytes) -> bytes | None: ...


class Ended(Protocol):
    """The outcome of an operation. `may_take_effect`: it may still be decided, or was."""

    @property
    def may_take_effect(self) -> bool: ...


class Progress(NamedTuple):
    """What an operation waits for: it has `have` of `need` answers, and `silent` nodes have not answered."""

    what: str
    have: int
    need: int
    silent: tuple[str, ...] = ()


class Running(Protocol):
    """The state of an operation; `outcome` is None until it has ended."""

    @property
    def outcome(self) -> Ended | None: ...
    @property
    def wake_at_s(self) -> float: ...
    @property
    def voters(self) -> tuple[Enrolled, ...]:
        """The voters that are asked, as far as they are known."""

    @property
    def progress(self) -> Progress: ...
    def counts(self, node: str, reply: Reply) -> bool:
        """True if this answer of a node matters to the operation."""


class Step(NamedTuple, Generic[S]):
    """The new state of an operation, and the messages to send; `again` if they were sent before."""

    state: S
    send: tuple[Query, ...] = ()
    again: bool = False


class Machine(Protocol[S]):
    def on_reply(
        self, state: S, node: str, reply: Reply, now_s: float, rng: Randomness, codec: Codec, /
    ) -> Step[S]: ...
    def wake(
        self, state: S, now_s: float, rng: Randomness, alive: Collection[bytes] | None, codec: Codec, /
    ) -> Step[S]: ...
    def give_up(self, state: S, /) -> Step[S]: ...
