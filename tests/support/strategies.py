"""Hypothesis strategies for ids, names, ballots, tenures, and all messages and replies of the protocol.

Names and numbers reach the limits of the protocol, and extreme values are frequent.
"""

from collections.abc import Callable
from functools import partial

from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy

from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.ballot import CLASSIC, FAST, ID_BYTES, MAX_ROUND, ZERO, Ballot
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.slot import MAX_SLOT_BYTES
from polity_cli.core.consensus.tenure import (
    MAX_NODE_BYTES,
    MAX_REASON_BYTES,
    MAX_ROLE_BYTES,
    MAX_TERM,
    Tenure,
)
from polity_cli.core.consensus.voter_list import Enrolled, VoterList, VoterSet
from polity_cli.core.wire import codec

MAX_EPOCH = 2**32


def builds(target, *args, **kwargs):
    """Like `st.builds`, but the fields without a strategy keep their defaults.

    Given a NamedTuple itself, hypothesis fills its optional fields too, with any value of their types.
    """
    return st.builds(partial(target), *args, **kwargs)


def numbers(most: int) -> SearchStrategy[int]:
    """Integers from 0 to `most`, often one of these two."""
    return st.one_of(st.sampled_from((0, 1, most)), st.integers(0, most))


def texts(least: int, most: int) -> SearchStrategy[str]:
    """Unicode text of `least` to `most` bytes in UTF-8, with NUL and newlines."""
    any_text = st.text(min_size=least, max_size=most)
    longest = st.sampled_from(("x", "é", "漢", "\n")).map(lambda c: c * (most // len(c.encode())))
    return st.one_of(any_text, longest).filter(lambda text: least <= len(text.encode()) <= most)


ids = st.binary(min_size=ID_BYTES, max_size=ID_BYTES)
ids_or_none = st.one_of(ids, st.just(b""))
digests = st.binary(min_size=codec.DIGEST_BYTES, max_size=codec.DIGEST_BYTES)
digests_or_none = st.one_of(digests, st.just(b""))
epochs = numbers(MAX_EPOCH)
small = numbers(255)
roles = texts(1, MAX_ROLE_BYTES)
roles_or_none = texts(0, MAX_ROLE_BYTES)
nodes = texts(1, MAX_NODE_BYTES)
page_data = st.binary(max_size=codec.PAGE_BYTES)
seconds = numbers(2**32 - 1)
running_leases = builds(m.RunningLease, roles_or_none, nodes, numbers(MAX_TERM), numbers(1000 * (2**32 - 1)))
_few_leases = st.lists(running_leases, max_size=2).map(tuple)

ballots: SearchStrategy[Ballot] = builds(
    Ballot, numbers(MAX_ROUND), ids_or_none, st.sampled_from((CLASSIC, FAST))
)
afters: SearchStrategy[bytes] = ids_or_none | st.binary(min_size=16, max_size=16)
slots: SearchStrategy[str] = st.just("") | st.text("0123456789:-TZW", max_size=MAX_SLOT_BYTES)
tenures: SearchStrategy[Tenure] = builds(
    Tenure, numbers(MAX_TERM), st.one_of(st.none(), nodes), ids_or_none, afters, slots, slots, st.booleans()
)
vacancies: SearchStrategy[Tenure] = builds(
    Tenure, numbers(MAX_TERM), st.none(), ids_or_none, afters, slots, released=st.booleans()
)
reasons = texts(0, MAX_REASON_BYTES)
seen: SearchStrategy[HistoryEntry] = builds(
    HistoryEntry,
    numbers(MAX_TERM),
    st.one_of(st.none(), nodes),
    ids_or_none,
    afters,
    slots,
    st.integers(0, 2**37),
    st.booleans(),
    reasons,
)
selves: SearchStrategy[VoterIdentity] = builds(VoterIdentity, ids, ids_or_none, epochs, digests_or_none)


@st.composite
def _registers(draw: Callable[[SearchStrategy[Ballot]], Ballot]) -> tuple[Ballot, Ballot]:
    low, high = sorted((draw(ballots), draw(ballots)))
    return high, low


@st.composite
def registers(draw: st.DrawFn) -> m.Register:
    """Valid registers of a voter: promised >= accepted."""
    promised, accepted = draw(_registers())
    return m.Register(promised, accepted, draw(tenures), draw(ballots), draw(tenures))


@st.composite
def voter_list_registers(draw: st.DrawFn) -> m.Register:
    """Valid registers of the voter list: nobody votes on it in a fast round, and its confirmed part is a
    horizon (see `core/consensus/horizon.py`)."""
    horizons = st.just(ZERO) | builds(horizon.at, st.integers(1, 9), st.integers(1, 9))
    confirmed, accepted = sorted((draw(horizons), draw(horizons)))
    register = draw(registers())
    return register._replace(
        promised=register.promised.classic,
        accepted=register.accepted.classic,
        tenure=register.tenure._replace(after=horizon.packed(accepted)),
        confirmed_ballot=confirmed,
        confirmed=horizon.vacancy(confirmed),
    )


# The request handler limits a list of roles to the size of a response.
_few_roles = st.lists(texts(1, 40), max_size=12).map(tuple)

QUERIES: dict[type, SearchStrategy[m.Query]] = {
    m.Read: builds(m.Read, ids, ids_or_none, epochs, roles_or_none),
    m.Prepare: builds(m.Prepare, ids, ids_or_none, epochs, roles_or_none, ballots),
    m.Accept: builds(m.Accept, ids, ids_or_none, epochs, roles_or_none, ballots, tenures, reasons),
    m.PrepareMany: builds(
        m.PrepareMany,
        ids,
        ids_or_none,
        epochs,
        ballots,
        st.lists(texts(1, 40), min_size=1, max_size=12).map(tuple),
    ),
    m.AcceptMany: builds(
        m.AcceptMany,
        ids,
        ids_or_none,
        epochs,
        ballots,
        st.lists(st.tuples(roles, tenures), min_size=1, max_size=1).map(tuple),
    ),
    m.Stand: builds(m.Stand, ids, ids_or_none, epochs, roles, ballots, vacancies, tenures, ballots, reasons),
    m.Offer: builds(m.Offer, ids, digests_or_none, small, small, page_data, st.booleans()),
    m.Delta: builds(m.Delta, ids, digests_or_none, digests_or_none, page_data, st.booleans()),
    m.Fetch: builds(m.Fetch, ids, digests_or_none, small),
    m.ListRoles: builds(m.ListRoles, ids, ids_or_none, epochs, roles_or_none),
    m.ListRegisters: builds(m.ListRegisters, ids, ids_or_none, epochs, roles_or_none),
    m.ListBallots: builds(m.ListBallots, ids, ids_or_none, epochs, roles_or_none),
    m.ListTenures: builds(m.ListTenures, ids, ids_or_none, epochs, roles, numbers(MAX_TERM)),
    m.AskQueue: builds(m.AskQueue, ids, ids, roles),
    m.AskExcerpt: builds(
        m.AskExcerpt, ids, ids, roles, builds(Place, nodes, small, numbers(MAX_TERM), small)
    ),
    m.AskEnd: builds(m.AskEnd, ids, nodes, roles),
    m.Renew: builds(m.Renew, ids, ids_or_none, epochs, roles, nodes, numbers(MAX_TERM), seconds),
    m.RenewMany: builds(m.RenewMany, ids, ids_or_none, epochs, _few_leases),
    m.Beat: builds(m.Beat, ids, ids_or_none, epochs, _few_leases),
    m.ListLeases: builds(m.ListLeases, ids, ids_or_none, epochs),
    m.AskLease: builds(m.AskLease, ids, ids_or_none, epochs, roles),
}
NEWS: dict[type, SearchStrategy[m.Announce]] = {
    m.Announce: builds(m.Announce, ids_or_none, epochs, roles, ballots, tenures),
}
REPLIES: dict[type, SearchStrategy[m.Reply]] = {
    m.State: builds(m.State, ids, ids, ids_or_none, epochs, ballots, ballots, tenures, ballots, tenures),
    m.Refusal: builds(m.Refusal, ids, ids, ids_or_none, epochs, digests_or_none, small),
    m.BeatReply: builds(m.BeatReply, ids, ids, ids_or_none, epochs, st.binary(max_size=8)),
    m.Page: builds(m.Page, ids, ids, ids_or_none, epochs, digests_or_none, small, small, page_data),
    m.Holding: builds(m.Holding, ids, ids, ids_or_none, epochs, digests_or_none, st.booleans()),
    m.RoleList: builds(m.RoleList, ids, ids, ids_or_none, epochs, _few_roles, st.booleans(), seconds),
    m.RegisterList: builds(
        m.RegisterList,
        ids,
        ids,
        ids_or_none,
        epochs,
        st.lists(
            st.tuples(roles, builds(m.Register, ballots, ballots, tenures, ballots, tenures)), max_size=1
        ).map(tuple),
        st.booleans(),
    ),
    m.BallotList: builds(
        m.BallotList,
        ids,
        ids,
        ids_or_none,
        epochs,
        st.lists(builds(m.RoleBallots, roles, ballots, ballots, numbers(MAX_TERM)), max_size=2).map(tuple),
        st.booleans(),
        ballots,
        seconds,
    ),
    m.TenureList: builds(
        m.TenureList, ids, ids, ids_or_none, epochs, st.lists(seen, max_size=1).map(tuple), st.booleans()
    ),
    m.Queue: builds(
        m.Queue,
        ids,
        ids,
        ids_or_none,
        epochs,
        builds(
            RoleQueue,
            tenures,
            *[numbers(MAX_TERM)] * 3,
            st.lists(builds(Place, nodes, small, numbers(MAX_TERM), small), max_size=1).map(tuple),
        ),
    ),
    m.Excerpt: builds(m.Excerpt, ids, ids, ids_or_none, epochs, builds(RoleQueue, tenures), small),
    m.LeaseList: builds(m.LeaseList, ids, ids, ids_or_none, epochs, _few_leases),
    m.RunEnd: builds(m.RunEnd, ids, ids, ids_or_none, epochs, numbers(MAX_TERM)),
    m.Lease: builds(
        m.Lease, ids, ids, ids_or_none, epochs, st.none() | nodes, numbers(MAX_TERM), seconds, seconds
    ),
}
messages: SearchStrategy[m.Message] = st.one_of(*QUERIES.values(), *NEWS.values())
replies: SearchStrategy[m.Reply] = st.one_of(*REPLIES.values())


@st.composite
def voter_sets(draw: st.DrawFn, *, most: int = 8) -> VoterSet:
    """Sorted voters with unique ids, and a quorum rule that is safe for their number."""
    chosen = sorted(draw(st.sets(ids, min_size=1, max_size=most)))
    voters = tuple(Enrolled(voter, draw(nodes)) for voter in chosen)
    rule = QuorumRule(draw(st.integers(500_000, 1_000_000)), draw(st.integers(0, len(voters))))
    return VoterSet(voters, rule)


@st.composite
def records(draw: st.DrawFn) -> VoterList:
    """The record of a stable or joint voter list."""
    both = draw(st.lists(voter_sets(), min_size=1, max_size=2))
    epoch = draw(st.one_of(st.integers(0, 9), st.just(MAX_EPOCH // 2 - 1))) * 2 + len(both)
    return VoterList(draw(ids), epoch, tuple(both))
