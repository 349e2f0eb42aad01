"""Chooses a node's name, address and voting mode from the options, its existing files, or the host."""

import socket
from collections.abc import Iterator
from typing import NamedTuple

from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, check_name
from polity_cli.core.transport.serf_queries import VOTER_TAG
from polity_cli.core.voter.serf_handlers import is_hook_handler
from polity_cli.doctor.address import configured_address
from polity_cli.errors import BadInput
from polity_cli.serf.process import ALL_ADDRESSES
from polity_cli.setup import addresses, own_address
from polity_cli.setup.addresses import GossipAddress
from polity_cli.setup.clone import check_identity
from polity_cli.setup.machine import LocalMachine
from polity_cli.system.interfaces import is_local, own_addresses


class SetupRequest(NamedTuple):
    """The options of `polity init` and `polity join`. None keeps the node's current setting."""

    name: str | None = None
    address: str | None = None
    has_agent: bool | None = None
    votes: bool | None = None
    has_http: bool = False
    allows_no_token: bool = False


class NodeSetup(NamedTuple):
    """The settings chosen for a node. `notes` warn the operator about choices that may be wrong."""

    name: str
    address: GossipAddress
    has_agent: bool
    votes: bool
    has_http: bool
    allows_no_token: bool = False
    notes: tuple[str, ...] = ()


def decide_node(machine: LocalMachine, request: SetupRequest, seed: GossipAddress | None) -> NodeSetup:
    """Return the node's settings. `seed` is the IP address of the node to join. Raises BadInput and Unfit."""
    check_identity(machine, request.name)
    config, namespace = machine.config, machine.settings.namespace
    is_new = machine.voter_file not in config.sources
    has_tag = config.tags().get(namespace) == VOTER_TAG
    has_hook = any(is_hook_handler(handler, namespace) for handler in config.entries("event_handlers"))
    votes = (is_new or has_tag) if request.votes is None else request.votes
    # A non-voter that was set up with --hook may have no hook handler, so detect it by its disabled agent.
    is_hook_non_voter = (
        not is_new and not has_tag and machine.agent_unit is not None and not machine.agent_unit.is_enabled
    )
    has_agent = not (has_hook or is_hook_non_voter) if request.has_agent is None else request.has_agent
    if request.has_http and not has_agent:
        raise BadInput("--http needs `polity agent`, but this node uses polity-hook", hint="use --agent")
    name = check_name(_choose_name(machine, request.name), "node name", MAX_NODE_BYTES)
    current = _current_address(machine)
    address = _choose_address(machine, request.address, current, seed)
    note = own_address.note(address.host, is_guess=request.address is None and current is None)
    notes = (*([note] if note else []), *_stale_listeners(machine, address))
    return NodeSetup(name, address, has_agent, votes, request.has_http, request.allows_no_token, notes)


def _stale_listeners(machine: LocalMachine, address: GossipAddress) -> Iterator[str]:
    """Yield a note for each listener that is still configured with the node's former address.

    polity does not change these settings, because they belong to the operator.
    """
    former = machine.original.address if machine.original else configured_address(machine.config)
    if former and former[0] != address.host:
        for name, table in (("http", machine.settings.http), ("direct", machine.settings.direct)):
            if table and table.host == former[0]:
                yield (
                    f"[{name}] in {machine.settings.file_with(name)} still has {table.host}: change it to "
                    f"{address.host}, and run `systemctl reload polity`"
                )


def _choose_name(machine: LocalMachine, given: str | None) -> str:
    configured = machine.config.text("node_name")
    if machine.is_foreign:
        name = configured or (machine.serf.me.name if machine.serf else socket.gethostname())
        if given not in (None, name):
            raise _conflict_error("--name", f"is called {name}")
        return name
    if given is None and not configured and socket.gethostname().partition(".")[0] == "localhost":
        raise BadInput("this machine is called localhost", hint="choose a unique node name with --name")
    return (configured or socket.gethostname()) if given is None else given


def _choose_address(
    machine: LocalMachine, given: str | None, current: GossipAddress | None, seed: GossipAddress | None
) -> GossipAddress:
    wanted = None if given is None else own_address.choose_by_option(given, current, seed)
    if machine.is_foreign and current is not None:
        if wanted not in (None, current):
            raise _conflict_error("--address", f"has the address {current}")
        return current
    address = wanted or current or GossipAddress(own_address.choose_by_routes(seed))
    if not is_local(address.host):
        raise BadInput(f"this machine does not have the address {address.host}", hint=own_address.choices())
    if (original := machine.original) and original.address and original.address[0] == address.host:
        raise BadInput(
            f"this machine still has the address of {original.name}, {address.host}",
            hint="give the machine its own address, or choose another one with --address",
        )
    return address


def _current_address(machine: LocalMachine) -> GossipAddress | None:
    if machine.is_foreign and machine.serf:
        return GossipAddress(machine.serf.me.addr, machine.serf.me.port)
    text = machine.config.text("advertise") if machine.is_foreign else ""
    interface = machine.config.text("interface")
    if text := text or machine.config.text("bind") or ("0.0.0.0" if interface else ""):
        address = addresses.resolve(addresses.parse(f"0.0.0.0{text}" if text.startswith(":") else text))
        if address.host not in ALL_ADDRESSES:
            return address
        hosts = (own.host for own in own_addresses() if own.interface.partition(":")[0] == interface)
        return address._replace(
            host=next(hosts, "") or own_address.choose_by_routes(None)
        )  # Serf takes the first
    return None


def _conflict_error(option: str, fact: str) -> BadInput:
    return BadInput(
        f"Serf is already set up, and this node {fact}",
        hint=f"omit {option}, or change Serf's configuration yourself; polity does not overwrite it",
    )
