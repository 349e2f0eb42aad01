"""Exchanges membership records between an operation and voters that are in a different epoch.

A voter serves only requests of the epoch that it has entered. It refuses a request of an older epoch and
names its own record: the operation fetches that record and continues in the newer epoch. It refuses a request
of a newer epoch and reports that it is behind: the operation offers its own record, and the voter enters that
record.

Records travel in pages and are named by their digest. A node offers a record as chosen only if it has entered
the record, received it from a node that has, or saw it being chosen.

A *record* (`VoterList`) is one version of the voter list, and the epoch is its version number. A voter
*enters* a record when it starts to use it. The field `polity` is the cluster's ID.
"""

from collections.abc import Callable
from typing import Any, NamedTuple, Protocol, Self

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.machine import Codec, Randomness, Running, Step
from polity_cli.core.consensus.voter_list import VoterList


class FollowsEpochs(Running, Protocol):
    """The fields of a `Proposer` or a `Survey` that this module uses."""

    @property
    def has_offered(self) -> bool: ...
    @property
    def voter_list(self) -> VoterList: ...
    @property
    def attempt(self) -> bytes: ...
    @property
    def record_fetch(self) -> RecordFetch | None: ...
    @property
    def fetches(self) -> int: ...
    def _replace(self, *args: Any, **fields: Any) -> Self: ...


MAX_FETCH_ATTEMPTS = 4
"""How many times a page of a newer record is requested before the operation continues without it."""


def offers(attempt: bytes, record: VoterList, codec: Codec, *, chosen: bool) -> tuple[m.Offer, ...]:
    """Return the messages that offer a record to all voters.

    Set `chosen` only for a record known to be chosen.
    """
    data = codec.encode_record(record)
    digest, pages = codec.digest(data), codec.pages(data)
    return tuple(m.Offer(attempt, digest, at, len(pages), page, chosen) for at, page in enumerate(pages))


def delta(
    attempt: bytes, base: VoterList, record: VoterList, codec: Codec, *, chosen: bool
) -> m.Delta | None:
    """Return the message that offers a record to voters that hold `base`.

    Returns None if the record fits in one page anyway, or differs too much for one message.
    """
    new = codec.encode_record(record)
    if len(codec.pages(new)) == 1:
        return None
    old = codec.encode_record(base)
    data = codec.delta(old, new)
    return None if data is None else m.Delta(attempt, codec.digest(old), codec.digest(new), data, chosen)


class RecordFetch(NamedTuple):
    """A record that is being fetched page by page, each page from whichever voter sends it first."""

    attempt: bytes
    digest: bytes
    pages: tuple[bytes, ...] = ()

    @property
    def message(self) -> m.Fetch:
        """The request for the next page."""
        return m.Fetch(self.attempt, self.digest, len(self.pages))

    def take(self, reply: m.Reply, codec: Codec) -> RecordFetch | VoterList | None:
        """Add a page. Returns the record once it is complete, and None if the reply is not the next page.

        If the pages do not match the digest, the fetch starts over. Raises ValueError if this version cannot
        decode the record.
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


def on_reply[FollowerT: FollowsEpochs](
    state: FollowerT,
    node: str,
    reply: m.Reply,
    request: m.Query | None,
    enter: Callable[[FollowerT, VoterList], Step[FollowerT]],
    rng: Randomness,
    codec: Codec,
) -> Step[FollowerT]:
    """Handle a refusal from a voter in another epoch, or a page of the record that is being fetched.

    `request` is resent after the record that a voter lacked; it is None while the operation backs off.
    `enter` continues the operation with a newer record.
    """
    voter_list = state.voter_list
    match reply:
        case m.Refusal(attempt=state.attempt, reason=m.OLD_EPOCH, polity=voter_list.polity):
            is_known = state.record_fetch is not None and state.record_fetch.digest == reply.digest
            if is_known or reply.epoch <= voter_list.epoch:
                return Step(state)
            record_fetch = RecordFetch(rng.id(), reply.digest)
            return Step(state._replace(record_fetch=record_fetch), (record_fetch.message,))
        case m.Refusal(attempt=state.attempt, reason=m.BEHIND | m.NOT_BOOTSTRAPPED) if request is not None:
            # Offers go to all voters, so at most one is sent per wait: many voters could not keep up with an
            # offer for each of them.
            if state.has_offered or voter_list.node_of(reply.voter) != node:
                return Step(state)
            offered = offers(state.attempt, voter_list, codec, chosen=True)
            return Step(state._replace(has_offered=True), (*offered, request), again=True)
        case m.Page() if state.record_fetch is not None:
            try:
                learned = state.record_fetch.take(reply, codec)
            except ValueError:
                # Probably the record of a newer version. The next refusal starts another fetch.
                return Step(state._replace(record_fetch=None))
            if learned is None:
                return Step(state)
            if isinstance(learned, RecordFetch):
                return Step(state._replace(record_fetch=learned, fetches=0), (learned.message,))
            state = state._replace(record_fetch=None, fetches=0)
            if learned.polity != voter_list.polity or learned.epoch <= voter_list.epoch:
                return Step(state)
            return enter(state._replace(has_offered=False), learned)
    return Step(state)


def fetch_again[FollowerT: FollowsEpochs](state: FollowerT, until_s: float) -> Step[FollowerT] | None:
    """Request the current page of a newer record again.

    Returns None if no fetch is in progress, or if it has taken too long.

    The operation waits for the page until `until_s`, because the nodes that are silent in its old epoch may
    no longer be voters.
    """
    if state.record_fetch is None or state.fetches >= MAX_FETCH_ATTEMPTS:
        return None
    state = state._replace(wake_at_s=until_s, fetches=state.fetches + 1)
    assert state.record_fetch is not None
    return Step(state, (state.record_fetch.message,), again=True)
