"""Reads an HTTP request, as far as a server needs it whose answers depend on the path alone."""

from typing import NamedTuple
from urllib.parse import unquote_to_bytes, urlsplit

METHODS = ("GET", "HEAD", "OPTIONS")


class BadRequest(Exception):
    """A request that gets an error."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class Request(NamedTuple):
    """`path` is as sent, without the query. `folder` is its beginning, such as `/role/`, and `name` the rest,
    decoded."""

    method: str
    path: str
    folder: str
    name: str


def parse(head: bytes) -> Request:
    """Return the request in the first line of a head. Raises BadRequest."""
    words = head.partition(b"\r\n")[0].decode("latin-1").split(" ")
    if len(words) != 3 or not words[2].startswith("HTTP/1.") or not words[1]:
        raise BadRequest(400, "the first line is not that of an HTTP/1.1 request")
    method, target, _ = words
    if method not in METHODS:
        raise BadRequest(405, f"{method} is not possible: this only answers {', '.join(METHODS)}")
    path = _path(target)
    first, slash, name = path[1:].partition("/")
    return Request(method, path, f"/{first}{slash}", _decoded(name))


def _path(target: str) -> str:
    if target.lower().startswith(("http://", "https://")):  # as sent to proxies
        try:
            return urlsplit(target).path or "/"
        except ValueError:
            raise BadRequest(400, "the address is not valid") from None
    return target.partition("?")[0]


def _decoded(text: str) -> str:
    """Return a part of a path without percent signs. Raises BadRequest."""
    try:
        return unquote_to_bytes(text.encode("latin-1")).decode()
    except UnicodeDecodeError:
        raise BadRequest(400, "the path is not in UTF-8") from None
