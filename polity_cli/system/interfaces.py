"""Lists and changes this machine's IP addresses through rtnetlink(7)."""

import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from typing import NamedTuple, override

_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence number, port
_ADDRESS = struct.Struct("=BBBBI")  # family, prefix length, flags, scope, interface
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_LINK = struct.Struct("=BxHiII")  # family, type, index, flags, changed flags
_ROUTE = struct.Struct("=BBxxBBBB4x")  # family, prefix length, table, protocol, scope, type

_ERROR = 2
_RTM_NEWLINK = 16
_RTM_DELLINK = 17
_RTM_GETLINK = 18
_RTM_SETLINK = 19
_RTM_NEWADDR = 20
_RTM_DELADDR = 21
_RTM_GETADDR = 22
_RTM_NEWROUTE = 24
_RTM_GETROUTE = 26

_REQUEST = 0x1
_ACKNOWLEDGED_REQUEST = 0x5
_CREATE_OR_REPLACE = 0x500
_DUMP_REQUEST = 0x301
_LINK_AND_ADDRESS_GROUPS = 0x111

_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IFA_LABEL = 3
_IFA_CACHEINFO = 6
_IFA_FLAGS = 8
_IFA_RT_PRIORITY = 9
_IFLA_IFNAME = 3
_IFLA_LINKINFO = 18
_IFLA_INFO_KIND = 1
_IFLA_AF_SPEC = 26
_IFLA_INET_CONF = 1
_DEVCONF_PROMOTE_SECONDARIES = 20
_RTA_DST = 1
_RTA_OIF = 4
_RTA_PRIORITY = 6
_RTA_PREFSRC = 7

_SECONDARY = 0x01
"""In IPv6 this flag means temporary."""
_NO_DAD = 0x02
_DAD_FAILED = 0x08
_DEPRECATED = 0x20
_PERMANENT = 0x80
_NO_PREFIX_ROUTE = 0x200

_MAIN_TABLE = 254
_RTPROT_KERNEL = 2
"""Network managers leave routes of this origin alone."""
_UNICAST = 1
_SCOPE_LINK = 253
_SIOCGIFFLAGS = 0x8913
_IFF_UP = 0x1
_IFF_RUNNING = 0x40

_VIRTUAL_IP_METRIC = struct.pack("=I", 65000)
"""Marks the addresses added by `assign` (Linux 4.18+), and ranks their routes below the machine's own."""
FOR_EVER = 0xFFFFFFFF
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

    @override
    def __str__(self) -> str:
        return f"{self.host} ({self.interface})"


class Assigned(NamedTuple):
    """An address on the interface with the index `interface`."""

    address: IPv4Interface | IPv6Interface
    interface: int
    is_permanent: bool = False
    is_virtual_ip: bool = False
    """Whether `assign` has set it."""
    is_global: bool = True


class LinkEvents:
    """Receives kernel notifications about changed links and addresses. Raises OSError."""

    def __init__(self) -> None:
        self._kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        self._kernel.bind((0, _LINK_AND_ADDRESS_GROUPS))
        self.switched_off: set[str] = set()
        """The interfaces that were administratively taken down. The caller may clear this set."""

    def fileno(self) -> int:
        return self._kernel.fileno()

    def read(self) -> bool:
        """Return whether anything but `assign` has made a change since the last call. Never waits."""
        has_changed = False
        while True:
            try:
                data = self._kernel.recv(65536, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return has_changed
            except OSError:  # the kernel has dropped messages
                return True
            for kind, message in _records(data, _HEADER):
                if kind in (_RTM_NEWLINK, _RTM_DELLINK):
                    self._note_link(message)
                has_changed |= kind != _RTM_NEWADDR or not _assigned_in(message).is_virtual_ip

    def _note_link(self, message: bytes) -> None:
        *_, flags, _ = _LINK.unpack_from(message)
        if not flags & _IFF_UP:
            attributes = dict(_records(message[_LINK.size :], _ATTRIBUTE))
            self.switched_off.add(os.fsdecode(attributes.get(_IFLA_IFNAME, b"").rstrip(b"\0")))

    def close(self) -> None:
        self._kernel.close()


def assigned() -> list[Assigned]:
    """Return all addresses in the kernel's order, including those of interfaces that are down. Raises
    OSError."""
    return [
        _assigned_in(message)
        for message in _dump_addresses()
        if message[0] in (socket.AF_INET, socket.AF_INET6)
    ]


def _assigned_in(message: bytes) -> Assigned:
    _, prefix, flags, scope, index = _ADDRESS.unpack_from(message)
    attributes = dict(_records(message[_ADDRESS.size :], _ATTRIBUTE))
    return Assigned(
        ip_interface((attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS], prefix)),
        index,
        is_permanent=bool(flags & _PERMANENT),
        is_virtual_ip=attributes.get(_IFA_RT_PRIORITY) == _VIRTUAL_IP_METRIC,
        is_global=scope == 0,
    )


