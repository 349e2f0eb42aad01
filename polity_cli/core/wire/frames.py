"""Frames messages on a byte stream. The header has the length and a request number that the reply repeats."""

import struct

HEAD = struct.Struct(">II")
MAX_BYTES = 8 << 20
REPLY_BYTES = 1 << 20
"""Room for a reply with some 10,000 roles. A longer list takes several replies."""


def frame(number: int, data: bytes) -> bytes:
    return HEAD.pack(len(data), number) + data


def take_frame(received: bytearray, most: int = MAX_BYTES) -> tuple[int, bytes] | None:
    """Remove the first message from `received` and return its number and bytes; None if it is incomplete.

    Raises ValueError as soon as the header declares more than `most` bytes.
    """
    if len(received) < HEAD.size:
        return None
    size, number = HEAD.unpack_from(received)
    if size > most:
        raise ValueError(f"{size} bytes, {most} at most")
    end = HEAD.size + size
    if len(received) < end:
        return None
    data = bytes(received[HEAD.size : end])
    del received[:end]
    return number, data
