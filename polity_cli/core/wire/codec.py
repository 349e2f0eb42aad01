"""Encodes messages with msgpack, and checks each field when it decodes them.

A message is one msgpack array, `[version, kind, field, field, ...]`; anything else raises `Garbled`. An array
is self-delimiting, which matters because Serf appends a newline to the input of a hook. A query may have one
additional field with serial numbers (`consensus/rollback.py`).

Serf carries 1,024 bytes, or 512 for a user event, including its own header, which contains names. In the
worst case, with a namespace of 32 bytes, a filter by tag and node names of 128 bytes, 677 bytes are left for
a query, 658 for a relayed response, and 448 for a user event.
"""

from collections.abc import Callable, Sequence

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import FAST, ID_BYTES, MAX_ROUND, Ballot
from polity_cli.core.consensus.history import MAX_AT, HistoryEntry
from polity_cli.core.consensus.places import Place, RoleQueue
from polity_cli.core.consensus.rollback import NO_CHECK, SERIAL_ENTRY_BYTES
from polity_cli.core.consensus.slot import MAX_SLOT_BYTES, is_plain
from polity_cli.core.consensus.tenure import (
    MAX_NODE_BYTES,
    MAX_REASON_BYTES,
    MAX_ROLE_BYTES,
    MAX_TERM,
    Tenure,
)
from polity_cli.core.wire.fields import FutureVersion as FutureVersion
from polity_cli.core.wire.fields import Garbled as Garbled
from polity_cli.core.wire.fields import array, check_version, each, pack, sized, split, text, unpack, whole

VERSION = 4
QUERY_BYTES = 670
RESPONSE_BYTES = 650
EVENT_BYTES = 440
PAGE_BYTES = 512
MAX_PAGES = 160
"""Enough for the largest voter list: a joint record of twice 255 voters, whose names have 128 bytes each."""
DIGEST_BYTES = 16

_AFTER_SIZES = (0, ID_BYTES, 2 * ID_BYTES)


class TooLong(ValueError):
    """A message is longer than its transport can carry."""


def _id(value: object) -> bytes:
    return sized(value, ID_BYTES)


def _id_or_none(value: object) -> bytes:
    return sized(value, 0, ID_BYTES)


def _digest(value: object) -> bytes:
    return sized(value, 0, DIGEST_BYTES)


def _up_to(most: int) -> Callable[[object], int]:
    return lambda value: whole(value, most)


_epoch, _serial, _term = _up_to(2**32), _up_to(m.MAX_SERIAL), _up_to(MAX_TERM)
_seconds, _milliseconds, _byte = _up_to(2**32 - 1), _up_to(1000 * (2**32 - 1)), _up_to(255)


def _role(value: object) -> str:
    return text(value, 0, MAX_ROLE_BYTES)


def _node(value: object) -> str:
    return text(value, 1, MAX_NODE_BYTES)


def _flag(value: object) -> bool:
    if type(value) is bool:
        return value
    raise Garbled("true or false was expected")


def _page(value: object) -> bytes:
    if type(value) is not bytes or len(value) > PAGE_BYTES:
        raise Garbled(f"at most {PAGE_BYTES} bytes were expected")
    return value


def _ballot(value: object) -> Ballot:
    number, proposer, kind = array(value, 3)
    return Ballot(whole(number, MAX_ROUND), _id_or_none(proposer), whole(kind, FAST))


def _tenure(value: object) -> Tenure:
    term, holder, claim, after, slot, after_slot, released = array(value, 7)
    return Tenure(
        whole(term, MAX_TERM),
        _holder(holder),
        _id_or_none(claim),
        sized(after, *_AFTER_SIZES),
        _slot(slot),
        _slot(after_slot),
        _flag(released),
    )


def _holder(value: object) -> str | None:
    return None if value is None else _node(value)


def _reason(value: object) -> str:
    return text(value, 0, MAX_REASON_BYTES)


def _history_entry(value: object) -> HistoryEntry:
    term, holder, claim, after, slot, at, is_chosen, reason = array(value, 8)
    return HistoryEntry(
        whole(term, MAX_TERM),
        _holder(holder),
        _id_or_none(claim),
        sized(after, *_AFTER_SIZES),
        _slot(slot),
        whole(at, MAX_AT),
        _flag(is_chosen),
        _reason(reason),
    )


