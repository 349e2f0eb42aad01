"""Packs and unpacks msgpack, and validates the decoded fields. Every check raises `Garbled` if it fails."""

from collections import deque
from collections.abc import Callable
from typing import Any

import msgpack

# msgpack allocates as many items as an array's header declares before it reads them, at each of up to 1,024
# levels. Apart from long lists, a valid array has at most 302 items: a reply full of the shortest role names.
_MAX_ITEMS = 512

_MIN_REGISTER_BYTES = 16
"""The minimum size of an entry in a long list, which limits the number of entries."""

_recent: deque[tuple[object, dict[object, Any]]] = deque(maxlen=4)
"""The cache of `each`. For each of the latest lists: its check, and its decoded entries by their bytes."""


class Garbled(ValueError):
    """The bytes are not a valid message of this version."""


class FutureVersion(Garbled):
    """The bytes are a message of a newer version."""


def whole(value: object, most: int) -> int:
    """Return `value` if it is an integer from 0 to `most`."""
    if type(value) is not int or not 0 <= value <= most:
        raise Garbled(f"a number from 0 to {most} was expected")
    return value


def sized(value: object, *sizes: int) -> bytes:
    """Return `value` if it is a byte string with one of these sizes."""
    if type(value) is not bytes or len(value) not in sizes:
        raise Garbled(f"{' or '.join(map(str, sizes))} bytes were expected")
    return value


def text(value: object, least: int, most: int) -> str:
    """Return `value` if it is a text of `least` to `most` bytes in UTF-8."""
    if type(value) is not str or not least <= len(value.encode()) <= most:
        raise Garbled(f"a text of {least} to {most} bytes was expected")
    return value


def array(value: object, *sizes: int) -> list[object]:
    """Return `value` if it is an array with one of these sizes; with any size if none is given."""
    if type(value) is not list or (sizes and len(value) not in sizes):
        raise Garbled("an array of another length was expected")
    return value


def check_version(version: object, supported: int, what: str) -> None:
    """Raise Garbled unless `version` is the supported one (`supported`), or FutureVersion if it is newer."""
    if type(version) is not int or version < 1:
        raise Garbled(f"not {what} in polity's format")
    if version < supported:
        raise Garbled(f"{what} of version {version}; this program speaks version {supported}")
    if version > supported:
        raise FutureVersion(f"{what} of version {version}; this program speaks version {supported}")


def each[T](check: Callable[[object], T]) -> Callable[[object], tuple[T, ...]]:
    """Return a function that decodes and checks the entries of a list that `split` has left as bytes.

    Each voter sends nearly the same list, which may have thousands of roles. So the latest lists are cached,
    and entries with equal bytes are decoded only once.
    """

    def checked(value: object) -> tuple[T, ...]:
        known: dict[object, T] = {}
        for cached_check, entries in _recent.copy():  # other threads may append meanwhile
            if cached_check is check:
                known |= entries
        result = []
        for data in array(value):
            if not isinstance(data, bytes):
                raise Garbled("the message header is too long")
            entry = known.get(data)
            if entry is None:
                entry = known[data] = check(unpack(data, len(data)))
            result.append(entry)
        _recent.append((check, dict(zip(array(value), result, strict=True))))
        return tuple(result)

    return checked


def split(data: bytes, most: int, at: int) -> list[object]:
    """Decode the fields of a message, but leave the entries of the list at index `at` as bytes."""
    if len(data) > most:
        raise Garbled(f"{len(data)} bytes are too many for a message")
    unpacker = msgpack.Unpacker(max_buffer_size=most, max_array_len=_MAX_ITEMS, max_map_len=_MAX_ITEMS)
    unpacker.feed(data)
    fields: list[object] = []
    try:
        for index in range(unpacker.read_array_header()):
            if index != at:
                fields.append(unpacker.unpack())
                continue
            entries = []
            count, end = unpacker.read_array_header(), unpacker.tell()
            for _ in range(count):
                start = end
                unpacker.skip()
                end = unpacker.tell()
                entries.append(data[start:end])
            fields.append(entries)
    except Exception as error:  # noqa: BLE001 - the exceptions of msgpack have no common base
        raise Garbled(f"not msgpack ({type(error).__name__})") from None
    if data[unpacker.tell() :] not in (b"", b"\n"):
        raise Garbled("unexpected data after the message")
    return fields


def pack(value: object) -> bytes:
    """Encode a value as msgpack."""
    data: bytes = msgpack.packb(value)
    return data


def unpack(data: bytes, most: int) -> object:
    """Decode exactly one msgpack value. Only the newline that Serf appends may follow it."""
    if len(data) > most:
        raise Garbled(f"{len(data)} bytes are too many for a message")
    try:
        value = msgpack.unpackb(
            data,
            max_array_len=max(_MAX_ITEMS, len(data) // _MIN_REGISTER_BYTES),
            max_map_len=_MAX_ITEMS,
            use_list=True,
            raw=False,
            strict_map_key=False,
        )
    except msgpack.ExtraData as error:
        if error.extra != b"\n":
            raise Garbled("unexpected data after the message") from None
        value = error.unpacked
    except Exception as error:  # noqa: BLE001 - the exceptions of msgpack have no common base
        raise Garbled(f"not msgpack ({type(error).__name__})") from None
    return value
