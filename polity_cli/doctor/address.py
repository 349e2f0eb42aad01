"""Checks that this machine still has Serf's address, and that other nodes are likely to reach it there."""

import shlex
from collections.abc import Iterator, Sequence
from ipaddress import ip_address, ip_network

from polity_cli.doctor.finding import FAIL, WARN, Finding
from polity_cli.errors import BadInput
from polity_cli.serf.config import GOSSIP_PORT, SerfConfig
from polity_cli.serf.connection import format_address, parse_address
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.process import ALL_ADDRESSES, bound_host, process_at
from polity_cli.serf.snapshot import read_snapshot
from polity_cli.serf.types import Member
from polity_cli.system.interfaces import OwnAddress, alternatives, is_local, lasting, own_addresses

_NODE_FILE = "polity-node.json"


def configured_address(config: SerfConfig) -> tuple[str, int] | None:
    """Return the IP address and port that Serf is configured to bind, or None if it binds all addresses."""
    try:
        host, port = parse_address(config.text("bind"), GOSSIP_PORT)
        return None if ip_address(host).is_unspecified else (str(ip_address(host)), port)
    except BadInput, ValueError:
        return None


def running_address(config: SerfConfig, rpc_addr: str, me: Member) -> tuple[str, int] | None:
    """Return the address that this machine needs for its running Serf; None if that is unknown."""
    host = me.addr if is_local(me.addr) else bound_host(rpc_addr, me.port)
    if host in ALL_ADDRESSES:
        # Serf chose an address when it started. A configured `advertise` address may belong to a router.
        host = me.addr if process_at(rpc_addr) and not config.text("advertise") else ""
    return (host, me.port) if host else None


def join_command(config: SerfConfig, others: Sequence[Member] = ()) -> str:
    """Return `polity join` with the address of another node; "" if this node knows none."""
    known = [
        *(
            format_address(member.addr, member.port)
            for member in others
            if member.status == MemberStatus.ALIVE
        ),
        *read_snapshot(config.text("snapshot_path")).alive,
        *config.entries("retry_join"),
        *(
            format_address(member.addr, member.port)
            for member in others
            if member.status == MemberStatus.FAILED
        ),
    ]
    own = format_address(*address) if (address := configured_address(config)) else ""
    seed = next((each for each in known if each not in ("", own)), "").removesuffix(f":{GOSSIP_PORT}")
    return seed and f"polity join {shlex.quote(seed)}"


def check_address(
    config: SerfConfig, address: tuple[str, int], others: Sequence[Member] = (), *, is_alone: bool = False
) -> Iterator[Finding]:
    """Check that Serf's address is a permanent address of this machine.

    `is_alone` means that the node is waiting for other nodes, and has never been in contact with one.
    """
    host, port = address
    own = own_addresses()
    # Suggest only addresses in the same network. Others may belong to a NAT or Docker interface, which the
    # other nodes cannot reach.
    network = ip_network((host, 64 if ":" in host else 24), strict=False)
    replacements = lasting([each for each in own if ip_address(each.host) in network])

    def fix_hint(choices: list[OwnAddress]) -> str:
        source = config.source_of("bind")
        if not source.endswith(_NODE_FILE):
            return f"correct `bind` in {source or 'the configuration of Serf'}, and restart Serf"
        same_family = [each.host for each in choices if (":" in each.host) == (":" in host)]
        new = same_family[0] if len(same_family) == 1 else "ADDRESS"
        option = new if port == GOSSIP_PORT else format_address(new, port)
        return f"run `{join_command(config, others) or 'polity init'} --address {shlex.quote(option)}`"

    if not is_local(host):
        available = ", ".join(str(each) for each in own if not each.is_temporary) or "none"
        text = f"this machine no longer has Serf's address {host}; it has {available}"
        yield Finding(
            "address", FAIL, text, f"restore that address on this machine, or {fix_hint(replacements)}"
        )
    elif any(each.host == host and each.is_temporary for each in own):
        text = (
            f"Serf's address {host} is temporary, so this node will drop out of the cluster when the "
            "address is removed"
        )
        yield Finding("address", WARN, text, fix_hint(replacements))
    elif is_alone and any(each.host == host for each in own) and (choices := alternatives(host, own)):
        text = f"no node has joined at {host}, and this machine also has {', '.join(map(str, choices))}"
        yield Finding(
            "address", WARN, text, f"if the other nodes must use a different address, {fix_hint(choices)}"
        )
