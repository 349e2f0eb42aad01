"""Defines typed records for what a Serf agent sends: members, events, query responses and results.

Each `parse_*` function turns a decoded body into a record. Unknown keys are ignored, because newer agents may
add some. A missing key or a wrong type raises SerfProtocolError. Go sends empty slices and maps as nil, which
becomes `b""`, `()` or `{}`. Agents that predate msgpack's `bin` type send payloads as `str`, which is
converted to `bytes`. Serf's docs/agent/rpc describes the commands and formats.

The records are tuples, so records of two classes with equal fields are equal: compare their classes first.
"""

import socket
from typing import NamedTuple

from polity_cli.errors import SerfError, SerfProtocolError, SerfRequestError


class Member(NamedTuple):
    """A node in the Serf cluster. `status` is a `MemberStatus` value, and `addr` is an IP address."""

    name: str
    addr: str
    port: int
    tags: dict[str, str]
    status: str
    protocol_min: int
    protocol_max: int
    protocol_cur: int
    delegate_min: int
    delegate_max: int
    delegate_cur: int


class MemberEvent(NamedTuple):
    """A change in membership. `event` is member-join, -leave, -failed, -update or -reap."""

    event: str
    members: tuple[Member, ...]


class UserEvent(NamedTuple):
    name: str
    ltime: int
    payload: bytes
    coalesce: bool


class QueryEvent(NamedTuple):
    """A query to answer with `respond`. `id` is valid only on the connection that received the query."""

    id: int
    name: str
    ltime: int
    payload: bytes


class Ack(NamedTuple):
    """`node` has received the query, but may not answer it."""

    node: str


class Response(NamedTuple):
    node: str
    payload: bytes


class Done(NamedTuple):
    """The query's deadline has passed, so no answer follows. Some nodes may not have answered."""


class KeyAnswer(NamedTuple):
    """The result of a key command. `messages` is keyed by node; `keys` counts the nodes with each key."""

    messages: dict[str, str]
    keys: dict[str, int]
    num_nodes: int
    num_resp: int
    num_err: int


class Coordinate(NamedTuple):
    """A node's network coordinate, in seconds (Serf's docs/internals/coordinates)."""

    vec: tuple[float, ...]
    error: float
    adjustment: float
    height: float


Event = MemberEvent | UserEvent | QueryEvent
QueryRecord = Ack | Response | Done


