"""Defines the interface that the state machines of all operations share.

`proposer`, `survey`, `reconfiguration` and `bootstrap` are modules of pure functions. Each module has

    start      starts an operation; the arguments differ between modules
    on_reply   handles a node's reply
    wake       continues at the time `wake_at_s`
    give_up    stops the operation at its deadline

Each function takes an immutable state and returns a `Step`. The caller sends the step's messages to all
voters, passes their replies to `on_reply`, and stops when the state has an outcome. The time, the source of
randomness and the encoding of records are arguments.
"""

from collections.abc import Collection
from typing import Any, NamedTuple, Protocol

from polity_cli.core.consensus.messages import Query, Reply
from polity_cli.core.consensus.voter_list import Enrolled, VoterList


class Randomness(Protocol):
    """The source of randomness for the state machines.

    `id()` returns a new random id, and `jitter()` a random number in [0, 1).

    New ballots have a round of at least `round_floor()`. Any floor is safe. If the floor grows with time, a
    candidate that missed some terms still has a ballot above the ballots of those terms. Voters then reply
    with NO or with promises, and the operation need not end as unknown.
    """

    def id(self) -> bytes: ...
    def jitter(self) -> float: ...
    def round_floor(self) -> int: ...


class Codec(Protocol):
    """Encodes membership records; `decode_record` raises ValueError."""

    def encode_record(self, record: VoterList) -> bytes: ...
    def decode_record(self, data: bytes) -> VoterList: ...
    def digest(self, record: bytes) -> bytes: ...
    def pages(self, record: bytes) -> list[bytes]: ...
    def delta(self, base: bytes, record: bytes) -> bytes | None: ...


class Progress(NamedTuple):
    """An operation's progress: it has `have` of `need` replies, and waits for the `silent` nodes."""

    what: str
    have: int
    need: int
    silent: tuple[str, ...] = ()


class Running(Protocol):
    """What the caller reads from the state of any operation."""

    @property
    def outcome(self) -> Any:
        """The result, or None while the operation is running.

        An outcome's `may_take_effect` means that the operation's proposal was decided, or still may be.
        """

    @property
    def wake_at_s(self) -> float: ...
    @property
    def voters(self) -> tuple[Enrolled, ...]:
        """The voters that are asked, as far as they are known."""

    @property
    def progress(self) -> Progress: ...
    def counts(self, node: str, reply: Reply) -> bool:
        """Return whether this reply of a node matters to the operation."""


class Step[S: Running](NamedTuple):
    """The new state of an operation, and the messages to send. `again` marks a retransmission."""

    state: S
    send: tuple[Query, ...] = ()
    again: bool = False


class Machine[S: Running](Protocol):
    """The interface of the four state machine modules."""

    def on_reply(
        self, state: S, node: str, reply: Reply, now_s: float, rng: Randomness, codec: Codec, /
    ) -> Step[S]: ...
    def wake(
        self, state: S, now_s: float, rng: Randomness, alive: Collection[bytes] | None, codec: Codec, /
    ) -> Step[S]: ...
    def give_up(self, state: S, /) -> Step[S]: ...
