"""Parses virtual IPs, chooses their network interfaces, and assigns and removes them.

This uses netlink directly, so that removing an address never has to wait for a program to start.
"""

import re
import socket
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from ipaddress import ip_interface
from typing import override

from polity_cli.errors import BadInput, Unfit
from polity_cli.system import interfaces
from polity_cli.system.ethernet import IP
from polity_cli.system.interfaces import Assigned

_ADDRESS_HINT = "use a free address, such as 10.0.0.100 or fd00::100/64"
_INTERFACE_NAME = re.compile(r"[^\s/:]{1,15}")


class NoInterface(Unfit):
    """No interface is currently usable for an address.

    The node is eligible again once its network is back.
    """


class Address:
    """An address such as 10.0.0.100/24, and the name of its interface if the user has given one.

    Without a prefix it is a /32 or /128. Raises BadInput.
    """

    def __init__(self, text: str, interface_name: str = "") -> None:
        try:
            self.with_prefix = ip_interface(text)
        except ValueError:
            raise BadInput(f"{text!r} is not an IP address", hint=_ADDRESS_HINT) from None
        self.ip: IP = self.with_prefix.ip
        self.interface_name = interface_name
        subnet = self.with_prefix.network
        is_network_or_broadcast = subnet.num_addresses > 2 and self.ip in (subnet[0], subnet[-1])
        is_special = self.ip.is_loopback or self.ip.is_multicast or self.ip.is_link_local
        if is_network_or_broadcast or is_special or self.ip.is_unspecified or "%" in text:
            raise BadInput(f"{text} cannot be used as a virtual IP", hint=_ADDRESS_HINT)

    @override
    def __str__(self) -> str:
        return str(self.with_prefix)

    def present(self) -> list[Assigned]:
        """Return the kernel's entries of this address. Raises OSError."""
        return NetworkInterfaces([self]).entries_of(self)

    def remove(self) -> None:
        """Remove this address from all interfaces. Errors are ignored, so check the result with `present`."""
        remove_all([self])


def distinct(texts: Sequence[str]) -> tuple[str, ...]:
    """Return the values of --ip in canonical form, without duplicates.

    If an address is repeated, its last prefix length is used. Raises BadInput.
    """
    by_ip = {address.ip: str(address) for address in map(Address, texts)}
    return tuple(by_ip.values())


def addresses_of(texts: Sequence[str], interface_names: Sequence[str]) -> list[Address]:
    """Pair the values of --ip with those of --interface. Raises BadInput."""
    for name in interface_names:
        if not (_INTERFACE_NAME.fullmatch(name) and name.isprintable()):
            raise BadInput(
                f"{name!r} is not a valid network interface name", hint="`ip link` lists the interfaces"
            )
    if not interface_names:
        return [Address(text) for text in texts]
    if texts and len(interface_names) == 1:
        return [Address(text, interface_names[0]) for text in texts]
    if len(interface_names) != len(texts):
        raise BadInput(
            f"cannot match {len(interface_names)} --interface options to {len(texts)} "
            "different --ip addresses",
            hint="use one --interface for all addresses, or one for each --ip, in the same order",
        )
    return [Address(text, name) for text, name in zip(texts, interface_names, strict=True)]


def remove_all(addresses: Collection[Address]) -> None:
    """Remove these addresses from all interfaces. Errors are ignored, so the caller must check the result."""
    with suppress(OSError):
        network_interfaces = NetworkInterfaces(addresses)
        for address in addresses:
            for entry in network_interfaces.entries_of(address):
                with suppress(OSError):  # it may just have expired
                    interfaces.unassign(entry)


