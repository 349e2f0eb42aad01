"""Uses /proc to find the local Serf agent's process and bind address, which RPC does not expose."""

import ipaddress
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from polity_cli.errors import BadInput
from polity_cli.serf.connection import parse_address

ALL_ADDRESSES = ("::", "0.0.0.0")
_ESTABLISHED = "01"
_LISTENING = {"tcp": "0A", "udp": "07"}
"""The state codes of a connected and of a listening socket in /proc/net."""


class _Socket(NamedTuple):
    host: str
    port: int
    uid: int
    link: str
    """The target of its descriptor in /proc/PID/fd."""


def bound_host(rpc_addr: str, advertised_port: int) -> str:
    """Return the address that Serf binds for gossip, or "" if this process cannot find out."""
    if (rpc := _rpc_socket(rpc_addr)) is None:
        return ""
    # Gossip uses one port for both TCP and UDP.
    udp = {(sock.host, sock.port, sock.uid) for sock in _listening("udp")}
    gossip = [sock for sock in _listening("tcp") if (sock.host, sock.port, rpc.uid) in udp]
    if (process := _process_of(rpc)) is not None:
        links = _descriptors(process)
        hosts = {sock.host for sock in gossip if sock.link in links}
    else:
        hosts = {sock.host for sock in gossip if sock.port == advertised_port}
    return hosts.pop() if len(hosts) == 1 else ""


def process_at(rpc_addr: str) -> Path | None:
    """Return the agent's folder in /proc. Only root and the agent's user can find it."""
    rpc = _rpc_socket(rpc_addr)
    return None if rpc is None else _process_of(rpc)


def listening_uid(rpc_addr: str) -> int | None:
    """Return the ID of the user who listens at this address, or None if nobody does on this machine."""
    rpc = _rpc_socket(rpc_addr)
    return None if rpc is None else rpc.uid


def running_agents() -> Iterator[Path]:
    """Yield the folder in /proc of each `serf agent` in this network namespace that this user may inspect."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            program, *arguments = (process / "cmdline").read_bytes().split(b"\0")
            is_agent = os.path.basename(program) == b"serf" and arguments[:1] == [b"agent"]
            if is_agent and (process / "ns/net").samefile("/proc/self/ns/net"):
                yield process


def clients_of(rpc_addr: str) -> list[Path]:
    """Return the folder in /proc of each process that is connected to the agent. Only root sees them all."""
    if (rpc := _rpc_socket(rpc_addr)) is None:
        return []
    links = set()
    for _, _, remote, state, _, _, _, _, _, inode, *_ in _sockets("tcp"):
        host, port = remote.split(":")
        is_to_agent = int(port, 16) == rpc.port and rpc.host in (_decode_host(host), *ALL_ADDRESSES)
        if state == _ESTABLISHED and is_to_agent:
            links.add(f"socket:[{inode}]")
    return [process for process in Path("/proc").glob("[0-9]*") if links & _descriptors(process)]


def user_of(process: Path) -> int:
    """Return the effective user ID of the process with this folder in /proc. Raises OSError."""
    # The folder's owner is root for a process that has changed its user.
    return int((process / "status").read_bytes().partition(b"\nUid:")[2].split()[1])


def _rpc_socket(rpc_addr: str) -> _Socket | None:
    try:
        host, port = parse_address(rpc_addr)
        hosts = {address_info[4][0] for address_info in socket.getaddrinfo(host, port)}.union(ALL_ADDRESSES)
    except BadInput, OSError, UnicodeError:
        return None
    return next((sock for sock in _listening("tcp") if sock.port == port and sock.host in hosts), None)


def _listening(protocol: str) -> Iterator[_Socket]:
    for _, local, _, state, _, _, _, uid, _, inode, *_ in _sockets(protocol):
        if state == _LISTENING[protocol]:
            host, port = local.split(":")
            yield _Socket(_decode_host(host), int(port, 16), int(uid), f"socket:[{inode}]")


def _sockets(protocol: str) -> Iterator[list[str]]:
    """Yield the columns of each socket in /proc/net, for IPv4 and IPv6."""
    for table in (protocol, f"{protocol}6"):
        with suppress(OSError):
            yield from map(str.split, Path("/proc/net", table).read_text().splitlines()[1:])


def _decode_host(digits: str) -> str:
    """Decode an address from /proc/net, which prints it as 32-bit words in native byte order."""
    words = struct.iter_unpack(">I", bytes.fromhex(digits))
    address = ipaddress.ip_address(b"".join(struct.pack("=I", *word) for word in words))
    return str(getattr(address, "ipv4_mapped", None) or address)


def _process_of(sock: _Socket) -> Path | None:
    """Return the /proc directory of the socket's process. Only root and the socket's owner can find it."""
    return next((path for path in Path("/proc").glob("[0-9]*") if sock.link in _descriptors(path)), None)


def _descriptors(process: Path) -> set[str]:
    links = set()
    with suppress(OSError):
        for name in os.listdir(process / "fd"):
            with suppress(FileNotFoundError):
                links.add(os.readlink(f"{process}/fd/{name}"))
    return links
