"""Parses and resolves the node addresses that users enter."""

import socket
from typing import NamedTuple, override

from polity_cli.errors import BadInput
from polity_cli.serf.config import GOSSIP_PORT
from polity_cli.serf.connection import format_address, parse_address


class GossipAddress(NamedTuple):
    host: str
    port: int = GOSSIP_PORT

    @override
    def __str__(self) -> str:
        return format_address(self.host, self.port)

    @property
    def short(self) -> str:
        """The address as a user would type it."""
        return self.host if self.port == GOSSIP_PORT else str(self)


def parse(text: str) -> GossipAddress:
    """Parse HOST or HOST:PORT. Raises BadInput."""
    try:
        return GossipAddress(*parse_address(text, GOSSIP_PORT))
    except BadInput:
        raise BadInput(
            f"{text!r} is not an address",
            hint="use a host name or an address such as 10.0.0.1, 10.0.0.1:7946 or [fd00::1]:7946",
        ) from None


def resolve(address: GossipAddress) -> GossipAddress:
    """Replace a host name by its IP address, IPv4 first. Raises BadInput."""
    try:
        address_info = socket.getaddrinfo(*address, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        raise BadInput(f"cannot look up {address.host}: {error}", hint="use its IP address instead") from None
    return GossipAddress(str(min(address_info, key=lambda entry: entry[0])[4][0]), address.port)