class NetworkInterfaces:
    """A snapshot of the machine's addresses, for use with any number of virtual IPs. Raises OSError."""

    def __init__(self, virtual_ips: Collection[Address]) -> None:
        ips = {address.ip for address in virtual_ips}
        entries = interfaces.assigned() if ips else []
        self.own: list[Assigned] = []
        """The machine's own addresses, as opposed to virtual IPs."""
        self._virtual_ips: defaultdict[IP, list[Assigned]] = defaultdict(list)
        self._positions = {entry: number for number, entry in enumerate(entries)}
        for entry in entries:
            if entry.is_virtual_ip or entry.address.ip in ips:
                self._virtual_ips[entry.address.ip].append(entry)
            else:
                self.own.append(entry)

    def entries_of(self, address: Address) -> list[Assigned]:
        return self._virtual_ips[address.ip]

    def near(self, address: Address) -> list[Assigned]:
        """Return the machine's own addresses whose subnet contains this address."""
        return [entry for entry in self.own if address.ip in entry.address.network]

    def is_first_of_subnet(self, entry: Assigned) -> bool:
        """Return whether removing this entry would remove a subnet, or its interface's only address."""
        subnet = entry.address.network
        on_same_interface = [own for own in self.own if own.interface == entry.interface and own.is_global]
        if subnet.num_addresses == 1:
            return not on_same_interface
        for own in on_same_interface:
            if own.address.network == subnet:
                return subnet.version == 4 and self._positions[entry] < self._positions[own]
        return True

    def interface_for(self, address: Address) -> int:
        """Return the index of the address's interface, which must have a link.

        Raises NoInterface, OSError.
        """
        interface = (
            _named_interface(address) if address.interface_name else self._interface_of_subnet(address)
        )
        if not interfaces.has_link(interface):
            raise NoInterface(
                f"{socket.if_indextoname(interface)} has no link for {address}",
                hint="check its cable and `ip link`",
            )
        return interface

    def _interface_of_subnet(self, address: Address) -> int:
        near = self.near(address)
        if not near:
            raise NoInterface(
                f"no network interface is in the subnet of {address}",
                hint="`ip address` shows the subnets. To use another subnet, choose the interface with "
                "--interface",
            )
        best = max(
            near, key=lambda entry: (entry.address.network.prefixlen, interfaces.has_link(entry.interface))
        )
        return best.interface

    def set(self, address: Address, interface: int, lifetime_s: int) -> None:
        """Assign or renew an address on this interface, and remove it from all others. Raises OSError."""
        needs_route = self._needs_route(address, interface)
        wanted = address.with_prefix if needs_route else interfaces.as_virtual_ip(address.with_prefix)
        present = [
            (entry.address, entry.interface) for entry in self.entries_of(address) if entry.is_virtual_ip
        ]
        if needs_route and wanted.version == 4 and (wanted, interface) not in present:
            # Another role, or the machine itself, may get an address of this subnet later. The kernel
            # announces the setting as a change of the interface, so a renewal must not repeat it.
            interfaces.promote_secondaries(interface)
        outdated = []
        for entry in self.entries_of(address):
            # In IPv6 an interface has an address only once, whatever its prefix.
            if entry.interface != interface or (wanted.version == 4 and entry.address != wanted):
                outdated.append(entry)
            elif self._is_ahead_of_own(entry):
                interfaces.unassign(entry)  # connections survive this brief gap
        if needs_route:
            interfaces.assign_with_route(wanted, interface, lifetime_s)
        else:
            interfaces.assign(wanted, interface, lifetime_s)
        for entry in outdated:
            interfaces.unassign(entry)

    def _needs_route(self, address: Address, interface: int) -> bool:
        has_subnet = address.with_prefix.network.num_addresses > 1
        return has_subnet and all(entry.interface != interface for entry in self.near(address))

    def _is_ahead_of_own(self, entry: Assigned) -> bool:
        """Return whether a virtual IP precedes the interface's own IPv4 address.

        That matters because some routes use an interface's first address as the source address.
        """
        if entry.address.version != 4 or not entry.is_virtual_ip:
            return False
        for own in self.own:
            if own.interface == entry.interface and own.address.version == 4 and own.is_global:
                return self._positions[entry] < self._positions[own]
        return False


def _named_interface(address: Address) -> int:
    try:
        return socket.if_nametoindex(address.interface_name)
    except OSError:
        raise NoInterface(
            f"there is no network interface {address.interface_name} for {address}",
            hint="`ip link` lists the interfaces",
        ) from None
