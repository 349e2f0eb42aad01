"""The longest message of each kind, and ways to damage encoded ones."""

import random
from collections.abc import Callable

import msgpack

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import FAST, MAX_ROUND, Ballot
from polity_cli.core.consensus.history import MAX_AT, HistoryEntry
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.slot import MAX_SLOT_BYTES
from polity_cli.core.consensus.tenure import MAX_REASON_BYTES, MAX_TERM, Tenure
from polity_cli.core.consensus.voter_list import Enrolled, VoterSet
from polity_cli.core.wire import codec, voter_list_codec
from tests.support import strategies as some

ID = b"\xff" * 8
DIGEST = b"\xff" * 16
ROLE = "r" * 128
NODE = "n" * 128
EPOCH = some.MAX_EPOCH
BALLOT = Ballot(MAX_ROUND, ID, FAST)
SLOT = "s" * MAX_SLOT_BYTES
FILLED = Tenure(MAX_TERM, NODE, ID, 2 * ID, SLOT, SLOT, True)
VACANT = Tenure(MAX_TERM, None, ID, ID, SLOT, released=True)
REASON = "w" * MAX_REASON_BYTES
SEEN = HistoryEntry(MAX_TERM, NODE, ID, 2 * ID, SLOT, MAX_AT, True, REASON)
LEASE = m.RunningLease(ROLE, NODE, MAX_TERM, 1000 * (2**32 - 1))
SIMPLE = QuorumRule(500_000, 3)

# The longest message of each kind.
LARGEST: dict[type, m.Message | m.Reply] = {
    m.Read: m.Read(ID, ID, EPOCH, ROLE),
    m.Prepare: m.Prepare(ID, ID, EPOCH, ROLE, BALLOT),
    m.Accept: m.Accept(ID, ID, EPOCH, ROLE, BALLOT, FILLED, REASON),
    m.PrepareMany: m.PrepareMany(ID, ID, EPOCH, BALLOT, (ROLE,) * 4),
    m.AcceptMany: m.AcceptMany(ID, ID, EPOCH, BALLOT, ((ROLE, FILLED),)),
    m.Stand: m.Stand(ID, ID, EPOCH, ROLE, BALLOT, VACANT, FILLED, BALLOT, REASON),
    m.Announce: m.Announce(ID, EPOCH, ROLE, BALLOT, FILLED),
    m.Offer: m.Offer(ID, DIGEST, 255, 255, b"\xff" * codec.PAGE_BYTES, True),
    m.Delta: m.Delta(ID, DIGEST, DIGEST, b"\xff" * codec.PAGE_BYTES, True),
    m.Fetch: m.Fetch(ID, DIGEST, 255),
    m.ListRoles: m.ListRoles(ID, ID, EPOCH, ROLE),
    m.ListRegisters: m.ListRegisters(ID, ID, EPOCH, ROLE),
    m.ListBallots: m.ListBallots(ID, ID, EPOCH, ROLE),
    m.ListTenures: m.ListTenures(ID, ID, EPOCH, ROLE, MAX_TERM),
    m.AskEnd: m.AskEnd(ID, NODE, ROLE),
    m.Renew: m.Renew(ID, ID, EPOCH, ROLE, NODE, MAX_TERM, 2**32 - 1),
    m.ListLeases: m.ListLeases(ID, ID, EPOCH),
    m.RenewMany: m.RenewMany(ID, ID, EPOCH, (LEASE,) * 2),
    m.Beat: m.Beat(ID, ID, EPOCH, (LEASE,) * 2),
    m.BeatReply: m.BeatReply(ID, ID, ID, EPOCH, b"\1" * m.MAX_LEASES_PER_HEARTBEAT, m.MAX_SERIAL),
    m.LeaseList: m.LeaseList(ID, ID, ID, EPOCH, (LEASE,) * 2, m.MAX_SERIAL),
    m.AskQueue: m.AskQueue(ID, ID, ROLE),
    m.AskExcerpt: m.AskExcerpt(ID, ID, ROLE, Place(NODE, 100, MAX_TERM, 10**6)),
    m.AskLease: m.AskLease(ID, ID, EPOCH, ROLE),
    m.State: m.State(ID, ID, ID, EPOCH, BALLOT, BALLOT, FILLED, BALLOT, FILLED, m.MAX_SERIAL),
    m.Refusal: m.Refusal(ID, ID, ID, EPOCH, DIGEST, 255, m.MAX_SERIAL),
    m.Page: m.Page(ID, ID, ID, EPOCH, DIGEST, 255, 255, b"\xff" * codec.PAGE_BYTES, m.MAX_SERIAL),
    m.Holding: m.Holding(ID, ID, ID, EPOCH, DIGEST, True, m.MAX_SERIAL),
    m.RoleList: m.RoleList(ID, ID, ID, EPOCH, (ROLE, ROLE, ROLE, ROLE), True, 2**32 - 1, m.MAX_SERIAL),
    m.RegisterList: m.RegisterList(
        ID, ID, ID, EPOCH, ((ROLE, m.Register(BALLOT, BALLOT, FILLED, BALLOT, FILLED)),), True, m.MAX_SERIAL
    ),
    m.BallotList: m.BallotList(
        ID,
        ID,
        ID,
        EPOCH,
        (m.RoleBallots(ROLE, BALLOT, BALLOT.classic, MAX_TERM),) * 3,
        True,
        BALLOT,
        2**32 - 1,
        m.MAX_SERIAL,
    ),
    m.TenureList: m.TenureList(ID, ID, ID, EPOCH, (SEEN,), True, m.MAX_SERIAL),
    m.Queue: m.Queue(
        ID,
        ID,
        ID,
        EPOCH,
        RoleQueue(FILLED, MAX_TERM, MAX_TERM, MAX_TERM, (Place(NODE, 100, MAX_TERM, 10**6),)),
        m.MAX_SERIAL,
    ),
    m.Excerpt: m.Excerpt(ID, ID, ID, EPOCH, RoleQueue(FILLED, *[MAX_TERM] * 3), 10**6, m.MAX_SERIAL),
    m.RunEnd: m.RunEnd(ID, ID, ID, EPOCH, MAX_TERM, m.MAX_SERIAL),
    m.Lease: m.Lease(ID, ID, ID, EPOCH, NODE, MAX_TERM, 2**32 - 1, 2**32 - 1, m.MAX_SERIAL),
}

