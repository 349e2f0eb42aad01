"""Encodes a voter list (a *record*) as a delta from an earlier one, which most voters already have.

Records of a hundred voters often differ by only one or two voters, and a joint record contains nearly every
voter twice. A delta is a msgpack array of pieces: bytes to append, and pairs `[offset, length]` to copy from
the base. The receiver checks the digest of the result, so a delta need not be trusted.
"""

import msgpack

from polity_cli.core.wire.codec import MAX_PAGES, PAGE_BYTES
from polity_cli.core.wire.fields import Garbled, pack

_MIN_COPY_BYTES = 8
"""Copying a shorter piece would save nothing."""


def delta_of(base: bytes, data: bytes) -> bytes:
    """Return a delta that turns `base` into `data`; not necessarily the shortest."""
    offsets: dict[bytes, int] = {}
    for at in range(len(base) - _MIN_COPY_BYTES, -1, -1):
        offsets[base[at : at + _MIN_COPY_BYTES]] = at
    pieces: list[bytes | list[int]] = []
    covered = at = 0
    while at < len(data):
        offset = offsets.get(data[at : at + _MIN_COPY_BYTES])
        if offset is None:
            at += 1
            continue
        length = _MIN_COPY_BYTES
        while (
            at + length < len(data)
            and offset + length < len(base)
            and data[at + length] == base[offset + length]
        ):
            length += 1
        if covered < at:
            pieces.append(data[covered:at])
        pieces.append([offset, length])
        covered = at = at + length
    if covered < at:
        pieces.append(data[covered:])
    return pack(pieces)


def apply(base: bytes, delta: bytes) -> bytes:
    """Apply a delta to `base`. Raises Garbled if the delta is invalid or the result is too long."""
    try:
        pieces = msgpack.unpackb(delta, max_array_len=PAGE_BYTES)
    except Exception as error:  # noqa: BLE001 - the exceptions of msgpack have no common base
        raise Garbled(f"not a delta ({type(error).__name__})") from None
    if type(pieces) is not list:
        raise Garbled("not a delta")
    result = bytearray()
    for piece in pieces:
        match piece:
            case bytes():
                result += piece
            case [int(at), int(length)] if at >= 0 and length > 0 and at + length <= len(base):
                result += base[at : at + length]
            case _:
                raise Garbled("a delta with an invalid piece")
        if len(result) > MAX_PAGES * PAGE_BYTES:
            raise Garbled("a delta whose result is too long")
    return bytes(result)