def assign(address: IPv4Interface | IPv6Interface, interface: int, lifetime_s: int) -> None:
    """Add an address that is usable at once, or renew its lifetime. Raises OSError.

    The machine's own connections must not use it as their source address, so it gets no route, and in IPv6 it
    is deprecated.
    """
    _assign(address, interface, lifetime_s, _NO_PREFIX_ROUTE)


def assign_with_route(address: IPv4Interface | IPv6Interface, interface: int, lifetime_s: int) -> None:
    """Assign an address with its prefix, and a route to the subnet that expires with it. Raises OSError.

    In IPv4, the prefix makes it the source of the routes through a gateway in that subnet.
    """
    if address.version == 6:
        _assign(address, interface, lifetime_s, 0)
        return
    assign(address, interface, lifetime_s)
    subnet = address.network
    head = _ROUTE.pack(socket.AF_INET, subnet.prefixlen, _MAIN_TABLE, _RTPROT_KERNEL, _SCOPE_LINK, _UNICAST)
    attributes = {
        _RTA_DST: subnet.network_address.packed,
        _RTA_OIF: struct.pack("=I", interface),
        _RTA_PRIORITY: _VIRTUAL_IP_METRIC,
        _RTA_PREFSRC: address.packed,
    }
    _request(_RTM_NEWROUTE, _CREATE_OR_REPLACE, head, attributes)


def promote_secondaries(interface: int) -> None:
    """Make an interface keep its secondary IPv4 addresses if the primary is removed. Raises OSError."""
    setting = _attribute(_DEVCONF_PROMOTE_SECONDARIES, struct.pack("=I", 1))
    of_ipv4 = _attribute(socket.AF_INET, _attribute(_IFLA_INET_CONF, setting))
    _request(_RTM_SETLINK, 0, _LINK.pack(socket.AF_UNSPEC, 0, interface, 0, 0), {_IFLA_AF_SPEC: of_ipv4})


def as_virtual_ip(address: IPv4Interface | IPv6Interface) -> IPv4Interface | IPv6Interface:
    """Return the address in a form that does not disturb the machine's own addresses: a /32 in IPv4.

    With the subnet's prefix, it would become the subnet's primary address at a restart of the network. The
    machine's own address would come back as a secondary one, without a route, and vanish with the primary.
    """
    return IPv4Interface(address.ip) if address.version == 4 else address


def _assign(address: IPv4Interface | IPv6Interface, interface: int, lifetime_s: int, flags: int) -> None:
    preferred_s = lifetime_s
    if address.version == 6:
        preferred_s = 0
        flags |= _NO_DAD
    attributes = {
        _IFA_CACHEINFO: struct.pack("=II8x", preferred_s, lifetime_s),
        _IFA_FLAGS: struct.pack("=I", flags),
        _IFA_RT_PRIORITY: _VIRTUAL_IP_METRIC,
    }
    _change_address(_RTM_NEWADDR, _CREATE_OR_REPLACE, Assigned(address, interface), attributes)


def unassign(entry: Assigned) -> None:
    """Remove an address. If the IP is assigned more than once, the prefix selects which. Raises OSError."""
    try:
        _change_address(_RTM_DELADDR, 0, entry, {_IFA_ADDRESS: entry.address.packed})
    except OSError:  # on a point-to-point link, IFA_ADDRESS is the other end
        _change_address(_RTM_DELADDR, 0, entry, {})


def has_link(interface: int) -> bool:
    return bool(_name_if_up(interface, _IFF_RUNNING))


def is_unplugged(name: str) -> bool:
    """Return whether the named interface is administratively up but has no link."""
    try:
        interface = socket.if_nametoindex(name)
    except OSError:
        return False
    return bool(_name_if_up(interface)) and not has_link(interface)


def _change_address(kind: int, flags: int, entry: Assigned, attributes: dict[int, bytes]) -> None:
    family = socket.AF_INET6 if entry.address.version == 6 else socket.AF_INET
    head = _ADDRESS.pack(family, entry.address.network.prefixlen, 0, 0, entry.interface)
    _request(kind, flags, head, {_IFA_LOCAL: entry.address.packed, **attributes})


def _request(kind: int, flags: int, head: bytes, attributes: dict[int, bytes]) -> None:
    body = head
    for key, value in attributes.items():
        body += _attribute(key, value)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(body), kind, flags | _ACKNOWLEDGED_REQUEST, 1, 0) + body)
        _raise_on_error(kernel.recv(65536)[_HEADER.size :])


