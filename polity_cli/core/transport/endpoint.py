"""Describes an agent's addresses: the TCP port that it publishes in a Serf tag, and its unix socket."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple, override

from polity_cli.serf.client import SerfClient


class Endpoint(NamedTuple):
    """The value of an agent's tag. An empty host means the node's address in Serf."""

    port: int
    token: str
    fingerprint: str
    host: str = ""

    @override
    def __str__(self) -> str:
        text = f"{self.port}:{self.token}:{self.fingerprint}"
        return f"{text}:{self.host}" if self.host else text

    @classmethod
    def of(cls, tag: str) -> Endpoint | None:
        """Parse the value of a tag. Returns None if this version cannot read it."""
        port, token, fingerprint, host = (*tag.split(":", 3), "", "", "", "")[:4]
        is_valid = port.isascii() and port.isdigit() and 0 < int(port) < 65536 and token and fingerprint
        return cls(int(port), token, fingerprint, host) if is_valid else None


class Peer(NamedTuple):
    """The address of another agent: the host to connect to, and the endpoint from its tag."""

    host: str
    endpoint: Endpoint


def tag_name(namespace: str) -> str:
    """Return the tag's name. It contains the namespace, because a node may run one agent per namespace."""
    return f"{namespace}-direct"


def events_tag(namespace: str) -> str:
    """Return the name of the tag with which a node asks for all announcements as Serf events."""
    return f"{namespace}-events"


def peers_of(serf: SerfClient, namespace: str) -> dict[str, Peer]:
    """Return the agents that have published an endpoint, by node. Raises SerfError."""
    endpoints = ((member, Endpoint.of(member.tags.get(tag_name(namespace), ""))) for member in serf.members())
    return {
        member.name: Peer(endpoint.host or member.addr, endpoint)
        for member, endpoint in endpoints
        if endpoint is not None
    }


@contextmanager
def socket_address(path: str) -> Iterator[str]:
    """Yield a short name for an existing socket or directory. A socket's address has 108 bytes at most."""
    descriptor = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)