def decode_history(value: object) -> tuple[HistoryEntry, ...]:
    """Return the log entries in an unpacked array. Raises Garbled."""
    return tuple(_history_entry(entry) for entry in array(value))


def _slot(value: object) -> str:
    slot = text(value, 0, MAX_SLOT_BYTES)
    if not is_plain(slot):
        raise Garbled("a slot contains invalid characters")
    return slot


def _roles(value: object) -> tuple[str, ...]:
    return tuple(_role(role) for role in array(value))


def _nonempty_roles(value: object) -> tuple[str, ...]:
    """Decode one or more roles. The membership register, whose name is empty, is not allowed."""
    if not value:
        raise Garbled("at least one role was expected")
    return tuple(text(role, 1, MAX_ROLE_BYTES) for role in array(value))


def _tenure_of_each(value: object) -> tuple[tuple[str, Tenure], ...]:
    roles, tenures = zip(*(array(pair, 2) for pair in array(value)), strict=True) if value else ((), ())
    return tuple(zip(_nonempty_roles([*roles]), map(_tenure, tenures), strict=True))


def _register(value: object) -> tuple[str, m.Register]:
    """Decode a role and its register.

    Usually all ballots of a register are equal, and so are its tenures. A repeated value is sent as None.
    """
    role, accepted, tenure, promised, confirmed_ballot, confirmed = array(value, 6)
    ballot, current = _ballot(accepted), _tenure(tenure)
    return _role(role), m.Register(
        ballot if promised is None else _ballot(promised),
        ballot,
        current,
        ballot if confirmed_ballot is None else _ballot(confirmed_ballot),
        current if confirmed is None else _tenure(confirmed),
    )


def _pack_register(role: str, register: m.Register) -> tuple[object, ...]:
    promised, accepted, tenure, confirmed_ballot, confirmed = register
    return (
        role,
        accepted,
        tenure,
        None if promised == accepted else promised,
        None if confirmed_ballot == accepted else confirmed_ballot,
        None if confirmed == tenure else confirmed,
    )


def _role_ballots(value: object) -> m.RoleBallots:
    role, accepted, promised, forgotten = array(value, 4)
    ballot = _ballot(accepted)
    return m.RoleBallots(
        text(role, 1, MAX_ROLE_BYTES),
        ballot if promised is None else _ballot(promised),
        ballot,
        whole(forgotten, MAX_TERM),
    )


def _pack_ballots(entry: m.RoleBallots) -> tuple[object, ...]:
    role, promised, accepted, forgotten = entry
    return role, accepted, None if promised == accepted else promised, forgotten


def _running_leases(value: object) -> tuple[m.RunningLease, ...]:
    return tuple(
        m.RunningLease(_role(role), _node(node), _term(term), _milliseconds(left_ms))
        for role, node, term, left_ms in (array(entry, 4) for entry in array(value))
    )


def _verdicts(value: object) -> bytes:
    if type(value) is not bytes or len(value) > m.MAX_LEASES_PER_HEARTBEAT:
        raise Garbled("a byte for each lease was expected")
    return value


def _place(value: object) -> Place:
    node, priority, ticket, number = array(value, 4)
    return Place(_node(node), _seconds(priority), _term(ticket), _seconds(number))


def _queue(value: object) -> RoleQueue:
    tenure, lease_term, lease_ms, last_ticket, places = array(value, 5)
    numbers = _term(lease_term), _term(lease_ms), _term(last_ticket)
    return RoleQueue(_tenure(tenure), *numbers, tuple(map(_place, array(places))))


_ROLE_HEAD = (_id, _id_or_none, _epoch, _role)
_REPLY_HEAD = (_id, _id, _id_or_none, _epoch)

