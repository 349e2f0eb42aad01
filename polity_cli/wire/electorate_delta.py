"""Encodes a record of the electorate as its difference from another record, which most voters already hold.

Records of a hundred voters often differ by only one or two, and a joint record contains nearly every voter
twice. A delta is a msgpack array of pieces: bytes to add, and pairs `[at, length]` to copy from the other
record. The result is checked by its digest, so a delta need not be trusted.
"""

import msgpack

from polity_cli.wire.codec import MAX_PAGES, PAGE_BYTES, Garbled

_LEAST = 8
"""The shortest piece to copy. To copy less would save nothing."""


def delta_of(base: bytes, data: bytes) -> bytes:
    """The delta that turns `base` into `data`. There may be a shorter one."""
    places: dict[bytes, int] = {}
    for at in range(len(base) - _LEAST, -1, -1):
        places[base[at : at + _LEAST]] = at
    pieces: list[bytes | list[int]] = []
    added = at = 0
    while at < len(data):
        found = places.get(data[at : at + _LEAST])
        if found is None:
            at += 1
            continue
        length = _LEAST
        while (
            at + length < len(data)
            and found + length < len(base)
            and data[at + length] == base[found + length]
        ):
            length += 1
        if added < at:
            pieces.append(data[added:at])
        pieces.append([found, length])
        added = at = at + length
    if added < at:
        pieces.append(data[added:])
    packed: bytes = msgpack.packb(pieces)
    return packed


def apply(base: bytes, delta: bytes) -> bytes:
    """Apply a delta to `base`. Raises Garbled if it is invalid or its result too long."""
    try:
        pieces = msgpack.unpackb(delta, max_array_len=PAGE_BYTES)
    except Exception as error:  # noqa: BLE001 - the exceptions of msgpack have no common base
        raise Garbled(f"not a delta ({type(error).__name__})") from None
    if type(pieces) is not list:
        raise Garbled("not a delta")
    made = bytearray()
    for piece in pieces:
        match piece:
            case bytes():
                made += piece
            case [int(at), int(length)] if at >= 0 and length > 0 and at + length <= len(base):
                made += base[at : at + length]
            case _:
                raise Garbled("a delta with an invalid piece")
        if len(made) > MAX_PAGES * PAGE_BYTES:
            raise Garbled("a delta whose result is too long")
    return bytes(made)
