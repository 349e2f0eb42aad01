"""The addresses of this machine."""

import fcntl
import socket
from contextlib import suppress
from typing import NamedTuple

from polity_cli.errors import BadInput
from polity_cli.serf.connection import parse_address

SERF_PORT = 7946
_SIOCGIFADDR = 0x8915
_ELSEWHERE = ("192.0.2.1", "2001:db8::1")
"""Reserved for documentation, so only a default route leads there."""


class Address(NamedTuple):
    host: str
    port: int = SERF_PORT

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def short(self) -> str:
        """The address as a user would type it."""
        return self.host if self.port == SERF_PORT else str(self)


def parse(text: str) -> Address:
    """Parse HOST or HOST:PORT. Raises BadInput."""
    try:
        return Address(*parse_address(text, SERF_PORT))
    except BadInput:
        raise BadInput(
            f"{text!r} is not an address", hint="write 10.0.0.1, 10.0.0.1:7946, [fd00::1]:7946 or a host name"
        ) from None


def resolve(address: Address) -> Address:
    """Replace a host name by its IP address, IPv4 first. Raises BadInput."""
    try:
        found = socket.getaddrinfo(*address, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        raise BadInput(f"cannot look up {address.host}: {error}", hint="give its IP address") from None
    return Address(str(min(found, key=lambda entry: entry[0])[4][0]), address.port)


def source_towards(host: str) -> str:
    """Return the address from which this machine would send to an IP address; "" without a route."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.connect((host, SERF_PORT))  # picks a route, and sends nothing
        return str(sock.getsockname()[0])
    return ""


def is_local(host: str) -> bool:
    """Whether this machine has an IP address."""
    if ":" in host:
        return source_towards(host) == host
    # Binding alone proves nothing, because machines with floating addresses often set ip_nonlocal_bind.
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((host, 0))
        sock.connect((host, SERF_PORT))
        return bool(sock.getsockname()[0] == host)
    return False


def main_address() -> str:
    """Return the address of the default route, or else the only address. Raises BadInput."""
    if routed := next(filter(None, map(source_towards, _ELSEWHERE)), ""):
        return routed
    found = _interface_addresses()
    if len(found) != 1:
        raise BadInput(
            f"this machine has no default route, and these addresses: {', '.join(found) or 'none'}",
            hint="name the address at which the other nodes reach this one with --address",
        )
    return found[0]


def _interface_addresses() -> list[str]:
    found = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for _, name in socket.if_nameindex():
            with suppress(OSError):  # the interface has no IPv4 address
                request = fcntl.ioctl(sock, _SIOCGIFADDR, name.encode().ljust(40, b"\0"))
                found.append(socket.inet_ntoa(request[20:24]))
    return [host for host in found if not host.startswith("127.")]