# Maps the number of each kind of message to its class, and to the check for each of its fields.
_MESSAGE_FORMATS: dict[int, tuple[type, tuple[Callable[[object], object], ...]]] = {
    1: (m.Read, _ROLE_HEAD),
    2: (m.Prepare, (*_ROLE_HEAD, _ballot)),
    3: (m.Accept, (*_ROLE_HEAD, _ballot, _tenure, _reason)),
    4: (m.Stand, (*_ROLE_HEAD, _ballot, _tenure, _tenure, _ballot, _reason)),
    5: (m.Announce, (_id_or_none, _epoch, _role, _ballot, _tenure)),
    6: (m.Offer, (_id, _digest, _byte, _byte, _page, _flag)),
    7: (m.Fetch, (_id, _digest, _byte)),
    8: (m.ListRoles, (_id, _id_or_none, _epoch, _role)),
    9: (m.Delta, (_id, _digest, _digest, _page, _flag)),
    10: (m.ListTenures, (*_ROLE_HEAD, _term)),
    11: (m.AskEnd, (_id, _node, _role)),
    12: (m.Renew, (*_ROLE_HEAD, _node, _term, _seconds)),
    13: (m.AskLease, _ROLE_HEAD),
    14: (m.ListRegisters, _ROLE_HEAD),
    15: (m.PrepareMany, (_id, _id_or_none, _epoch, _ballot, _nonempty_roles)),
    16: (m.AcceptMany, (_id, _id_or_none, _epoch, _ballot, _tenure_of_each)),
    17: (m.ListBallots, _ROLE_HEAD),
    18: (m.AskQueue, (_id, _id_or_none, _role)),
    19: (m.ListLeases, (_id, _id_or_none, _epoch)),
    20: (m.RenewMany, (_id, _id_or_none, _epoch, _running_leases)),
    21: (m.Beat, (_id, _id_or_none, _epoch, _running_leases)),
    24: (m.AskExcerpt, (_id, _id_or_none, _role, _place)),
    33: (m.State, (*_REPLY_HEAD, _ballot, _ballot, _tenure, _ballot, _tenure, _serial)),
    34: (m.Refusal, (*_REPLY_HEAD, _digest, _byte, _serial)),
    35: (m.Page, (*_REPLY_HEAD, _digest, _byte, _byte, _page, _serial)),
    36: (m.Holding, (*_REPLY_HEAD, _digest, _flag, _serial)),
    37: (m.RoleList, (*_REPLY_HEAD, _roles, _flag, _seconds, _serial)),
    38: (m.TenureList, (*_REPLY_HEAD, decode_history, _flag, _serial)),
    39: (m.RunEnd, (*_REPLY_HEAD, _term, _serial)),
    40: (m.Lease, (*_REPLY_HEAD, _holder, _term, _seconds, _seconds, _serial)),
    41: (m.RegisterList, (*_REPLY_HEAD, each(_register), _flag, _serial)),
    42: (m.BallotList, (*_REPLY_HEAD, each(_role_ballots), _flag, _ballot, _seconds, _serial)),
    43: (m.Queue, (*_REPLY_HEAD, _queue, _serial)),
    44: (m.LeaseList, (*_REPLY_HEAD, _running_leases, _serial)),
    45: (m.BeatReply, (*_REPLY_HEAD, _verdicts, _serial)),
    48: (m.Excerpt, (*_REPLY_HEAD, _queue, _term, _serial)),
}
_KINDS = {shape: kind for kind, (shape, _) in _MESSAGE_FORMATS.items()}
_FIRST_REPLY = 33
# Version and kind, as the second and third byte of an encoded message.
_LONG_LIST_KINDS = (bytes([VERSION, 41]), bytes([VERSION, 42]))
_MANY_ROLE_KINDS = tuple(bytes([VERSION, kind]) for kind in (14, 15, 16, 17, 19, 20))
_READ_KINDS = tuple(
    bytes([VERSION, _KINDS[kind]]) for kind in (m.Read, m.AskLease, m.AskQueue, m.AskExcerpt, m.AskEnd)
)
_LIST_AT = 2 + len(_REPLY_HEAD)
"""The index of the list among the fields of a long reply."""
_ATTEMPT_AT = 5
"""The offset of the attempt: one byte each for array, version and kind, and two for the attempt's header."""


def encode(
    message: m.Message | m.Reply, serial_entries: Sequence[bytes] = (), *, most: int | None = None
) -> bytes:
    """Encode a message or a reply. Only queries can have `serial_entries`.

    Raises TooLong if the result has more than `most` bytes, by default what Serf can carry.
    """
    more = [b"".join(serial_entries)] if serial_entries else []
    if isinstance(message, m.RegisterList):
        packed = [_pack_register(role, register) for role, register in message.registers]
        message = message._replace(registers=packed)  # type: ignore[arg-type]
    if isinstance(message, m.BallotList):
        message = message._replace(roles=tuple(map(_pack_ballots, message.roles)))  # type: ignore[arg-type]
    data = pack([VERSION, _KINDS[type(message)], *message, *more])
    if most is None:
        most = EVENT_BYTES if isinstance(message, m.Announce) else QUERY_BYTES
        if _KINDS[type(message)] >= _FIRST_REPLY:
            most = RESPONSE_BYTES
    if len(data) > most:
        raise TooLong(f"{len(data)} bytes, {most} at most: {type(message).__name__}")
    return data


