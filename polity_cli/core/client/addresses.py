"""Looks up the addresses and tags of nodes in the local Serf agent's member list."""

from typing import NamedTuple

from polity_cli.core.transport.endpoint import Endpoint, tag_name
from polity_cli.serf.client import SerfClient


class Contact(NamedTuple):
    """A node's IP address and tags in Serf. `address` is None if Serf does not know the node."""

    address: str | None
    tags: dict[str, str]


def no_contact() -> Contact:
    """Return the contact of a vacant role, or of a node that Serf does not know."""
    return Contact(None, {})


def contacts(serf: SerfClient) -> dict[str, Contact]:
    """Return the contact of each node that Serf knows, alive or not. Raises SerfError."""
    return {
        member.name: Contact(
            member.addr, {name: value for name, value in member.tags.items() if not _has_token(name, value)}
        )
        for member in serf.members()
    }


def _has_token(name: str, value: str) -> bool:
    """Return whether this tag advertises the port of a `polity agent`, in any namespace.

    Such a tag contains a token, which must not leave the cluster.
    """
    return name.endswith(tag_name("")) and Endpoint.of(value) is not None
