"""Keeps a command of one Serf cluster away from the agent and the ledger of another.

A node's files are named after the namespace and the node only. On a host that runs two Serf agents under one
name, the commands of both clusters would therefore find the same `polity agent`.

That agent writes the addresses of its Serf agent to a file, and locks the file for as long as it is connected
to Serf. An unlocked file proves nothing, because Serf may have restarted with other addresses. Unlike a
request to the agent, the file also works while the agent is busy or has no direct connections.
"""

import os
import re
from contextlib import suppress

from polity_cli.config.paths import file_of
from polity_cli.config.settings import Settings
from polity_cli.errors import SerfUnreachable, Unfit
from polity_cli.hints import option_or_variable
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Member
from polity_cli.system import locks

_LOCK_TIMEOUT_S = 0.5
"""A reader takes the lock for an instant, and another agent needs about as long to write the file."""
_MAX_BYTES = 1024


class OtherSerfCluster(Unfit):
    """The agent in this state directory is connected to another Serf agent than the caller."""


class ServedSerf:
    """The agent's record of the Serf agent that it is connected to."""

    def __init__(self) -> None:
        self._fd: int | None = None

    def publish(self, serf: SerfClient, settings: Settings, node: str) -> None:
        """Write and lock the file, unless another agent has locked it. Raises SerfError."""
        self.withdraw()
        text = f"{serf.addr}\n{_gossip_address(serf, node)}\n"
        with suppress(OSError):  # a vote must not depend on it
            self._fd = locks.acquire(_path(settings, node), _LOCK_TIMEOUT_S)
            if self._fd is not None and os.fstat(self._fd).st_nlink == 1:
                os.ftruncate(self._fd, 0)
                locks.share_like(self._fd, file_of(settings.state_dir, settings.namespace, node, "ledger"))
                os.write(self._fd, os.fsencode(text))

    def withdraw(self) -> None:
        fd, self._fd = self._fd, None
        if fd is not None:
            locks.release(fd)


def is_connected(settings: Settings, node: str) -> bool:
    """Return whether `node` is known to have an agent in this state directory, with a running Serf agent."""
    return locks.is_locked(_path(settings, node))


def check_same_serf(serf: SerfClient, settings: Settings, node: str) -> None:
    """Raise OtherSerfCluster if the node's agent serves another running Serf agent. Raises SerfError."""
    addresses = _read_addresses(_path(settings, node))
    if addresses is None:
        return
    rpc_addr, gossip_address = addresses
    # One Serf agent can have several RPC addresses, but it advertises only one address for gossip.
    if rpc_addr == serf.addr or gossip_address == _gossip_address(serf, node):
        return
    if is_connected(settings, node):
        advice = "if this host is in two Serf clusters, give the second one its own namespace: set"
        raise OtherSerfCluster(
            f"the `polity agent` of {node} in the namespace {settings.namespace} serves the Serf agent at "
            f"{rpc_addr}, not the one at {serf.addr}",
            hint=option_or_variable(
                advice, "namespace", for_library=f"{advice} namespace= or POLITY_NAMESPACE"
            )
            + " for the agents and commands on all nodes of that cluster",
        )


def own_member(serf: SerfClient, node: str) -> Member:
    """Return the Serf agent's entry for its own node. Raises SerfError."""
    for member in serf.members_filtered(name=re.escape(node)):
        return member
    raise SerfUnreachable(f"the Serf agent does not list its own node {node}")


def _gossip_address(serf: SerfClient, node: str) -> str:
    member = own_member(serf, node)
    return f"{member.addr} {member.port}"


def _path(settings: Settings, node: str) -> str:
    return file_of(settings.state_dir, settings.namespace, node, "serf")


def _read_addresses(path: str) -> tuple[str, str] | None:
    """Return the RPC address and the gossip address, or None if the file is unreadable or incomplete."""
    with suppress(OSError, ValueError), open(path, "rb", buffering=0) as file:
        rpc_addr, gossip_address, _ = os.fsdecode(file.read(_MAX_BYTES)).split("\n")
        return rpc_addr, gossip_address
    return None