def encode_with_serials(query: m.Query, serial_entries: Sequence[bytes], most: int = QUERY_BYTES) -> bytes:
    """Encode a query with as many serial entries as fit into `most` bytes.

    Each attempt starts with a different entry, so that every entry is sent sooner or later. NO_CHECK always
    comes first.
    """
    data = encode(query, most=max(most, QUERY_BYTES))
    # msgpack puts a header of three bytes before the entries.
    room = min((most - len(data) - 3) // SERIAL_ENTRY_BYTES, len(serial_entries))
    if room <= 0:
        return data
    first = query.attempt[0] % len(serial_entries)
    rotated = [*serial_entries[first:], *serial_entries[:first]]
    rotated.sort(key=lambda entry: entry != NO_CHECK)
    return encode(query, rotated[:room], most=most)


def with_attempt(reply: bytes, attempt: bytes) -> bytes:
    """Return an encoded reply with its attempt id replaced."""
    return reply[:_ATTEMPT_AT] + attempt + reply[_ATTEMPT_AT + ID_BYTES :]


def is_about_many(data: bytes) -> bool:
    """Return whether an encoded query is about many roles, and so takes a voter far longer than others."""
    return data[1:3] in _MANY_ROLE_KINDS


def is_announcement(data: bytes) -> bool:
    return is_kind(data, m.Announce)


def is_kind(data: bytes, shape: type[m.Message]) -> bool:
    return data[1:3] == bytes([VERSION, _KINDS[shape]])


def is_read(data: bytes) -> bool:
    """Return whether an encoded query about one role needs no write lock."""
    return data[1:3] in _READ_KINDS


def decode_message(data: bytes) -> m.Message:
    """Decode a query or an announcement; raises Garbled."""
    return decode_with_serials(data)[0]


def decode_with_serials(data: bytes, most: int = 2 * RESPONSE_BYTES) -> tuple[m.Message, bytes]:
    """Decode a query or an announcement of up to `most` bytes, and its serial entries. Raises Garbled."""
    kind, message, serial_entries = _decode(data, most)
    if kind >= _FIRST_REPLY:
        raise Garbled("a reply came where a query was expected")
    return message, serial_entries  # type: ignore[return-value]


def decode_reply(data: bytes, most: int = 2 * RESPONSE_BYTES) -> m.Reply:
    """Decode a reply of up to `most` bytes. Raises Garbled."""
    kind, message, _ = _decode(data, most)
    if kind < _FIRST_REPLY:
        raise Garbled("a query came where a reply was expected")
    return message  # type: ignore[return-value]


def _decode(data: bytes, most: int) -> tuple[int, object, bytes]:
    fields = split(data, most, _LIST_AT) if data[1:3] in _LONG_LIST_KINDS else array(unpack(data, most))
    if len(fields) < 2:
        raise Garbled("not a polity message")
    version, kind, *values = fields
    check_version(version, VERSION, "a message")
    if type(kind) is not int or kind not in _MESSAGE_FORMATS:
        raise Garbled("a message of an unknown kind")
    shape, checks = _MESSAGE_FORMATS[kind]
    serial_entries = b""
    if len(values) == len(checks) + 1 and kind < _FIRST_REPLY:
        serial_entries = _serial_entries(values.pop())
    if len(values) != len(checks):
        raise Garbled(f"{shape.__name__} has {len(checks)} fields, not {len(values)}")
    return kind, shape(*[check(value) for check, value in zip(checks, values, strict=True)]), serial_entries


def _serial_entries(value: object) -> bytes:
    if type(value) is not bytes or not value or len(value) % SERIAL_ENTRY_BYTES:
        raise Garbled(f"{SERIAL_ENTRY_BYTES} bytes for each serial entry were expected")
    return value
