"""Encodes voter lists, computes their digests, and splits them into pages."""

import hashlib

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.quorum import QuorumRule, classic_quorum
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, is_joint_epoch
from polity_cli.core.consensus.voter_list import MAX_VOTERS, Enrolled, VoterList, VoterSet
from polity_cli.core.wire import codec
from polity_cli.core.wire.fields import Garbled, array, check_version, pack, sized, text, unpack, whole
from polity_cli.core.wire.voter_list_delta import delta_of
from polity_cli.errors import BadInput

RECORD_VERSION = 1
"""Independent of the version of messages: a record is named by its digest, so its bytes must not change."""


def encode_record(record: VoterList) -> bytes:
    """Encode a record. Equal records have equal bytes. Raises Garbled, for example for too many voters."""
    data = _pack_record(record)
    decode_record(data)
    return data


def _pack_record(record: VoterList) -> bytes:
    voter_sets = [
        [voter_set.voters, voter_set.rule.millionths, voter_set.rule.min_votes]
        for voter_set in record.voter_sets
    ]
    return pack([RECORD_VERSION, record.polity, record.epoch, voter_sets])


def decode_record(data: bytes) -> VoterList:
    """Decode a record. Raises Garbled, also for duplicate or unsorted voters and for unsafe rules."""
    fields = array(unpack(data, codec.MAX_PAGES * codec.PAGE_BYTES))
    check_version(fields[0] if fields else None, RECORD_VERSION, "a voter list")
    _, cluster_id, epoch, voter_sets = array(fields, 4)
    record = VoterList(
        sized(cluster_id, ID_BYTES),
        whole(epoch, 2**32),
        tuple(_voter_set(voter_set) for voter_set in array(voter_sets, 1, 2)),
    )
    if not record.epoch or record.is_joint != is_joint_epoch(record.epoch):
        raise Garbled("a voter list has an invalid version number")
    if _pack_record(record) != data:
        raise Garbled("a voter list is not in its canonical encoding")
    return record


def _voter_set(value: object) -> VoterSet:
    voters, millionths, min_votes = array(value, 3)
    listed = []
    for entry in array(voters):
        voter, node = array(entry, 2)
        listed.append(Enrolled(sized(voter, ID_BYTES), text(node, 1, MAX_NODE_BYTES)))
    if (
        not listed
        or len(listed) > MAX_VOTERS
        or sorted({e.voter for e in listed}) != [e.voter for e in listed]
    ):
        raise Garbled("a voter list must contain 1 to 255 distinct voters, in sorted order")
    rule = QuorumRule(whole(millionths, 1_000_000), whole(min_votes, 255))
    try:
        classic_quorum(len(listed), rule)
    except BadInput as error:
        raise Garbled(f"a voter list has an unsafe quorum rule: {error}") from None
    return VoterSet(tuple(listed), rule)


def digest(record: bytes) -> bytes:
    """Return the digest that names an encoded record: the first 16 bytes of its SHA-256."""
    return hashlib.sha256(record).digest()[: codec.DIGEST_BYTES]


def delta(base: bytes, record: bytes) -> bytes | None:
    """Return the delta from `base` to `record`, both encoded, or None if it does not fit into a message."""
    data = delta_of(base, record)
    return data if len(data) <= codec.PAGE_BYTES else None


def pages(record: bytes) -> list[bytes]:
    """Split an encoded record into pieces that each fit into a message."""
    return [record[at : at + codec.PAGE_BYTES] for at in range(0, len(record), codec.PAGE_BYTES)]