SAMPLES = [codec.encode(message) for message in LARGEST.values()]


def decode(data: bytes) -> m.Message | m.Reply:
    """Decode a message or a reply."""
    try:
        return codec.decode_message(data)
    except codec.Garbled:
        return codec.decode_reply(data)


def only_garbled(data: bytes) -> bool:
    """True if all three decoders refuse `data`; lets any other exception through."""
    refused = 0
    decoders: tuple[Callable[[bytes], object], ...] = (
        codec.decode_message,
        codec.decode_reply,
        voter_list_codec.decode_record,
    )
    for decoder in decoders:
        try:
            decoder(data)
        except codec.Garbled:
            refused += 1
    return refused == len(decoders)


def voter_set(size: int, *, names: int = 1, rule: QuorumRule = SIMPLE) -> VoterSet:
    return VoterSet(tuple(Enrolled(i.to_bytes(8, "big"), f"{i:03d}" * names) for i in range(size)), rule)


def packed(*fields: object) -> bytes:
    data: bytes = msgpack.packb(list(fields))
    return data


def flip(whole: bytes, rng: random.Random) -> bytes:
    """A copy with one to three bytes changed, put in or taken out."""
    data = bytearray(whole)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(data))
        match rng.randrange(3):
            case 0:
                data[at] = rng.randrange(256)
            case 1:
                data.insert(at, rng.randrange(256))
            case _:
                del data[at]
    return bytes(data)


def with_field(whole: bytes, path: tuple[int, ...], value: object) -> bytes:
    fields = msgpack.unpackb(whole)
    target = fields
    for step in path[:-1]:
        target = target[step]
    target[path[-1]] = value
    data: bytes = msgpack.packb(fields)
    return data