class SerfKeyError(SerfRequestError):
    """Some node refused a key command or did not answer. `answer` has the messages of the nodes."""

    def __init__(self, message: str, *, answer: KeyAnswer, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.answer = answer


class StreamClosed(SerfError):
    """The stream has no more records: it was stopped, or its query is over."""


class StreamOverflow(SerfError):
    """`dropped` records are missing at this point, because the stream was not read in time."""

    def __init__(self, message: str, *, dropped: int, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.dropped = dropped


def parse_members(body: object) -> tuple[Member, ...]:
    """Parse a `{"Members": [...]}` body; the order is the agent's."""
    return tuple(map(parse_member, _optional(body, "Members", list) or []))


def member_records(body: object) -> dict[str, object]:
    """Return the unparsed records of a `{"Members": [...]}` body, by node name."""
    return {_field(record, "Name", str): record for record in _optional(body, "Members", list) or []}


def parse_joined(body: object) -> int:
    return _field(body, "Num", int)


def parse_stats(body: object) -> dict[str, dict[str, str]]:
    """Parse sections of names and values. All values are strings, even numbers."""
    if type(body) is not dict:
        raise _type_error("statistics", body, "a map")
    return {_typed("a section", key, str): _strings(key, value) for key, value in body.items()}


def parse_keys(body: object) -> KeyAnswer:
    keys = _optional(body, "Keys", dict) or {}
    return KeyAnswer(
        messages=_strings("Messages", _optional(body, "Messages", dict)),
        keys={_typed("a key", key, str): _typed(key, count, int) for key, count in keys.items()},
        num_nodes=_field(body, "NumNodes", int),
        num_resp=_field(body, "NumResp", int),
        num_err=_field(body, "NumErr", int),
    )


def parse_coordinate(body: object) -> Coordinate | None:
    """Parse a coordinate; None if the agent has no coordinate for the node."""
    if not _field(body, "Ok", bool):
        return None
    coord = _field(body, "Coord", dict)
    return Coordinate(
        vec=tuple(_number("Vec", x) for x in _field(coord, "Vec", list)),
        error=_number("Error", coord.get("Error")),
        adjustment=_number("Adjustment", coord.get("Adjustment")),
        height=_number("Height", coord.get("Height")),
    )


def parse_event(body: object) -> Event:
    """Parse a record of an event stream."""
    event = _field(body, "Event", str)
    if event == "query":
        return QueryEvent(
            id=_field(body, "ID", int),
            name=_field(body, "Name", str),
            ltime=_field(body, "LTime", int),
            payload=_payload(body),
        )
    if event == "user":
        return UserEvent(
            name=_field(body, "Name", str),
            ltime=_field(body, "LTime", int),
            payload=_payload(body),
            coalesce=_field(body, "Coalesce", bool),
        )
    if event.startswith("member-"):
        return MemberEvent(event=event, members=parse_members(body))
    raise SerfProtocolError(f"an event of unknown type {event!r}")


def parse_log(body: object) -> str:
    """Parse a line of the agent's log."""
    return _field(body, "Log", str)


def parse_query_record(body: object) -> QueryRecord | None:
    """Parse a record of a query; None for the empty records that agents send around the deadline."""
    kind = _field(body, "Type", str)
    if kind == "done":
        return Done()
    if kind not in ("ack", "response"):
        raise SerfProtocolError(f"a query record of unknown type {kind!r}")
    node = _field(body, "From", str)
    if node == "":
        return None  # seen in Serf 0.9.4, up to a thousand at once
    return Ack(node) if kind == "ack" else Response(node, _payload(body))


def parse_member(value: object) -> Member:
    return Member(
        name=_field(value, "Name", str),
        addr=_ip_text(_field_of(value, "Addr")),
        port=_field(value, "Port", int),
        tags=_strings("Tags", _optional(value, "Tags", dict)),
        status=_field(value, "Status", str),
        protocol_min=_field(value, "ProtocolMin", int),
        protocol_max=_field(value, "ProtocolMax", int),
        protocol_cur=_field(value, "ProtocolCur", int),
        delegate_min=_field(value, "DelegateMin", int),
        delegate_max=_field(value, "DelegateMax", int),
        delegate_cur=_field(value, "DelegateCur", int),
    )


def _ip_text(value: object) -> str:
    raw = _to_bytes("Addr", value)
    if len(raw) == 16 and raw[:12] == b"\0" * 10 + b"\xff\xff":
        raw = raw[12:]
    if len(raw) not in (4, 16):
        raise SerfProtocolError(f"an 'Addr' of {len(raw)} bytes, not 4 or 16")
    return socket.inet_ntop(socket.AF_INET if len(raw) == 4 else socket.AF_INET6, raw)


def _payload(body: object) -> bytes:
    return _to_bytes("Payload", _field_of(body, "Payload"))


def _to_bytes(key: str, value: object) -> bytes:
    if value is None:
        return b""
    if type(value) is bytes:
        return value
    if type(value) is str:
        try:
            return value.encode("utf-8", "surrogateescape")
        except UnicodeEncodeError:
            pass
    raise _type_error(key, value, "bytes")


def _strings(key: object, value: object) -> dict[str, str]:
    if value is None:
        return {}
    pairs = _typed(key, value, dict)
    return {_typed(key, name, str): _typed(name, text, str) for name, text in pairs.items()}


def _number(key: str, value: object) -> float:
    if type(value) is int or type(value) is float:
        return float(value)
    raise _type_error(key, value, "a number")


def _field_of(body: object, key: str) -> object:
    if type(body) is not dict:
        raise _type_error("a body", body, "a map")
    if key not in body:
        raise SerfProtocolError(f"{key!r} is missing in the agent's answer")
    value: object = body[key]
    return value


def _field[T](body: object, key: str, kind: type[T]) -> T:
    return _typed(key, _field_of(body, key), kind)


def _optional[T](body: object, key: str, kind: type[T]) -> T | None:
    value = _field_of(body, key)
    return None if value is None else _typed(key, value, kind)


def _typed[T](key: object, value: object, kind: type[T]) -> T:
    # Not isinstance, which would accept True as an int. msgpack creates no subclasses.
    if type(value) is kind:
        return value
    raise _type_error(key, value, kind.__name__)


def _type_error(key: object, value: object, expected: str) -> SerfProtocolError:
    return SerfProtocolError(
        f"{str(key)[:80]!r} is {type(value).__name__} in the agent's answer, not {expected}"
    )
