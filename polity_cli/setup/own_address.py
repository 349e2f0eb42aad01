"""Chooses the address at which the other nodes reach this machine. Serf keeps it until the next set-up."""

import socket
from collections.abc import Iterable
from ipaddress import ip_address, ip_network

from polity_cli.errors import BadInput
from polity_cli.serf.config import GOSSIP_PORT
from polity_cli.setup import addresses
from polity_cli.setup.addresses import GossipAddress
from polity_cli.system.interfaces import OwnAddress, alternatives, lasting, own_addresses, source_towards

_DEFAULT_ROUTE_PROBES = ("192.0.2.1", "2001:db8::1")
"""These addresses are reserved for documentation, so only a default route leads to them."""
_ADDRESS_FORMS_HINT = (
    "use an address, an interface or a subnet, such as 10.0.0.1, eth1 or 10.0.0.0/24. To add a port, write "
    "eth1:7946"
)


def choose_by_routes(seed: GossipAddress | None) -> str:
    """Return the address that leads to `seed`, else that of the default route, else the only one.

    Raises BadInput.
    """
    own = own_addresses()
    targets = (seed.host, *_DEFAULT_ROUTE_PROBES) if seed else _DEFAULT_ROUTE_PROBES
    if routed := next(filter(None, map(source_towards, targets)), ""):
        # The kernel prefers temporary addresses for its own connections.
        temporary = next((each for each in own if each.host == routed and each.is_temporary), None)
        if temporary is None:
            return routed
        same_interface = [each for each in own if each.interface == temporary.interface]
        return _best_address(
            [each for each in same_interface if _is_ipv6(each.host) == _is_ipv6(routed)], routed
        ).host
    candidates = [each for each in lasting(own) if not _is_ipv6(each.host)] or lasting(own)
    if len({each.interface.partition(":")[0] for each in candidates}) != 1:
        raise BadInput(
            "cannot choose an address, because this machine has no default route. Its addresses are: "
            f"{_as_text(lasting(own))}",
            hint="use --address to specify where the other nodes can reach this one",
        )
    return candidates[0].host


def choose_by_option(text: str, current: GossipAddress | None, seed: GossipAddress | None) -> GossipAddress:
    """Resolve the value of --address. If several addresses match, prefer the `current` one.

    Raises BadInput.
    """
    own = own_addresses()
    selector, port = _split_port(text, own)
    if "/" in selector:
        try:
            subnet = ip_network(selector, strict=False)
        except ValueError:
            raise BadInput(f"{text!r} is not a subnet", hint=_ADDRESS_FORMS_HINT) from None
        candidates = [each for each in own if ip_address(each.host) in subnet]
    elif selector in _interfaces(own):
        candidates = [each for each in own if each.interface == selector]
    else:
        return _resolve_host(text, own)
    if not candidates:
        raise BadInput(
            f"this machine has no usable address {'in' if '/' in selector else 'on'} {selector}",
            hint=choices(),
        )
    if "/" in selector and (
        exact := [each for each in candidates if each.host == selector.partition("/")[0]]
    ):
        candidates = exact  # ADDRESS/PREFIX, as `ip address` shows it
    stays = current and any(each.host == current.host for each in candidates)
    near = next((each.host for each in ((current, seed) if stays else (seed, current)) if each), "0.0.0.0")
    return GossipAddress(_best_address(candidates, near).host, port)


def note(host: str, *, is_guess: bool) -> str:
    """Return a note for the operator if the node's address may be a poor choice, or else ""."""
    own = own_addresses()
    chosen = next((each for each in own if each.host == host), None)
    if chosen is None:
        return ""
    if chosen.is_temporary:
        return (
            f"The address {chosen} is temporary, so this node will drop out of the cluster when the address "
            f"is removed: {choices()}"
        )
    if is_guess and (others := alternatives(host, own)):
        return (
            f"Chose the address {chosen}. If the other nodes reach this machine at "
            f"{' or '.join(map(str, others))} instead, run this command again with --address and that address"
        )
    return ""


def choices() -> str:
    """Return a hint that lists the addresses for --address."""
    return f"choose a permanent address with --address; this machine has {_as_text(lasting(own_addresses()))}"


def _resolve_host(text: str, own: list[OwnAddress]) -> GossipAddress:
    try:
        address = addresses.resolve(addresses.parse(text))
    except BadInput as error:
        raise BadInput(
            str(error), hint=f"{_ADDRESS_FORMS_HINT}. This machine has {_as_text(lasting(own))}"
        ) from None
    if address.host.startswith("127.") and address.host not in text:
        raise BadInput(
            f"on this machine {text} resolves to {address.host}, which other machines cannot reach",
            hint=choices(),
        )
    return address


def _split_port(text: str, own: list[OwnAddress]) -> tuple[str, int]:
    """Split a subnet or an interface from its port. Both can have colons: fd00::/64, and the alias eth0:1."""
    selector, colon, port = text.rpartition(":")
    if not colon or text in _interfaces(own) or not ("/" in selector or selector in _interfaces(own)):
        return text.strip("[]"), GOSSIP_PORT
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and 0 < int(port) < 65536):
        raise BadInput(f"{port!r} is not a port", hint=_ADDRESS_FORMS_HINT)
    return selector.strip("[]"), int(port)


def _interfaces(own: list[OwnAddress]) -> set[str]:
    return {name for _, name in socket.if_nameindex()} | {each.interface for each in own}


def _best_address(candidates: list[OwnAddress], near: str) -> OwnAddress:
    """Return the best candidate, preferring permanent addresses and then the one closest to `near`."""

    def rank(each: OwnAddress) -> tuple[bool, bool, bool, int]:
        is_other_family = _is_ipv6(each.host) != _is_ipv6(near)
        distance = (int(ip_address(each.host)) ^ int(ip_address(near))).bit_length()
        return each.is_temporary, is_other_family, each.may_float, distance

    return min(candidates, key=rank)


def _is_ipv6(host: str) -> bool:
    return ":" in host


def _as_text(own: Iterable[OwnAddress]) -> str:
    return ", ".join(map(str, own)) or "none"
