"""Prevents `polity service add` from taking an IP address that is in use. A failover skips this check."""

from collections import defaultdict
from collections.abc import Sequence
from ipaddress import ip_address
from typing import NamedTuple

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.operations.reports import read_reports
from polity_cli.errors import BadInput
from polity_cli.serf.member_status import MemberStatus
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources.addresses import Address, NetworkInterfaces, addresses_of
from polity_cli.system import ethernet
from polity_cli.system.clock import Deadline
from polity_cli.system.ethernet import IP
from polity_cli.system.host_port import split_port
from polity_cli.system.interfaces import Assigned
from polity_cli.system.log import logger

_MAX_REPORTED_RESOURCES = 64
"""A status report truncates the list of resources to this length."""


class _OtherHolder(NamedTuple):
    """Another node that holds the work lock. `resources` is None if its report is missing or incomplete."""

    ip: IP | None
    resources: Sequence[str] | None

    def may_have(self, address: Address) -> bool:
        if self.resources is None:
            return True
        return any(resource.startswith(f"{address.ip}/") for resource in self.resources)


def check_here(definition: Definition) -> None:
    """Raise BadInput if this machine needs one of the addresses, or Unfit if one has no usable interface."""
    addresses = addresses_of(definition.addresses, definition.interfaces)
    network_interfaces = NetworkInterfaces(addresses)
    for address in addresses:
        if any(
            network_interfaces.is_first_of_subnet(entry)
            for entry in _unmanaged_entries(network_interfaces, address)
        ):
            raise _static_address_error(address)
        for own in network_interfaces.near(address):
            # Validate the address with the subnet's prefix length, to detect a broadcast address.
            Address(f"{address.ip}/{own.address.network.prefixlen}")
        network_interfaces.interface_for(address)


def check_network(session: Session, definition: Definition, timeout_s: float) -> list[str]:
    """Raise BadInput if a machine other than the role's holder has an address. Returns warnings."""
    addresses = addresses_of(definition.addresses, definition.interfaces)
    network_interfaces = NetworkInterfaces(addresses)
    node_ips = _node_ips(session)
    warnings = []
    by_interface = defaultdict(list)
    for address in addresses:
        for node, ip in node_ips.items():
            if ip == address.ip:
                raise _static_address_error(address, node)
        if _unmanaged_entries(network_interfaces, address):
            warnings.append(
                f"{address.ip} is already assigned to this node, and polity will manage it from now on. "
                "Remove it from the network configuration, and from any other program that assigns it"
            )
        by_interface[network_interfaces.interface_for(address)].append(address)
    for interface, on_interface in by_interface.items():
        try:
            _check_interface(session, definition.role, interface, on_interface, Deadline(timeout_s))
        except OSError as error:
            warnings.append(
                f"cannot check whether another machine is using {on_interface[0].ip}: {error.strerror}"
            )
    return warnings


def _check_interface(
    session: Session, role: str, interface: int, addresses: list[Address], deadline: Deadline
) -> None:
    if _find_conflict(interface, addresses, _other_holder(session, role, deadline)) is None:
        return
    # The role may have got a new holder during the first probe.
    if conflict := _find_conflict(interface, addresses, _other_holder(session, role, deadline)):
        raise conflict


def _find_conflict(interface: int, addresses: list[Address], holder: _OtherHolder | None) -> BadInput | None:
    own_ips = [
        own.address.ip
        for own in NetworkInterfaces(addresses).own
        if own.interface == interface and own.address.version == 4
    ]
    holder_ips = [holder.ip] if holder is not None and holder.ip is not None else []
    answers = ethernet.who_has([*own_ips, *holder_ips, *(address.ip for address in addresses)], interface)
    logger.debug("replies on interface %d: %s; holder: %s", interface, dict(answers), holder)
    # Some routers, as in clouds, answer for any address, and so for this machine's too.
    proxies = {*answers[ip] for ip in own_ips}
    holder_interfaces = {*answers[ip] for ip in holder_ips}
    for address in addresses:
        others = answers[address.ip] - proxies
        if others & holder_interfaces:
            others -= holder_interfaces
        elif len(others) == 1 and holder is not None and holder.may_have(address):
            # The holder's interface may not answer for its node address, if that is on another interface.
            continue
        if others:
            return BadInput(
                f"{address.ip} is in use: another machine answers for it ({', '.join(sorted(others))})",
                hint="choose a free address, or remove it from that machine. If that is the node on which "
                "the service runs now, run this command there first",
            )
    return None


def _other_holder(session: Session, role: str, deadline: Deadline) -> _OtherHolder | None:
    node = session.tenure_of(lock_of(role), deadline=deadline).holder
    if node is None or node == session.node:
        return None
    report = read_reports(session, [node], roles=[role], fresh_s=None, deadline=deadline).get(node)
    resources = report.work[0].members if report is not None and report.work else ()
    is_complete = 0 < len(resources) < _MAX_REPORTED_RESOURCES
    return _OtherHolder(_node_ips(session).get(node), resources if is_complete else None)


def _node_ips(session: Session) -> dict[str, IP]:
    alive = [node for node in session.members() if node.status == MemberStatus.ALIVE and node.address]
    return {node.name: ip_address(split_port(node.address)[0]) for node in alive}


def _unmanaged_entries(network_interfaces: NetworkInterfaces, address: Address) -> list[Assigned]:
    """Return the entries that no supervisor has assigned."""
    return [entry for entry in network_interfaces.entries_of(address) if not entry.is_virtual_ip]


def _static_address_error(address: Address, machine: str = "this machine") -> BadInput:
    return BadInput(f"{address.ip} is a static address of {machine}", hint="choose a free address")
