"""Announces IP addresses on an Ethernet segment, and probes whether another machine is using one."""

import select
import socket
import struct
from collections import defaultdict
from collections.abc import Collection
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv6Address

from polity_cli.system.clock import Deadline

IP = IPv4Address | IPv6Address

_ETHERNET = 1
_IPV4 = 0x800
_ARP = 0x806
_ARP_REQUEST = struct.pack("!HHBBH", _ETHERNET, _IPV4, 6, 4, 1)
_ARP_SENDER = struct.Struct("!8x6s4s")
_BROADCAST = b"\xff" * 6

_DISCOVERY = struct.Struct("!BxxxI16sBB6s")  # type, flags, target; option, its length, hardware address
_SOLICITATION = 135
_ADVERTISEMENT = 136
_OVERRIDE = 0x20000000
_SOURCE_HARDWARE = 1
_TARGET_HARDWARE = 2
_ALL_NODES = IPv6Address("ff02::1")
_SOLICITED_NODES = IPv6Address("ff02::1:ff00:0")

_PROBES = 3
_PROBE_S = 0.15
"""The wait after each probe. Neighbours answer within milliseconds, but a packet may be lost."""


class Announcer:
    """Announces addresses. It reuses one packet socket, because closing one takes tens of milliseconds."""

    def __init__(self) -> None:
        self._link: socket.socket | None = None

    def announce(self, ip: IP, interface: int) -> None:
        """Send an ARP announcement (RFC 5227, 2.3), or an advertisement (RFC 4861, 7.2.6). Raises OSError."""
        if self._link is None:
            self._link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
        mac = _bind(self._link, interface, protocol=0)
        if not mac:
            return
        if ip.version == 4:
            _send_arp(self._link, sender=ip, target=ip)
            return
        message = _DISCOVERY.pack(_ADVERTISEMENT, _OVERRIDE, ip.packed, _TARGET_HARDWARE, 1, mac)
        with _icmp_socket() as icmp:
            icmp.sendto(message, socket.MSG_DONTWAIT, (str(_ALL_NODES), 0, 0, interface))


def who_has(ips: Collection[IP], interface: int) -> defaultdict[IP, set[str]]:
    """Return the hardware addresses of the interfaces that answer for each address. Raises OSError."""
    owners: defaultdict[IP, set[str]] = defaultdict(set)
    with ExitStack() as stack:
        link = stack.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM))
        mac = _bind(link, interface, protocol=_ARP)
        if not mac:
            return owners
        sockets = {4: link}
        if any(ip.version == 6 for ip in ips):
            sockets[6] = stack.enter_context(_icmp_socket())
        for _ in range(_PROBES):
            for ip in ips:
                _probe(sockets[ip.version], ip, interface, mac)
            _collect_replies(list(sockets.values()), owners)
        own = _own_mac_addresses()
    for answers in owners.values():
        answers -= own  # another interface of this machine may be on the same segment
    return owners


def _probe(sock: socket.socket, ip: IP, interface: int, mac: bytes) -> None:
    if ip.version == 4:
        _send_arp(sock, sender=IPv4Address(0), target=ip)  # updates no ARP cache (RFC 5227, 2.1.1)
        return
    group = _SOLICITED_NODES + (int(ip) & 0xFFFFFF)
    message = _DISCOVERY.pack(_SOLICITATION, 0, ip.packed, _SOURCE_HARDWARE, 1, mac)
    sock.sendto(message, (str(group), 0, 0, interface))


def _collect_replies(sockets: list[socket.socket], owners: defaultdict[IP, set[str]]) -> None:
    deadline = Deadline(_PROBE_S)
    while deadline.left_s():
        readable, _, _ = select.select(sockets, [], [], deadline.left_s())
        for sock in readable:
            with suppress(struct.error):  # ignore packets that are too short
                _read_answer(sock, owners)


def _read_answer(sock: socket.socket, owners: defaultdict[IP, set[str]]) -> None:
    packet = sock.recv(2048)
    if sock.family == socket.AF_PACKET:
        mac, sender = _ARP_SENDER.unpack_from(packet)
        owners[IPv4Address(sender)].add(mac.hex(":"))
        return
    kind, _, target, option, _, mac = _DISCOVERY.unpack_from(packet)
    if kind == _ADVERTISEMENT and option == _TARGET_HARDWARE:
        owners[IPv6Address(target)].add(mac.hex(":"))


def _own_mac_addresses() -> set[str]:
    own = set()
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link:
        for interface, _ in socket.if_nameindex():
            with suppress(OSError):  # the interface was just removed
                own.add(_bind(link, interface, protocol=0).hex(":"))
    return own


def _bind(link: socket.socket, interface: int, *, protocol: int) -> bytes:
    """Bind a packet socket. Return the interface's hardware address, or b"" if it is not Ethernet."""
    link.bind((socket.if_indextoname(interface), protocol))
    *_, kind, mac = link.getsockname()
    return bytes(mac) if kind == _ETHERNET else b""


def _send_arp(link: socket.socket, *, sender: IP, target: IP) -> None:
    name, *_, mac = link.getsockname()
    request = _ARP_REQUEST + mac + sender.packed + bytes(6) + target.packed
    link.sendto(request, socket.MSG_DONTWAIT, (name, _ARP, 0, 0, _BROADCAST))


def _icmp_socket() -> socket.socket:
    icmp = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
    icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
    return icmp
