"""Encodes and decodes Serf's RPC, and checks the arguments of requests.

Every message is a msgpack map, the header, optionally followed by a second value, the body. Nothing marks the
end of a message, and the header does not say whether a body follows (see `connection.py`). `Decoder` splits
the byte stream into values. To bound its memory it rejects what no Serf agent would send: the first byte must
start a map, and lengths, nesting and the buffer are limited.

Strings are usually UTF-8, but Serf does not guarantee that. Other bytes are decoded as surrogates and sent
back unchanged.
"""

from collections.abc import Iterable, Iterator

import msgpack

from polity_cli.errors import BadInput, SerfProtocolError

MAX_ANSWER_BYTES = 32 * 1024 * 1024
"""The size limit of a reply, which is enough for 50,000 members with full tags."""
MAX_TEXT_BYTES = 16 * 1024 * 1024
MAX_ITEMS = 1 << 16
"""The length limit of a list or map. msgpack allocates a list up front, at up to 1,024 nesting levels."""

UINT64_MAX = (1 << 64) - 1


class Decoder:
    """Splits the bytes of a connection into msgpack values."""

    def __init__(self) -> None:
        self._is_first_read = True
        self._unpacker = msgpack.Unpacker(
            raw=False,
            unicode_errors="surrogateescape",
            strict_map_key=False,
            max_buffer_size=MAX_ANSWER_BYTES,
            max_str_len=MAX_TEXT_BYTES,
            max_bin_len=MAX_TEXT_BYTES,
            max_array_len=MAX_ITEMS,
            max_map_len=MAX_ITEMS,
            max_ext_len=1024,
        )

    def feed(self, data: bytes) -> Iterator[object]:
        """Yield the values that these bytes complete. Raises SerfProtocolError after the last valid one."""
        if self._is_first_read and data:
            self._is_first_read = False
            # Other protocols, such as HTTP, SSH and TLS, may start with a byte that msgpack reads as the
            # prefix of a long string. The client would then wait for the rest of that string and time out.
            if not (0x80 <= data[0] <= 0x8F or data[0] in (0xDE, 0xDF)):
                raise SerfProtocolError(f"not Serf's RPC: the first bytes are {data[:24]!r}")
        try:
            self._unpacker.feed(data)
            yield from self._unpacker
        except (msgpack.UnpackException, ValueError, TypeError, OverflowError, RecursionError) as error:
            reason = str(error) or type(error).__name__
            raise SerfProtocolError(f"not Serf's RPC: undecodable msgpack ({reason[:120]})") from None


def encode(*values: object) -> bytes:
    """Encode values one after the other as msgpack. Raises BadInput if msgpack cannot encode a value."""
    try:
        return b"".join(msgpack.packb(value, unicode_errors="surrogateescape") for value in values)
    except (TypeError, ValueError, OverflowError) as error:
        raise BadInput(f"this cannot be sent to Serf: {error}") from None


def parse_header(value: object) -> tuple[int, str] | None:
    """Return `(seq, error)` if the value is a header, else None. No body looks like a header."""
    if type(value) is dict:
        seq, error = value.get("Seq"), value.get("Error")
        if type(seq) is int and seq >= 0 and type(error) is str:
            return seq, error
    return None


# These checks raise BadInput. Serf itself ignores an unknown key in a request, and closes the connection
# after a value of the wrong type, so the caller would not learn which argument was wrong.


def check_text(name: str, value: object) -> str:
    """Return the value if it is a string."""
    if type(value) is str:
        return value
    if isinstance(value, str):
        return str(value)
    raise BadInput(f"{name} must be a string, not {type(value).__name__}")


def check_bytes(name: str, value: object) -> bytes:
    """Return the value as bytes. A string is refused, because only the caller knows its encoding."""
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise BadInput(f"{name} must be bytes, not {type(value).__name__}")


def check_texts(name: str, values: Iterable[str]) -> list[str]:
    """Return a list of strings. A single string is refused, because it would be split into characters."""
    if isinstance(values, str | bytes):
        raise BadInput(f"{name} must be a list of strings, not a single string")
    try:
        texts = list(values)
    except TypeError:
        raise BadInput(f"{name} must be a list of strings, not {type(values).__name__}") from None
    return [check_text(f"each of {name}", value) for value in texts]


def check_text_map(name: str, values: dict[str, str] | None) -> dict[str, str]:
    """Return a dict from strings to strings. None becomes an empty dict."""
    if values is None:
        return {}
    if not isinstance(values, dict):
        raise BadInput(f"{name} must be a dict, not {type(values).__name__}")
    return {
        check_text(f"a name in {name}", key): check_text(f"{name} {key!r}", text)
        for key, text in values.items()
    }


def check_int(name: str, value: object, low: int, high: int) -> int:
    """Return the value if it is an int from `low` to `high`."""
    if type(value) is int and low <= value <= high:
        return value
    raise BadInput(f"{name} must be a whole number from {low} to {high}, not {value!r}")


def check_bool(name: str, value: object) -> bool:
    """Return the value if it is a bool."""
    if type(value) is bool:
        return value
    raise BadInput(f"{name} must be true or false, not {value!r}")
