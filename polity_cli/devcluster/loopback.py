"""Allocates a loopback network to each local cluster.

Linux answers for all of 127.0.0.0/8. Each cluster claims a /24 network, and each of its nodes gets an address
there: n1 is 127.77.1.1, n2 is 127.77.1.2. So all nodes can use Serf's standard ports.

A claim is an abstract Unix socket named after the network. Only one process can bind that name, and a child
that inherits the socket keeps it bound. The kernel frees the name when the last of these processes exits, and
leaves no file behind. Names are separate for each network namespace, as loopback addresses are.

A claim only keeps out other local clusters. Another program may listen on a port on *all* addresses, as a
Serf agent does by default, so a network's ports are probed before the network is used.
"""

import itertools
import socket
from dataclasses import dataclass

from polity_cli.errors import Unfit

MAX_NODES = 250
"""The maximum number of nodes in one network."""


@dataclass(frozen=True, slots=True)
class Ports:
    """The Serf ports of a cluster: `gossip` uses TCP and UDP, and `rpc` uses TCP."""

    gossip: int
    rpc: int


STANDARD = Ports(7946, 7373)
PORTS = (STANDARD, Ports(17946, 17373), Ports(27946, 27373))


class LoopbackNetwork:
    """A claimed network. The claim lasts until `release`, or until all holders of `fileno` have exited."""

    def __init__(self, second: int, third: int, ports: Ports, claim: socket.socket) -> None:
        self.ports = ports
        self.network = f"127.{second}.{third}.0/24"
        self._prefix = f"127.{second}.{third}"
        self._claim = claim

    def address(self, index: int) -> str:
        """Return the address of a node; the first node has index 1."""
        if not 1 <= index <= MAX_NODES:
            raise ValueError(f"{self.network} has addresses for nodes 1 to {MAX_NODES}, not for {index}")
        return f"{self._prefix}.{index}"

    def fileno(self) -> int:
        """Return the descriptor of the claim. A child that inherits it keeps the network claimed."""
        return self._claim.fileno()

    def release(self) -> None:
        self._claim.close()


def claim_network(size: int) -> LoopbackNetwork:
    """Claim a network in which the ports of nodes 1 to `size` are free. Raises Unfit if none is free."""
    # The order is fixed, so that a lone cluster always gets the same addresses.
    for second, third in itertools.product(range(77, 81), range(1, 255)):
        claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            claim.bind(f"\0polity-devcluster-127.{second}.{third}")
        except OSError:
            claim.close()
            continue
        for ports in PORTS:
            network = LoopbackNetwork(second, third, ports, claim)
            if all(_is_free(network.address(index), ports) for index in range(1, size + 1)):
                return network
        claim.close()
    raise Unfit(
        "there is no free loopback network for a local cluster",
        hint="find programs that listen on the ports " + ", ".join(str(p.gossip) for p in PORTS) + " with "
        "`ss -lntup`",
    )


def _is_free(address: str, ports: Ports) -> bool:
    needed = (
        (socket.SOCK_STREAM, ports.gossip),
        (socket.SOCK_DGRAM, ports.gossip),
        (socket.SOCK_STREAM, ports.rpc),
    )
    return all(_can_bind(kind, address, port) for kind, port in needed)


def _can_bind(kind: socket.SocketKind, address: str, port: int) -> bool:
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind == socket.SOCK_STREAM:
            # Serf sets this option too, so an earlier cluster's lingering connections do not block the port.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
            if kind == socket.SOCK_STREAM:
                probe.listen()
        except OSError:
            return False
    return True
