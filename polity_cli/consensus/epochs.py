"""Passes records of the electorate between an operation and voters that are in different epochs.

A voter answers only in the epoch of the record that it has entered. If a message is of an older epoch the
voter refuses it and names its own record: the operation fetches that record and continues in its epoch. If a
message is of a newer epoch the voter says that it is behind: the operation offers its record, which the voter
enters.

Records travel in pages and are named by their digest. A record is offered as chosen only by a node that has
entered it, got it from such a node, or saw it chosen.
"""

from collections.abc import Callable
from typing import NamedTuple, Protocol, Self, TypeVar

from polity_cli.consensus import messages as m
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.machine import Codec, Randomness, Running, Step


class MayOffer(Running, Protocol):
    """The state of an operation that offers its record to voters that are behind."""

    @property
    def has_offered(self) -> bool: ...
    def _replace(self, *, has_offered: bool = ...) -> Self: ...


class MayLearn(MayOffer, Protocol):
    """The state of an operation that also fetches a newer record, and goes on with that."""

    @property
    def electorate(self) -> Electorate: ...
    @property
    def attempt(self) -> bytes: ...
    @property
    def learning(self) -> "Learning | None": ...
    @property
    def fetches(self) -> int: ...
    def _replace(
        self,
        *,
        has_offered: bool = ...,
        learning: "Learning | None" = ...,
        fetches: int = ...,
        wake_at_s: float = ...,
    ) -> Self: ...


Offering = TypeVar("Offering", bound=MayOffer)
Asking = TypeVar("Asking", bound=MayLearn)

FETCHES = 4
"""How many times a page of a newer record is requested before the operation continues without it."""


def offers(attempt: bytes, record: Electorate, codec: Codec, *, chosen: bool) -> tuple[m.Offer, ...]:
    """The messages that offer a record to all voters. `chosen` must be False unless it is known to be."""
    data = codec.encode_record(record)
    digest, pages = codec.digest(data), codec.pages(data)
    return tuple(m.Offer(attempt, digest, at, len(pages), page, chosen) for at, page in enumerate(pages))


def delta(
    attempt: bytes, base: Electorate, record: Electorate, codec: Codec, *, chosen: bool
) -> m.Delta | None:
    """The message that offers a record to voters that hold `base`.

    None if the record fits in one page anyway, or differs too much for one message.
    """
    new = codec.encode_record(record)
    if len(codec.pages(new)) == 1:
        return None
    old = codec.encode_record(base)
    data = codec.delta(old, new)
    return None if data is None else m.Delta(attempt, codec.digest(old), codec.digest(new), data, chosen)


class Learning(NamedTuple):
    """A record that is being fetched page by page, each page from the first voter that sends it."""

    attempt: bytes
    digest: bytes
    pages: tuple[bytes, ...] = ()

    @property
    def message(self) -> m.Fetch:
        """The request for the next page."""
        return m.Fetch(self.attempt, self.digest, len(self.pages))

    def take(self, reply: m.Reply, codec: Codec) -> "Learning | Electorate | None":
        """Add a page: returns the record if it is complete, and None if the reply is not the next page.

        If the pages do not match the digest, fetching begins anew. Raises ValueError if this version cannot
        read the record.
        """
        if not isinstance(reply, m.Page) or reply.attempt != self.attempt or reply.digest != self.digest:
            return None
        if reply.page != len(self.pages) or not reply.pages:
            return None
        pages = (*self.pages, reply.data)
        if len(pages) < reply.pages:
            return self._replace(pages=pages)
        data = b"".join(pages)
        if codec.digest(data) != self.digest:
            return self._replace(pages=())
        return codec.decode_record(data)


def offer_and_repeat(
    state: Offering, offered: tuple[m.Query, ...], questions: tuple[m.Query, ...]
) -> Step[Offering]:
    """Offer a record that a voter lacks, and repeat the questions; at most once in each wait.

    The offer goes to all voters. With a separate one for each of many voters they could not keep up.
    """
    if state.has_offered:
        return Step(state)
    return Step(state._replace(has_offered=True), (*offered, *questions), again=True)


def on_reply(
    state: Asking,
    node: str,
    reply: m.Reply,
    question: m.Query | None,
    enter: Callable[[Asking, Electorate], Step[Asking]],
    rng: Randomness,
    codec: Codec,
) -> Step[Asking]:
    """Take a reply that shows a voter in another epoch, or a page of the record that is being fetched.

    `question` is repeated once the voters have the record that they lacked; None if nothing is asked now.
    `enter` continues the operation with a newer record.
    """
    electorate = state.electorate
    match reply:
        case m.Refusal(attempt=state.attempt, reason=m.OLD_EPOCH, polity=electorate.polity):
            is_known = state.learning is not None and state.learning.digest == reply.digest
            if is_known or reply.epoch <= electorate.epoch:
                return Step(state)
            learning = Learning(rng.id(), reply.digest)
            return Step(state._replace(learning=learning), (learning.message,))
        case m.Refusal(attempt=state.attempt, reason=m.BEHIND | m.UNFOUNDED) if question is not None:
            if electorate.node_of(reply.voter) != node:
                return Step(state)
            offered = offers(state.attempt, electorate, codec, chosen=True)
            return offer_and_repeat(state, offered, (question,))
        case m.Page() if state.learning is not None:
            try:
                learned = state.learning.take(reply, codec)
            except ValueError:
                # Probably the record of a newer version. The next refusal has it fetched again.
                return Step(state._replace(learning=None))
            if learned is None:
                return Step(state)
            if isinstance(learned, Learning):
                return Step(state._replace(learning=learned, fetches=0), (learned.message,))
            state = state._replace(learning=None, fetches=0)
            if learned.polity != electorate.polity or learned.epoch <= electorate.epoch:
                return Step(state)
            return enter(state._replace(has_offered=False), learned)
    return Step(state)


def fetch_again(state: Asking, until_s: float) -> Step[Asking] | None:
    """Request the current page of a newer record again; None if nothing is fetched, or it takes too long.

    The operation waits `until_s` for it: voters that are silent in its old epoch may be no voters any more.
    """
    if state.learning is None or state.fetches >= FETCHES:
        return None
    state = state._replace(wake_at_s=until_s, fetches=state.fetches + 1)
    assert state.learning is not None
    return Step(state, (state.learning.message,), again=True)
