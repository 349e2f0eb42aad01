"""What /proc shows of the local Serf agent and its RPC does not: where it binds, and its configuration."""

import glob
import ipaddress
import json
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from polity_cli.errors import BadInput
from polity_cli.serf.connection import parse_address

ALL_ADDRESSES = ("::", "0.0.0.0")
_CONFIG_DIR = "/etc/serf"
_LISTENING = {"tcp": "0A", "udp": "07"}
"""The state of a socket that waits for peers, in /proc/net."""


class _Socket(NamedTuple):
    host: str
    port: int
    uid: int
    link: str
    """The target of its descriptor in /proc/PID/fd."""


class TagConfig(NamedTuple):
    """Where a Serf agent gets its tags from. Serf refuses to start if it has both."""

    tags: dict[str, str]
    tags_file: str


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


def tag_config(rpc_addr: str) -> TagConfig:
    """Read the options and files of the running Serf agent, or else /etc/serf. Skips unreadable files."""
    configs = _read_configs(_CONFIG_DIR)
    if (rpc := _rpc_socket(rpc_addr)) and (process := _process_of(rpc)):
        with suppress(OSError):
            configs = list(_configs_of(process))
    tags: dict[str, str] = {}
    tags_file = ""
    for config in configs:
        if isinstance(more := config.get("tags"), dict):
            tags |= {name: str(value) for name, value in more.items()}
        tags_file = str(config.get("tags_file") or tags_file)
    return TagConfig(tags, tags_file)


def _configs_of(process: Path) -> Iterator[dict[str, Any]]:
    words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
    for word, following in pairwise(words):
        option, _, value = word.replace("--", "-", word.startswith("--")).partition("=")
        value = value or following
        if option in ("-config-file", "-config-dir"):
            yield from _read_configs(os.path.join(process, "cwd", value))
        elif option == "-tags-file":
            yield {"tags_file": value}
        elif option == "-tag":
            yield {"tags": dict([value.partition("=")[::2]])}


def _read_configs(path: str) -> list[dict[str, Any]]:
    configs = []
    for file in sorted(glob.glob(f"{glob.escape(path)}/*.json")) if os.path.isdir(path) else [path]:
        with suppress(OSError, ValueError, TypeError):
            configs.append(dict(json.loads(Path(file).read_bytes())))
    return configs


def _rpc_socket(rpc_addr: str) -> _Socket | None:
    try:
        host, port = parse_address(rpc_addr)
        hosts = {found[4][0] for found in socket.getaddrinfo(host, port)}.union(ALL_ADDRESSES)
    except (BadInput, OSError, UnicodeError):
        return None
    return next((sock for sock in _listening("tcp") if sock.port == port and sock.host in hosts), None)


def _listening(protocol: str) -> Iterator[_Socket]:
    for table in (protocol, f"{protocol}6"):
        with suppress(OSError):
            for line in Path("/proc/net", table).read_text().splitlines()[1:]:
                _, local, _, state, _, _, _, uid, _, inode, *_ = line.split()
                if state == _LISTENING[protocol]:
                    host, port = local.split(":")
                    yield _Socket(_decode_host(host), int(port, 16), int(uid), f"socket:[{inode}]")


def _decode_host(digits: str) -> str:
    """The kernel prints an address as 32-bit words in the machine's byte order."""
    words = struct.iter_unpack(">I", bytes.fromhex(digits))
    address = ipaddress.ip_address(b"".join(struct.pack("=I", *word) for word in words))
    return str(getattr(address, "ipv4_mapped", None) or address)


def _process_of(sock: _Socket) -> Path | None:
    """Only root and the socket's user can find its process."""
    return next((path for path in Path("/proc").glob("[0-9]*") if sock.link in _descriptors(path)), None)


def _descriptors(process: Path) -> set[str]:
    links = set()
    with suppress(OSError):
        for name in os.listdir(process / "fd"):
            with suppress(FileNotFoundError):
                links.add(os.readlink(f"{process}/fd/{name}"))
    return links
