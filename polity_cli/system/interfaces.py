"""The IP addresses of this machine, as the kernel lists them; see rtnetlink(7)."""

import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence number, port
_ADDRESS = struct.Struct("=BBBBI")  # family, prefix length, flags, scope, interface
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_RTM_NEWADDR, _RTM_GETADDR = 20, 22
_DUMP_REQUEST = 0x301
_IFA_ADDRESS, _IFA_LOCAL, _IFA_LABEL = 1, 2, 3
_SECONDARY, _DAD_FAILED, _DEPRECATED = 0x01, 0x08, 0x20
"""In IPv6 the first flag means temporary."""
_SCOPE_LINK = 253
_SIOCGIFFLAGS = 0x8913
_IFF_UP = 0x1
_ANY_PORT = 9


class OwnAddress(NamedTuple):
    """An address at which other machines may reach this one.

    `is_temporary`: the kernel will drop the address, which is deprecated or one of IPv6's privacy extensions.
    `may_float`: the address has no subnet of its own, like those that move from machine to machine.
    """

    host: str
    interface: str
    is_temporary: bool = False
    may_float: bool = False

    def __str__(self) -> str:
        return f"{self.host} ({self.interface})"


def own_addresses() -> list[OwnAddress]:
    """Return the addresses of the interfaces that are up, without loopback and link-local addresses.

    Returns none where netlink is forbidden.
    """
    with suppress(OSError):
        return [address for message in _dump() if (address := _parse(message))]
    return []


def lasting(addresses: list[OwnAddress]) -> list[OwnAddress]:
    """Return the addresses that will stay with this machine. One that may float counts only if all may."""
    permanent = [own for own in addresses if not own.is_temporary]
    return [own for own in permanent if not own.may_float] or permanent


def alternatives(host: str, addresses: list[OwnAddress]) -> list[OwnAddress]:
    """Return the lasting addresses that could serve in place of `host`, and might lead to other machines."""
    interface = next((own.interface for own in addresses if own.host == host), "")
    return [
        own
        for own in lasting(addresses)
        if own.host != host and (own.interface != interface or (":" in own.host) == (":" in host))
    ]


def source_towards(host: str) -> str:
    """Return the address from which this machine would send to an IP address; "" without a route."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.connect((host, _ANY_PORT))  # picks a route, and sends nothing
        return str(sock.getsockname()[0])
    return ""


def is_local(host: str) -> bool:
    """Whether this machine has an IP address."""
    if ":" in host:
        return source_towards(host) == host
    # Binding alone proves nothing, because machines with floating addresses often set ip_nonlocal_bind.
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((host, 0))
        sock.connect((host, _ANY_PORT))
        return bool(sock.getsockname()[0] == host)
    return False


def _dump() -> Iterator[bytes]:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        size = _HEADER.size + _ADDRESS.size
        kernel.send(_HEADER.pack(size, _RTM_GETADDR, _DUMP_REQUEST, 1, 0) + bytes(_ADDRESS.size))
        while True:
            for kind, message in _records(kernel.recv(65536), _HEADER):
                if kind != _RTM_NEWADDR:  # the end, or an error
                    return
                yield message


def _records(data: bytes, header: struct.Struct) -> Iterator[tuple[int, bytes]]:
    """Split messages or attributes into their types and contents. Each is padded to four bytes."""
    while data:
        length, kind, *_ = header.unpack_from(data)
        yield kind, data[header.size : length]
        data = data[length + -length % 4 :]


def _parse(message: bytes) -> OwnAddress | None:
    family, prefix, flags, scope, index = _ADDRESS.unpack_from(message)
    if family not in (socket.AF_INET, socket.AF_INET6) or scope >= _SCOPE_LINK or flags & _DAD_FAILED:
        return None
    if not (interface := _name_if_up(index)):
        return None
    attributes = dict(_records(message[_ADDRESS.size :], _ATTRIBUTE))
    # On a point-to-point link, IFA_ADDRESS is the other end.
    address = ip_address(attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS])
    label = os.fsdecode(attributes.get(_IFA_LABEL, b"").rstrip(b"\0"))
    is_secondary = bool(flags & _SECONDARY)
    return OwnAddress(
        str(address),
        label or interface,
        is_temporary=bool(flags & _DEPRECATED) or (is_secondary and address.version == 6),
        may_float=prefix == address.max_prefixlen or (is_secondary and address.version == 4),
    )


def _name_if_up(index: int) -> str:
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:  # it may just have gone
        name = socket.if_indextoname(index)
        answer = fcntl.ioctl(sock, _SIOCGIFFLAGS, os.fsencode(name).ljust(40, b"\0"))
        return name if struct.unpack_from("=H", answer, 16)[0] & _IFF_UP else ""
    return ""
