"""The floating address of docs/guides/recipes/virtual-ip.md on a site, for its tests and its benchmark."""

import json
import shutil
import socket
import struct
from contextlib import suppress

from tests.real.hosts.hosts import on_all, wait_for
from tests.real.hosts.machine import Host, Site
from tests.real.hosts.recipe_pages import commands
from tests.real.netns.namespace import ENV

ADDRESS = "10.0.0.100"
_SERVER = """[Service]
ExecStart=socat TCP-LISTEN:80,fork,reuseaddr EXEC:hostname
[Install]
WantedBy=multi-user.target
"""
# From linux/netlink.h and linux/rtnetlink.h.
_SOL_NETLINK, _LISTEN_ALL_NSID = 270, 8
_IPV4_ADDRESSES, _NEW_ADDRESS = 0x10, 20


def obstacle() -> str | None:
    """The reason why this machine cannot follow the recipe, or None."""
    if not all(shutil.which(tool, path=ENV["PATH"]) for tool in ("socat", "arping")):
        return "these tests need socat and iputils-arping; `scripts/setup --all` installs them"
    return None


def install(site: Site) -> None:
    """Follows the recipe, and starts a server on each host that answers with the host's name."""
    for host in site.hosts:
        host.install("/etc/systemd/system/name.service", _SERVER)
    on_all(site, "\n".join(["systemctl enable --now name", *commands("virtual-ip", "Set it up")]))


def answering(site: Site, timeout_s: float = 1.0) -> str:
    """The name of the host that answers the client at the address, or "" if none does."""
    with site.client.inside(), socket.socket() as connection, suppress(OSError):
        connection.settimeout(timeout_s)
        connection.connect((ADDRESS, 80))
        connection.settimeout(5)
        return connection.recv(100).decode().strip()
    return ""


def steady_holder(site: Site, role: str) -> Host:
    """Waits until a host holds the role and all other hosts stand by. Returns the holder."""
    seen = {}

    def is_steady() -> bool:
        seen.update(json.loads(site.hosts[0].run(f"polity who {role} --json").stdout))
        names = {seen.get("holder"), *(seen.get("waiting") or [])}
        return names == {host.name for host in site.hosts}

    wait_for(is_steady, 60, f"all hosts to hold {role} or stand by", seen=lambda: str(seen))
    return site[seen["holder"]]


class Witness:
    """Records each time that a host gets or loses the address.

    Polling would miss an overlap of a millisecond. So the kernel queues the events of all hosts on one
    netlink socket, in the order in which they happen.
    """

    def __init__(self, site: Site, address: str = ADDRESS) -> None:
        self._address = socket.inet_aton(address)
        with site.switch.inside():
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        self._socket.setsockopt(_SOL_NETLINK, _LISTEN_ALL_NSID, 1)
        self._socket.bind((0, _IPV4_ADDRESSES))
        self._socket.setblocking(False)
        self._holders: set[int] = set()
        self._counts: list[int] = []

    def close(self) -> None:
        self._socket.close()

    def counts(self) -> list[int]:
        """How many hosts had the address after each event so far."""
        with suppress(BlockingIOError):
            while True:
                message, ancillary, _, _ = self._socket.recvmsg(4096, socket.CMSG_SPACE(4))
                if self._address in message:
                    (namespace,) = struct.unpack("i", ancillary[0][2])
                    before = set(self._holders)
                    if struct.unpack_from("IH", message)[1] == _NEW_ADDRESS:
                        self._holders.add(namespace)
                    else:
                        self._holders.remove(namespace)
                    if self._holders != before:  # the renewal of a lifetime is an event too
                        self._counts.append(len(self._holders))
        return list(self._counts)
