"""Checks the fields of what arrives as msgpack. Everything here raises `Garbled` for a wrong one."""

from _thread import _local  # `threading` would cost the hook a millisecond
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

import msgpack

T = TypeVar("T")

# msgpack allocates as many items as an array announces, at each of up to 1,024 levels, before it reads them.
# Valid messages have at most 302 items, which is a response full of the shortest role names.
_MAX_ITEMS = 512

_MIN_REGISTER_BYTES = 16
"""No entry of a long list is shorter."""

_recent: deque[tuple[object, dict[object, Any]]] = deque(maxlen=4)
"""The latest lists: the check of each, and its decoded entries by their bytes."""
_of_thread = _local()


class Garbled(ValueError):
    """The bytes are no valid message of this version."""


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


def check_version(version: object, spoken: int, what: str) -> None:
    if type(version) is not int or version < 1:
        raise Garbled(f"not {what} of polity")
    if version < spoken:
        raise Garbled(f"{what} of version {version}; this program speaks version {spoken}")
    if version > spoken:
        raise FutureVersion(f"{what} of version {version}; this program speaks version {spoken}")


def each(check: Callable[[object], T]) -> Callable[[object], tuple[T, ...]]:
    """A check for the entries of a list that `split` has left as bytes.

    Voters answer much the same, so entries with equal bytes are decoded once.
    """

    def checked(value: object) -> tuple[T, ...]:
        known: dict[object, T] = {}
        for kind, entries in _recent.copy():  # other threads may add some
            if kind is check:
                known |= entries
        found = []
        for data in array(value):
            if not isinstance(data, bytes):
                raise Garbled("a message with a longer header than any of polity")
            entry = known.get(data)
            if entry is None:
                entry = known[data] = check(unpack(data, len(data)))
            found.append(entry)
        _recent.append((check, dict(zip(array(value), found, strict=True))))
        return tuple(found)

    return checked


def split(data: bytes, most: int, at: int) -> list[object]:
    """Decode a message, except for its field `at`: of that list, return each entry as bytes."""
    if len(data) > most:
        raise Garbled(f"{len(data)} bytes are too many for a message")
    # By default the buffer has a megabyte, and the process would keep two of them for later.
    unpacker = msgpack.Unpacker(
        read_size=len(data) or 1, max_buffer_size=most, max_array_len=_MAX_ITEMS, max_map_len=_MAX_ITEMS
    )
    unpacker.feed(data)
    fields: list[object] = []
    try:
        for place in range(unpacker.read_array_header()):
            if place != at:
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
    # The exceptions of msgpack for invalid data have no common base.
    except Exception as error:  # noqa: BLE001
        raise Garbled(f"not msgpack ({type(error).__name__})") from None
    if data[unpacker.tell() :] not in (b"", b"\n"):
        raise Garbled("something follows the message")
    return fields


def pack(value: object) -> bytes:
    """Encode a value. `msgpack.packb` would get a large buffer from the kernel for each call."""
    if not hasattr(_of_thread, "packer"):
        _of_thread.packer = msgpack.Packer(**{"buf_size": 1024} if msgpack.version >= (1, 1) else {})
    data: bytes = _of_thread.packer.pack(value)
    return data


def unpack(data: bytes, most: int) -> object:
    """Decode exactly one msgpack value, which the new line that Serf adds may follow."""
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
            raise Garbled("something follows the message") from None
        value = error.unpacked
    # The exceptions of msgpack for invalid data have no common base.
    except Exception as error:  # noqa: BLE001
        raise Garbled(f"not msgpack ({type(error).__name__})") from None
    return value
