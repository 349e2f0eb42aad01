"""A cluster whose nodes have a network namespace each, behind one bridge.

    with NetCluster(5) as cluster:
        cluster.cut(["n1", "n2"], ["n3", "n4", "n5"])
        cluster["n4"].polity("elect", "leader")
        cluster.heal()

Commands and the tests' own RPC start in the namespace of the bridge. Their packets are not forwarded, so they
reach every agent despite cuts between the nodes. Serf agents and `polity agent` run in the namespace of their
node.
"""

import contextlib
import secrets
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from polity_cli.devcluster import DevNode, Settings, Voters, wait_for
from polity_cli.devcluster.children import Children
from polity_cli.errors import SerfError
from polity_cli.serf.client import SerfClient
from tests.real.netns.faults import Fault, both_ways, one_way, ruleset
from tests.real.netns.namespace import Namespace

ROOT = Path(__file__).parents[3]
_START_S = 30.0
_JOIN_AGAIN_S = 0.3
_GOSSIP, _RPC = 7946, 7373


class NetNode(DevNode):
    """A node in a namespace, created by NetCluster."""

    def __init__(self, *args: Any, space: Namespace, bridge: Namespace, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._space = space
        self._bridge = bridge

    def serf(self, *, timeout_s: float = 10) -> SerfClient:
        """Connects to the agent's RPC from the bridge. Raises SerfError if that fails."""
        with self._bridge.inside():
            return SerfClient.connect(self.rpc_addr, connect_timeout_s=timeout_s, timeout_s=timeout_s)

    @contextlib.contextmanager
    def popen(self, *args: str, halt: str = "", user: Sequence[str] = ()) -> Iterator[subprocess.Popen[str]]:
        """Starts `polity ARGS` for this node from the bridge, and kills it at the end of the block.

        For `halt` see `halting_command.py`. `user` is a command prefix, such as one that changes the user.
        """
        module = ["tests.real.netns.halting_command", halt] if halt else ["polity_cli"]
        argv = self._bridge.command([*user, sys.executable, "-m", *module, *args])
        command = self._children.spawn(argv, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        try:
            yield command
        finally:
            self._children.end(command)

    def inside(self, argv: Sequence[str]) -> Sequence[str]:
        """`argv` with a prefix that runs it in the namespace of this node."""
        return self._space.command(argv)

    def _spawn(self, argv: Sequence[str], log: Path) -> subprocess.Popen[str]:
        return super()._spawn(self.inside(argv), log)


class NetCluster:
    """`size` nodes n1, n2, ... with addresses from 10.77.0.1. A context manager that leaves nothing behind.

    `first` limits how many nodes are started; `start` of a node or `heal` starts the others. Methods may be
    called from any thread. `on_fault` is called with a description of every fault.
    """

    def __init__(
        self,
        size: int,
        *,
        first: int | None = None,
        voters: Voters = "agent",
        serf_config: dict[str, Any] | None = None,
        env: dict[str, str] | None = None,
        on_fault: Callable[[str], None] = lambda fault: None,
    ) -> None:
        self.size = size
        self.first = first
        self.nodes: list[NetNode] = []
        self.on_fault = on_fault
        self.voters: Voters = voters
        # By default Serf tries to reconnect to a failed node every 30 s, which is too long for a test.
        self._serf_config = {"reconnect_interval": "1s", **(serf_config or {})}
        self._env = dict(env or {})
        self._lock = threading.Lock()
        self._faults: list[Fault] = []
        self._ports = {f"n{index}": f"v{index}" for index in range(1, size + 1)}
        self._children: Children | None = None
        self._bridge: Namespace | None = None
        self.spaces: dict[str, Namespace] = {}

    def __enter__(self) -> NetCluster:
        try:
            self._start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def __getitem__(self, name: str) -> NetNode:
        return next(node for node in self.nodes if node.name == name)

    def stop(self) -> None:
        """Kills every node and removes the network. May be called twice."""
        children, self._children = self._children, None
        if children is not None:
            children.close()

    @property
    def running(self) -> list[NetNode]:
        return [node for node in self.nodes if node.running]

    def outside(self) -> contextlib.AbstractContextManager[None]:
        """Moves the calling thread to the bridge, from where it reaches every node despite cuts."""
        assert self._bridge is not None
        return self._bridge.inside()

    # Faults of the network

    def cut(self, a: Collection[str], b: Collection[str]) -> None:
        """Drops all packets between the two groups of nodes."""
        self._add(*both_ways(a, b))

    def one_way_cut(self, sources: Collection[str], targets: Collection[str]) -> None:
        """Drops all packets from the first group to the second."""
        self._add(one_way(sources, targets))

    def loss(self, percent: int, a: Collection[str] | None = None, b: Collection[str] | None = None) -> None:
        """Drops this percentage of the packets between `a` and `b`, or between all nodes."""
        all_nodes = list(self._ports)
        self._add(*dict.fromkeys(both_ways(a or all_nodes, b or all_nodes, percent)))

    def one_way_loss(self, percent: int, sources: Collection[str], targets: Collection[str]) -> None:
        """Drops this percentage of the packets from the first group to the second."""
        self._add(one_way(sources, targets, percent))

    def resend_as_old_kernels(self) -> None:
        """Makes TCP wait 200 ms before it resends a packet. A route's value overrides that of a socket."""
        for space in self.spaces.values():
            space.ip("route replace 10.77.0.0/24 dev eth0 rto_min 200ms")

    def block_port(self, port: int, sources: Collection[str], targets: Collection[str]) -> None:
        """Drops all packets from the first group to this TCP port of the second, as a firewall does."""
        self._add(one_way(sources, targets)._replace(match=f"tcp dport {port}"))

    def block_udp(self) -> None:
        """Drops all UDP packets, so that Serf's queries arrive nowhere."""
        self._add(one_way(list(self._ports), list(self._ports))._replace(match="meta l4proto udp"))

    def isolate(self, *names: str) -> None:
        """Drops all packets between these nodes and all others."""
        self.cut(names, [name for name in self._ports if name not in names])

    def remove_faults(self) -> None:
        """Removes all network faults. Serf may still consider nodes failed; see `heal`."""
        self._apply([])

    def heal(self, *, timeout_s: float = 60) -> None:
        """Removes all faults, resumes and starts all processes, and waits until all nodes see each other."""
        self.remove_faults()
        for node in self.nodes:
            node.resume()
        for node in self.nodes:
            node.start()
        self.wait_converged(timeout_s=timeout_s)

    def wait_converged(self, *, timeout_s: float) -> None:
        """Waits until every running agent sees exactly the running nodes as alive."""

        join_at = 0.0

        def converged() -> bool:
            nonlocal join_at
            names = {node.name for node in self.running}
            apart = [node for node in self.running if _alive_for(node) != names]
            if apart and time.monotonic() >= join_at:
                for node in apart:
                    # A join exchanges the full state at once; gossip alone is slow after a cut.
                    with contextlib.suppress(SerfError):
                        node.join([other.bind_addr for other in self.running if other is not node])
                join_at = time.monotonic() + _JOIN_AGAIN_S
            return not apart

        def views() -> str:
            return ", ".join(f"{node.name} sees {_alive_for(node)}" for node in self.running)

        wait_for(converged, timeout_s, "every running node to see every other alive", seen=views)

    # Construction

    def lay(self, children: Children) -> None:
        """Creates namespaces, bridge and links, without agents. They last until `children` is closed."""
        self._bridge = Namespace(children)
        self._bridge.ip(
            "link add br0 type bridge",
            "link set br0 up",
            "link set lo up",
            "addr add 10.77.0.254/24 dev br0",
        )
        for name, port in self._ports.items():
            space = self.spaces[name] = Namespace(children)
            self._bridge.ip(f"link add {port} type veth peer name eth0 netns {space.pid}")
            self._bridge.ip(f"link set {port} master br0 up")
            space.ip("link set lo up", f"addr add {_address(name)}/24 dev eth0", "link set eth0 up")

    def _start(self) -> None:
        folder = Path(tempfile.gettempdir()) / f"polity-netns-{secrets.token_hex(8)}"
        self._children = Children(cleanup=folder)
        folder.mkdir(mode=0o700)
        self.lay(self._children)
        # TMPDIR: commands lock a file for each agent's address, and other clusters use the same addresses.
        env = {"TMPDIR": str(folder), "PYTHONPATH": str(ROOT), **self._env}
        settings = Settings(voters=self.voters, serf_config=self._serf_config, env=env)
        self.nodes = [self._node(name, folder, settings) for name in self._ports]
        first = self.nodes[: self.first]
        for node in first:
            node.spawn_serf()
        for node in first:
            node.wait_ready(timeout_s=_START_S)
        for node in first:
            node.start_voter()
        self.wait_converged(timeout_s=_START_S)

    def _node(self, name: str, folder: Path, settings: Settings) -> NetNode:
        assert self._children is not None
        assert self._bridge is not None
        return NetNode(
            name,
            bind_addr=f"{_address(name)}:{_GOSSIP}",
            rpc_addr=f"{_address(name)}:{_RPC}",
            folder=folder / name,
            settings=settings,
            children=self._children,
            peers=lambda node: [other.bind_addr for other in self.running if other is not node],
            space=self.spaces[name],
            bridge=self._bridge,
        )

    def _add(self, *faults: Fault) -> None:
        with self._lock:
            wanted = [*self._faults, *faults]
        self._apply(wanted)
        for fault in faults:
            self.on_fault(str(fault))

    def _apply(self, faults: list[Fault]) -> None:
        assert self._bridge is not None
        with self._lock:
            self._bridge.run("nft", "-f", "-", text=ruleset(faults, self._ports))
            self._faults = faults


def _address(name: str) -> str:
    return f"10.77.0.{name[1:]}"


def _alive_for(node: DevNode) -> set[str] | None:
    """The names of the nodes that this node sees alive, or None if it does not answer."""
    with contextlib.suppress(SerfError):
        return {name for name, status in node.members().items() if status == "alive"}
    return None
