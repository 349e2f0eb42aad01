"""The IP addresses of this machine, as the kernel lists and changes them; see rtnetlink(7)."""

import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from typing import NamedTuple

_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence number, port
_ADDRESS = struct.Struct("=BBBBI")  # family, prefix length, flags, scope, interface
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_ERROR, _RTM_NEWADDR, _RTM_DELADDR, _RTM_GETADDR = 2, 20, 21, 22
_ACKNOWLEDGED_REQUEST, _CREATE_OR_REPLACE = 0x5, 0x500
_IFA_CACHEINFO, _IFA_FLAGS = 6, 8
_NO_DAD, _PERMANENT, _NO_PREFIX_ROUTE = 0x02, 0x80, 0x200
_DUMP_REQUEST = 0x301
_IFA_ADDRESS, _IFA_LOCAL, _IFA_LABEL = 1, 2, 3
_SECONDARY, _DAD_FAILED, _DEPRECATED = 0x01, 0x08, 0x20
"""In IPv6 the first flag means temporary."""
_SCOPE_LINK = 253
_SIOCGIFFLAGS = 0x8913
_IFF_UP, _IFF_RUNNING = 0x1, 0x40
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


class Assigned(NamedTuple):
    """An address on the interface with the index `card`."""

    address: IPv4Interface | IPv6Interface
    card: int
    is_permanent: bool = False


def assigned() -> list[Assigned]:
    """Return all addresses, also those of interfaces that are down. Raises OSError."""
    found = []
    for message in _dump():
        family, prefix, flags, _, index = _ADDRESS.unpack_from(message)
        if family in (socket.AF_INET, socket.AF_INET6):
            attributes = dict(_records(message[_ADDRESS.size :], _ATTRIBUTE))
            address = ip_interface((attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS], prefix))
            found.append(Assigned(address, index, bool(flags & _PERMANENT)))
    return found


def assign(address: IPv4Interface | IPv6Interface, card: int, lifetime_s: int) -> None:
    """Add an address that is usable at once, or renew its lifetime. Raises OSError.

    The machine's own connections must not come from it. So it gets no route, and in IPv6 it is deprecated.
    """
    preferred_s, flags = (0, _NO_DAD) if address.version == 6 else (lifetime_s, 0)
    attributes = {
        _IFA_CACHEINFO: struct.pack("=II8x", preferred_s, lifetime_s),
        _IFA_FLAGS: struct.pack("=I", flags | _NO_PREFIX_ROUTE),
    }
    _change(_RTM_NEWADDR, _CREATE_OR_REPLACE, Assigned(address, card), attributes)


def unassign(it: Assigned) -> None:
    """Raises OSError."""
    _change(_RTM_DELADDR, 0, it, {})


def has_link(card: int) -> bool:
    return bool(_name_if_up(card, _IFF_RUNNING))


def _change(kind: int, flags: int, it: Assigned, attributes: dict[int, bytes]) -> None:
    family = socket.AF_INET6 if it.address.version == 6 else socket.AF_INET
    body = _ADDRESS.pack(family, it.address.network.prefixlen, 0, 0, it.card)
    for key, value in {_IFA_LOCAL: it.address.packed, **attributes}.items():
        body += _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), key) + value
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(body), kind, flags | _ACKNOWLEDGED_REQUEST, 1, 0) + body)
        _check(kernel.recv(65536)[_HEADER.size :])


def _check(answer: bytes) -> None:
    if number := -struct.unpack_from("=i", answer)[0]:
        raise OSError(number, os.strerror(number))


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
                if kind == _ERROR:
                    _check(message)
                if kind != _RTM_NEWADDR:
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


def _name_if_up(index: int, flag: int = _IFF_UP) -> str:
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:  # it may just have gone
        name = socket.if_indextoname(index)
        answer = fcntl.ioctl(sock, _SIOCGIFFLAGS, os.fsencode(name).ljust(40, b"\0"))
        return name if struct.unpack_from("=H", answer, 16)[0] & flag else ""
    return ""