def _attribute(key: int, value: bytes) -> bytes:
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), key) + value


def _raise_on_error(answer: bytes) -> None:
    if number := -struct.unpack_from("=i", answer)[0]:
        raise OSError(number, os.strerror(number))


def own_addresses() -> list[OwnAddress]:
    """Return the addresses of the interfaces that are up, without loopback and link-local addresses.

    The list is empty where netlink is forbidden.
    """
    with suppress(OSError):
        return [address for message in _dump_addresses() if (address := _parse_own_address(message))]
    return []


def lasting(addresses: list[OwnAddress]) -> list[OwnAddress]:
    """Return the machine's permanent addresses, excluding possible virtual IPs unless there are no others."""
    permanent = [own for own in addresses if not own.is_temporary]
    return [own for own in permanent if not own.may_float] or permanent


def alternatives(host: str, addresses: list[OwnAddress]) -> list[OwnAddress]:
    """Return the permanent addresses that could replace `host`, and might reach different machines."""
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


def interface_towards(host: str) -> str:
    """Return the interface through which this machine would send to an IP address; "" without a route."""
    with suppress(OSError, ValueError, KeyError):
        address = ip_address(host)
        family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
        head = _ROUTE.pack(family, address.max_prefixlen, 0, 0, 0, 0)
        route = _look_up(_RTM_GETROUTE, head, _attribute(_RTA_DST, address.packed))
        return socket.if_indextoname(*struct.unpack("=I", route[_RTA_OIF]))
    return ""


def link_kind(interface: str) -> str:
    """Return the type of a virtual interface, such as "wireguard"; "" for hardware, or if it is unknown."""
    with suppress(OSError, KeyError):
        link = _look_up(_RTM_GETLINK, _LINK.pack(socket.AF_UNSPEC, 0, socket.if_nametoindex(interface), 0, 0))
        details = dict(_records(link[_IFLA_LINKINFO], _ATTRIBUTE))
        return details[_IFLA_INFO_KIND].rstrip(b"\0").decode()
    return ""


def _look_up(kind: int, head: bytes, attributes: bytes = b"") -> dict[int, bytes]:
    """Ask the kernel for one route or link, and return its attributes. Raises OSError."""
    body = head + attributes
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST, 1, 0) + body)
        answer_kind, message = next(_records(kernel.recv(65536), _HEADER))
    if answer_kind == _ERROR:
        _raise_on_error(message)
    return dict(_records(message[len(head) :], _ATTRIBUTE))


def is_local(host: str) -> bool:
    """Return whether the IP address `host` belongs to this machine."""
    if ":" in host:
        return source_towards(host) == host
    # Binding alone proves nothing, because machines with virtual IPs often set ip_nonlocal_bind.
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind((host, 0))
        sock.connect((host, _ANY_PORT))
        return bool(sock.getsockname()[0] == host)
    return False


def _dump_addresses() -> Iterator[bytes]:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        size = _HEADER.size + _ADDRESS.size
        kernel.send(_HEADER.pack(size, _RTM_GETADDR, _DUMP_REQUEST, 1, 0) + bytes(_ADDRESS.size))
        while True:
            for kind, message in _records(kernel.recv(65536), _HEADER):
                if kind == _ERROR:
                    _raise_on_error(message)
                if kind != _RTM_NEWADDR:
                    return
                yield message


def _records(data: bytes, header: struct.Struct) -> Iterator[tuple[int, bytes]]:
    """Split messages or attributes into their types and contents. Each is padded to four bytes."""
    while data:
        length, kind, *_ = header.unpack_from(data)
        yield kind, data[header.size : length]
        data = data[length + -length % 4 :]


def _parse_own_address(message: bytes) -> OwnAddress | None:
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
    is_virtual_ip = attributes.get(_IFA_RT_PRIORITY) == _VIRTUAL_IP_METRIC
    return OwnAddress(
        str(address),
        label or interface,
        is_temporary=bool(flags & _DEPRECATED) or (is_secondary and address.version == 6),
        may_float=is_virtual_ip or prefix == address.max_prefixlen or (is_secondary and address.version == 4),
    )


def _name_if_up(index: int, flag: int = _IFF_UP) -> str:
    # The interface may have just been removed.
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        name = socket.if_indextoname(index)
        answer = fcntl.ioctl(sock, _SIOCGIFFLAGS, os.fsencode(name).ljust(40, b"\0"))
        return name if struct.unpack_from("=H", answer, 16)[0] & flag else ""
    return ""
