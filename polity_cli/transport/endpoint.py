"""Where an agent can be reached: by other agents at a port, which a tag in Serf publishes, and by the
processes of its own node at a unix socket."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from polity_cli.serf.client import SerfClient


class Endpoint(NamedTuple):
    """How to reach an agent: the value of its tag. Without a host, use the address that Serf shows."""

    port: int
    token: str
    fingerprint: str
    host: str = ""

    def __str__(self) -> str:
        text = f"{self.port}:{self.token}:{self.fingerprint}"
        return f"{text}:{self.host}" if self.host else text

    @classmethod
    def of(cls, tag: str) -> "Endpoint | None":
        """The endpoint in a tag; None if this version cannot read it."""
        port, token, fingerprint, host = (*tag.split(":", 3), "", "", "", "")[:4]
        good = port.isascii() and port.isdigit() and 0 < int(port) < 65536 and token and fingerprint
        return cls(int(port), token, fingerprint, host) if good else None


def tag_name(namespace: str) -> str:
    """The name of the tag. It contains the namespace, since a node may run an agent for each of several."""
    return f"{namespace}-direct"


def withdraw(serf: SerfClient, namespace: str, node: str) -> None:
    """Remove the tag that an earlier agent of this node has left. Raises SerfError."""
    tag = tag_name(namespace)
    if any(member.name == node and tag in member.tags for member in serf.members()):
        serf.tags(delete=[tag])


@contextmanager
def socket_address(path: str) -> Iterator[str]:
    """An address for the unix socket at `path`, which may be longer than the 108 bytes of an address."""
    folder, name = os.path.split(path)
    directory = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{name}"
    finally:
        os.close(directory)
