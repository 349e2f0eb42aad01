"""Applies the rule for a repeated `add` (`services/redefinition.py`) to `polity service add`."""

import socket
from collections.abc import Iterator

from polity_cli.cli.common.typed_command import TypedOption, command_line, typed_options
from polity_cli.services.redefinition import differences, omission_error, omitted_options
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.resources.addresses import NetworkInterfaces, addresses_of

_ADDRESS_OPTIONS = ("--ip", "--interface")


def checked_differences(service: ManagedService, command: SupervisorCommand, *, replaces: bool) -> list[str]:
    """Return how the command changes the service on this node. Raises BadInput if it omits an option."""
    stored = SupervisorCommand.of(service.command())
    if not stored.program:
        return []
    old, new = stored.stored_options(), command.stored_options()
    typed = typed_options()
    omitted = omitted_options(old, new, {option.name for option in typed})
    if omitted and not replaces:
        before = service.definition()
        options = list(map(str, _all_addresses(before, command.definition(default_role=""))))
        options += [str(option) for option in typed if option.name not in _ADDRESS_OPTIONS]
        options += [str(option) for option in omitted if option.name not in _ADDRESS_OPTIONS]
        complete = command_line("service add", command.units, options)
        raise omission_error(before.role, omitted, f"`{complete}`")
    return differences(old, new)


def _all_addresses(old: Definition, new: Definition) -> Iterator[TypedOption]:
    """Yield --ip and --interface for the addresses of both definitions. Those options pair up by position."""
    addresses = {address.ip: address for address in addresses_of(old.addresses, old.interfaces)}
    for address in addresses_of(new.addresses, new.interfaces):
        if address.ip in addresses and not address.interface_name:
            address.interface_name = addresses[address.ip].interface_name
        addresses[address.ip] = address
    has_interfaces = any(address.interface_name for address in addresses.values())
    for address in addresses.values():
        yield TypedOption("--ip", str(address))
        if address.interface_name:
            yield TypedOption("--interface", address.interface_name)
        elif has_interfaces:
            index = NetworkInterfaces(addresses.values()).interface_for(address)
            yield TypedOption("--interface", socket.if_indextoname(index))
