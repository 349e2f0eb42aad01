"""Messages on a byte stream: each has its length and a number in front, which the answer repeats."""

import struct

HEAD = struct.Struct(">II")
MAX_BYTES = 8 << 20
REPLY_BYTES = 1 << 20
"""The length of an answer with some 10,000 roles. A longer list takes several."""


def frame(number: int, data: bytes) -> bytes:
    return HEAD.pack(len(data), number) + data


def take_frame(received: bytearray, most: int = MAX_BYTES) -> tuple[int, bytes] | None:
    """Remove the first message from `received` and return its number and bytes; None if it is incomplete.

    Raises ValueError as soon as its head announces more than `most` bytes.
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
