"""The floating addresses of a tie. They go through netlink, so no program's start delays their removal."""

import socket
import struct
from contextlib import suppress
from ipaddress import ip_interface
from math import ceil

from polity_cli.errors import BadInput, Unfit
from polity_cli.system import interfaces

_ARP, _IPV4, _ETHERNET = 0x806, 0x800, 1
_NEIGHBOUR_ADVERTISEMENT, _OVERRIDE, _TARGET_HARDWARE = 136, 0x20000000, 2


class Address:
    """An address with its prefix, such as 10.0.0.100/24. Raises BadInput."""

    def __init__(self, text: str) -> None:
        hint = "give a free address of the nodes' subnet, such as 10.0.0.100/24 or fd00::100/64"
        try:
            self._own = own = ip_interface(text)
        except ValueError:
            raise BadInput(f"{text!r} is not an IP address with a prefix length", hint=hint) from None
        self.ip, network = own.ip, own.network
        if "/" not in text:
            raise BadInput(f"{text} lacks the length of its prefix", hint=hint)
        is_edge = network.num_addresses > 2 and self.ip in (network[0], network[-1])
        is_special = self.ip.is_loopback or self.ip.is_multicast or self.ip.is_link_local
        if is_edge or is_special or self.ip.is_unspecified or "%" in text:
            raise BadInput(f"{text} cannot be the address of a service", hint=hint)

    def __str__(self) -> str:
        return str(self._own)

    def present(self) -> list[interfaces.Assigned]:
        """Raises OSError."""
        return [it for it in interfaces.assigned() if it.address.ip == self.ip]

    def card(self) -> int:
        """The index of the card that has the subnet, and a link. Raises Unfit, OSError."""
        near = [
            it for it in interfaces.assigned() if self.ip in it.address.network and it.address.ip != self.ip
        ]
        if not near:
            raise Unfit(f"no network card has the subnet of {self}", hint="`ip address` shows the subnets")
        index = max(near, key=lambda it: (it.address.network.prefixlen, interfaces.has_link(it.card))).card
        if not interfaces.has_link(index):
            raise Unfit(f"{socket.if_indextoname(index)} has no link for {self}", hint="check its cable")
        return index

    def keep(self, lifetime_s: float) -> None:
        """Add the address or renew its lifetime, and tell the neighbours. Raises Unfit, OSError."""
        index = self.card()
        interfaces.assign(self._own, index, max(1, ceil(lifetime_s)))
        with suppress(OSError):  # the next renewal tries again, and neighbours also ask by themselves
            self._announce(index)

    def remove(self) -> None:
        """Only `present` tells whether this has worked."""
        with suppress(OSError):
            for it in self.present():
                interfaces.unassign(it)

    def _announce(self, index: int) -> None:
        """An ARP announcement (RFC 5227, 2.3), or an unsolicited advertisement (RFC 4861, 7.2.6)."""
        name, ip = socket.if_indextoname(index), self.ip.packed
        with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link:
            link.bind((name, 0))
            *_, kind, hardware = link.getsockname()
            if kind != _ETHERNET:
                return
            if self.ip.version == 4:
                request = struct.pack("!HHBBH", _ETHERNET, _IPV4, 6, 4, 1) + hardware + ip + bytes(6) + ip
                link.sendto(request, socket.MSG_DONTWAIT, (name, _ARP, 0, 0, b"\xff" * 6))
                return
        head = struct.pack("!BxxxI16sBB", _NEIGHBOUR_ADVERTISEMENT, _OVERRIDE, ip, _TARGET_HARDWARE, 1)
        with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as icmp:
            icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
            icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
            icmp.sendto(head + hardware, socket.MSG_DONTWAIT, ("ff02::1", 0, 0, index))
