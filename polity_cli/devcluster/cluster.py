"""Provides `DevCluster`, a local Serf cluster with its own loopback network and a directory per node."""

import contextlib
import secrets
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from polity_cli.core.transport.port import GOSSIP_TICK_S
from polity_cli.devcluster.children import Children
from polity_cli.devcluster.loopback import MAX_NODES, LoopbackNetwork, claim_network
from polity_cli.devcluster.node import DevNode, PortTaken
from polity_cli.devcluster.settings import Settings, Voters
from polity_cli.devcluster.wait import wait_for
from polity_cli.errors import BadInput, SerfError
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.clock import monotonic, shuffled, sleep, uniform
from polity_cli.system.programs import python_command

_MAX_START_ATTEMPTS = 3
_JOIN_AGAIN_S = 5.0
"""How often to repeat a join. Otherwise missed gossip is repaired only by Serf's full sync every 30 s."""
# How many nodes a new node joins. One seed is enough, unless that seed dies at the same moment.
_MAX_SEEDS = 3


class DevCluster:
    """A cluster of `size` nodes, named `name_prefix` plus a number from 1. A `with` block runs them.

    Without `folder`, the nodes use a temporary folder, which is removed at the end. A given folder is
    kept, so nodes that start there again keep their ledgers. For the other arguments see `Settings`.

    All processes die with the process that started them, even if it is killed (see `children.py`).
    """

    def __init__(
        self,
        size: int,
        *,
        voters: Voters = "hook",
        folder: Path | None = None,
        namespace: str = "polity",
        name_prefix: str = "n",
        rpc_auth: str | None = None,
        handler: str | None = None,
        agent_command: Sequence[str] = (*python_command(), "agent"),
        log_level: str = "info",
        serf_config: Mapping[str, Any] | None = None,
        env: Mapping[str, str] | None = None,
    ) -> None:
        if not 1 <= size <= MAX_NODES:
            raise BadInput(f"a local cluster has 1 to {MAX_NODES} nodes, not {size}")
        self.size = size
        self.settings = Settings(
            voters=voters,
            namespace=namespace,
            rpc_auth=rpc_auth,
            handler=handler,
            agent_command=tuple(agent_command),
            log_level=log_level,
            serf_config=dict(serf_config or {}),
            env=dict(env or {}),
        )
        self.nodes: list[DevNode] = []
        self.name_prefix = name_prefix
        self._given_folder = folder
        self._folder: Path | None = None
        self._network: LoopbackNetwork | None = None
        self._children: Children | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def __getitem__(self, name: str) -> DevNode:
        """Return the node with this name. Raises KeyError."""
        for node in self.nodes:
            if node.name == name:
                return node
        raise KeyError(f"{name}: there are {', '.join(node.name for node in self.nodes) or 'no nodes'}")

    @property
    def folder(self) -> Path:
        """The folder with the nodes' folders. Raises RuntimeError unless the cluster is started."""
        if self._folder is None:
            raise RuntimeError("the cluster is not started")
        return self._folder

    @property
    def running(self) -> list[DevNode]:
        """The nodes whose Serf agent is running and not paused."""
        return [node for node in self.nodes if node.running]

    def start(self, *, timeout_s: float = 30) -> None:
        """Start all nodes and wait until each sees all others alive.

        Raises Unfit if Serf is missing or an agent dies (the error quotes its log), and SerfTimeout after
        `timeout_s` seconds. In both cases all processes are killed first.
        """
        if self._children is not None:
            raise RuntimeError("the cluster is started already")
        for attempt in range(1, _MAX_START_ATTEMPTS + 1):
            try:
                self._start(timeout_s)
            except PortTaken:
                # Another program took a port between our check and the start of Serf.
                self.stop()
                if attempt == _MAX_START_ATTEMPTS:
                    raise
            except BaseException:
                self.stop()
                raise
            else:
                return

    def stop(self) -> None:
        """Kill all nodes and remove the temporary folder. Idempotent."""
        children, self._children = self._children, None
        network, self._network = self._network, None
        self._folder = None
        if children is not None:
            children.close()
        if network is not None:
            network.release()

    def add_node(self, *, voters: Voters | None = None) -> DevNode:
        """Start a new node and join it to the cluster. `wait_converged` waits until all nodes see it."""
        settings = self.settings if voters is None else replace(self.settings, voters=voters)
        node = self._add(settings)
        node.start()
        return node

    def heal(self, *, timeout_s: float = 30) -> None:
        """Resume paused nodes, restart dead nodes, and wait until all nodes see each other."""
        for node in self.nodes:
            node.resume()
        for node in self.nodes:
            node.start()
        self.wait_converged(timeout_s=timeout_s)

    def wait_for[T](self, predicate: Callable[[], T], timeout_s: float, what: str) -> T:
        """Poll `predicate` until it returns a true value, like the function `wait_for`."""
        return wait_for(predicate, timeout_s, what)

    def wait_converged(self, *, timeout_s: float = 30) -> None:
        """Wait until every running agent sees exactly the running nodes alive. Raises SerfTimeout.

        Serf takes 5 to 7 seconds to mark a killed or paused node as failed. It repairs a lost join only after
        half a minute, so this method makes an agent rejoin any node that the agent does not see.
        """
        join_at_s = monotonic() + _JOIN_AGAIN_S

        def converged() -> bool:
            nonlocal join_at_s
            running = self.running
            views = {node.name: _nodes_seen_alive_by(node) for node in running}
            if all(view == views.keys() for view in views.values()):
                return True
            if monotonic() >= join_at_s:
                join_at_s = monotonic() + _JOIN_AGAIN_S
                for node in running:
                    view = views[node.name]
                    missed = [other.bind_addr for other in running if view and other.name not in view]
                    if missed:
                        with contextlib.suppress(SerfError):
                            node.join(missed)
            return False

        def views() -> str:
            return ", ".join(
                f"{node.name} sees {' '.join(sorted(_nodes_seen_alive_by(node) or ['nothing']))}"
                for node in self.running
            )

        names = " ".join(node.name for node in self.running)
        wait_for(converged, timeout_s, f"every running node to see {names} alive and no other", seen=views)

    def _start(self, timeout_s: float) -> None:
        self.nodes = []
        self._network = claim_network(self.size)
        held = [self._network.fileno()]
        if self._given_folder is None:
            # `Children` gets the name before the folder exists, so that a kill at any time leaves no folder.
            self._folder = Path(tempfile.gettempdir()) / f"polity-{secrets.token_hex(8)}"
            self._children = Children(cleanup=self._folder, held=held)
            self._folder.mkdir(mode=0o700)
        else:
            self._folder = self._given_folder.absolute()
            self._children = Children(held=held)
        for _ in range(self.size):
            self._add(self.settings)
        # An agent gossips at fixed intervals from its start, so agents should not start at the same time.
        started = monotonic()
        phases = sorted(uniform(0, GOSSIP_TICK_S) for _ in self.nodes)
        for node, phase_s in zip(shuffled(self.nodes), phases, strict=True):
            sleep(max(0.0, started + phase_s - monotonic()))
            node.spawn_serf()
        for node in self.nodes:
            node.wait_ready(timeout_s=timeout_s)
        first, *others = self.nodes
        if others:
            # A join exchanges states. In the first round the first node learns of all others; in the second
            # they learn of each other. Gossip alone would take several ticks of 200 ms.
            for _ in range(2):
                first.join([node.bind_addr for node in others], timeout_s=timeout_s)
        for node in self.nodes:
            node.start_voter()
        self.wait_converged(timeout_s=timeout_s)

    def _add(self, settings: Settings) -> DevNode:
        if self._network is None or self._children is None:
            raise RuntimeError("the cluster is not started")
        index = len(self.nodes) + 1
        name = f"{self.name_prefix}{index}"
        address, ports = self._network.address(index), self._network.ports
        node = DevNode(
            name,
            bind_addr=f"{address}:{ports.gossip}",
            rpc_addr=f"{address}:{ports.rpc}",
            folder=self.folder / name,
            settings=settings,
            children=self._children,
            peers=self._seeds_for,
        )
        self.nodes.append(node)
        return node

    def _seeds_for(self, node: DevNode) -> list[str]:
        return [other.bind_addr for other in self.running if other is not node][:_MAX_SEEDS]


def _nodes_seen_alive_by(node: DevNode) -> set[str] | None:
    """Return the names of the nodes that this node sees alive, or None if its agent does not answer."""
    with contextlib.suppress(SerfError):
        return {name for name, status in node.members().items() if status == MemberStatus.ALIVE}
    return None
