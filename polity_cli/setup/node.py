"""Decides what node a machine becomes: from the options, else from its files, else from the host."""

import socket
from typing import NamedTuple

from polity_cli.consensus.tenure import MAX_NODE_BYTES, check_name
from polity_cli.errors import BadInput
from polity_cli.serf.process import ALL_ADDRESSES
from polity_cli.setup import addresses
from polity_cli.setup.addresses import Address
from polity_cli.setup.machine import Machine
from polity_cli.transport.serf_queries import VOTER_TAG
from polity_cli.voter.serf_handlers import is_hook_handler


class Request(NamedTuple):
    """The options of both commands. None keeps what the node has."""

    name: str | None = None
    address: str | None = None
    has_agent: bool | None = None
    votes: bool | None = None
    has_http: bool = False


class NodeSetup(NamedTuple):
    name: str
    address: Address
    has_agent: bool
    votes: bool
    has_http: bool


def decide_node(machine: Machine, request: Request, seed: Address | None) -> NodeSetup:
    """`seed` is the IP address of the node to join. Raises BadInput."""
    config, namespace = machine.config, machine.settings.namespace
    is_new = machine.voter_file not in config.sources
    has_tag = config.tags().get(namespace) == VOTER_TAG
    has_hook = any(is_hook_handler(handler, namespace) for handler in config.entries("event_handlers"))
    votes = (is_new or has_tag) if request.votes is None else request.votes
    # A node that neither votes nor has an agent has no handler to show for its --hook.
    is_bare = (
        not is_new and not has_tag and machine.agent_unit is not None and not machine.agent_unit.is_enabled
    )
    has_agent = not (has_hook or is_bare) if request.has_agent is None else request.has_agent
    if request.has_http and not has_agent:
        raise BadInput("--http needs `polity agent`, and this node has the hook", hint="use --agent")
    name = check_name(_name(machine, request.name), "node name", MAX_NODE_BYTES)
    return NodeSetup(name, _address(machine, request.address, seed), has_agent, votes, request.has_http)


def _name(machine: Machine, given: str | None) -> str:
    configured = machine.config.text("node_name")
    if machine.is_foreign:
        name = configured or (machine.serf.me.name if machine.serf else socket.gethostname())
        if given not in (None, name):
            raise _conflict("--name", f"is called {name}")
        return name
    if given is None and not configured and socket.gethostname().partition(".")[0] == "localhost":
        raise BadInput("this machine is called localhost", hint="give the node a name of its own with --name")
    return (configured or socket.gethostname()) if given is None else given


def _address(machine: Machine, given: str | None, seed: Address | None) -> Address:
    wanted = None if given is None else addresses.resolve(addresses.parse(given))
    if given and wanted and wanted.host.startswith("127.") and wanted.host not in given:
        raise BadInput(
            f"on this machine {given} means {wanted.host}, which other machines cannot reach",
            hint="give --address an IP address",
        )
    current = _current_address(machine)
    if machine.is_foreign and current is not None:
        if wanted not in (None, current):
            raise _conflict("--address", f"has the address {current}")
        return current
    address = wanted or current or Address(_own_host(seed))
    if not addresses.is_local(address.host):
        raise BadInput(
            f"this machine does not have the address {address.host}",
            hint="name one of its addresses with --address; `ip address` lists them",
        )
    return address


def _current_address(machine: Machine) -> Address | None:
    if machine.is_foreign and machine.serf:
        return Address(machine.serf.me.addr, machine.serf.me.port)
    text = machine.config.text("advertise") if machine.is_foreign else ""
    if text := text or machine.config.text("bind"):
        address = addresses.resolve(addresses.parse(f"0.0.0.0{text}" if text.startswith(":") else text))
        return address._replace(host=_own_host(None)) if address.host in ALL_ADDRESSES else address
    return None


def _own_host(seed: Address | None) -> str:
    return (addresses.source_towards(seed.host) if seed else "") or addresses.main_address()


def _conflict(option: str, fact: str) -> BadInput:
    return BadInput(
        f"Serf is set up already, and its node {fact}",
        hint=f"leave {option} out, or change Serf's configuration yourself: polity overwrites none of it",
    )
