"""Simulates the surroundings of `polity run`: clock, random numbers, Serf agents, ledgers and stderr.

All other code is the shipped code, even the lock and the file of each run, which are in a real folder. The
agent of a node has the address NODE:7373. Its clock and its ledger are in `machines.py`.
"""

import logging
import os
import re
from contextlib import AbstractContextManager
from math import inf
from typing import TYPE_CHECKING

from polity_cli.cli.common import terminal
from polity_cli.cli.common.interruption import Interruption
from polity_cli.core.client.client import Client, open_session
from polity_cli.core.client.follow import Follower
from polity_cli.core.client.session import Session
from polity_cli.core.config.environment import DEFAULT_NAMESPACE
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations import gate
from polity_cli.core.transport.port import Node
from polity_cli.core.voter.schema import ledger_path
from polity_cli.errors import SerfUnreachable
from polity_cli.roles.run import run_locks
from polity_cli.roles.run.holding import confirmer, runner
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop
from tests.proofs.simulation.runs.agents import HostNet
from tests.proofs.simulation.runs.command import FakeLink
from tests.proofs.simulation.runs.disks import play_disks
from tests.proofs.simulation.runs.machines import Machines, NodeLedger
from tests.proofs.simulation.runs.news import SimNews
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulator.dialer import GivenLedger, SimDialer, SimSerf
from tests.proofs.simulator.network import DETECTION_S, Seeded, SimPort
from tests.proofs.simulator.ports import SimLink
from tests.proofs.simulator.source import in_own_threads, replace_source
from tests.proofs.simulator.voter_lists import enter, first_voter_list, voter_id

if TYPE_CHECKING:
    from concurrent.futures import Future

    import pytest

    from tests.proofs.simulator.voter_lists import Voters

_PORT = 7373


class Environment:
    """The nodes n0, n1, ... of a polity, with a voter on each. `lines` is the log of messages and
    incidents."""

    def __init__(self, voters: Voters, seed: int, folder: str) -> None:
        self.machines = Machines(lambda: self.net.now_s)
        self.net = HostNet(self.machines, seed)
        self.folder = folder
        self.nodes = tuple(f"n{i}" for i in voters.numbers)
        self.lines: list[str] = []
        self.said: dict[str, list[str]] = {}
        """What each program wrote to stderr."""
        self.exit_codes: dict[str, int] = {}
        self.started_at = 0.0
        """The time of day at the start, in seconds since 1970."""
        self.fast_s = dict.fromkeys(self.nodes, 0.0)
        """The errors of the nodes' clocks."""
        self._cut_since: dict[frozenset[str], float] = {}
        self.reported_failed: set[str] = set()
        """Serf shows these nodes as failed on all other nodes, although they reach them."""
        self.ledgers: dict[str, NodeLedger] = {}
        self.without_heartbeats: set[str] = set()
        """These programs renew their leases only on disk."""
        self._containers: dict[str, str] = {}
        for i, node in enumerate(self.nodes):
            path = ledger_path(folder, DEFAULT_NAMESPACE, node)
            ledger = self.ledgers[path] = NodeLedger.create(path, node, voter_id(i))
            enter(ledger, first_voter_list(voters))
            self.net.add(node, ledger)

    def close(self) -> None:
        for host in self.net.hosts.values():
            host.kill()
        for ledger in self.ledgers.values():
            ledger.shut_down()

    def set_up(self, patch: pytest.MonkeyPatch) -> None:
        """Patch the shipped code to use the simulation."""
        machines, net = self.machines, self.net
        # Only leases are measured by the wrong clock of a node. Time limits of queries keep the true time.
        replace_source(
            patch,
            monotonic=net.clock,
            boottime_s=machines.boottime_s,
            boot_id=machines.boot_id,
            sleep=machines.sleep,
            time=lambda: self.time_of_day(machines.here()),
            uniform=net.chance.uniform,
            for_session=lambda: Seeded(net.chance.getrandbits(64), net.clock),
        )
        patch.setattr(gate, "_is_cpu_overloaded", lambda limit_s: False)
        # The names of these sockets are shared by the whole machine, which may run several simulations at
        # once.
        place = run_locks._node_socket
        patch.setattr(
            run_locks,
            "_node_socket",
            lambda namespace, node, role, agent: place(namespace, node, role, f"{self._place()} {agent}"),
        )
        play_disks(patch, self.net.disk_of)
        has_agent = Follower.has_agent.fget
        patch.setattr(
            Follower, "has_agent", property(lambda it: has_agent(it) and not self.lacks_heartbeats())
        )
        patch.setattr(confirmer, "_heartbeat_threads", {})
        patch.setattr(Client, "dialer", _Dialer(self))
        patch.setattr(Stop, "wait", in_own_threads(self._wait, Stop.wait))
        patch.setattr(runner, "WatchdogLink", FakeLink)
        patch.setattr(Interruption, "listen", lambda *_, **__: current().check_alive())
        patch.setattr(Interruption, "defer_signals", lambda self: None)
        patch.setattr(terminal, "never_wait_for_stderr", lambda: None)  # that would be for the whole process
        patch.setattr(terminal, "say", self.say)
        patch.setattr(logger, "handlers", [_Log(self)])
        patch.setattr(logger, "propagate", False)
        patch.setattr(logger, "isEnabledFor", lambda level: level >= logging.INFO)
        patch.setattr(terminal, "write_answer", self._emit)

    def container(self, program: str) -> str:
        """Put the program of this name into a container of its own, and return its state directory."""
        self._containers[program] = os.path.join(self.folder, program)
        return self._containers[program]

    def is_in_container(self) -> bool:
        return current().name in self._containers

    def lacks_heartbeats(self) -> bool:
        return current().name.rpartition(" in ")[2] in self.without_heartbeats

    def _place(self) -> str:
        return self._containers.get(current().name, self.folder)

    def time_of_day(self, node: str) -> float:
        """The time of day by the clock of this node."""
        return self.started_at + self.net.now_s + self.fast_s.get(node, 0.0)

    def say(self, text: str) -> None:
        self.said.setdefault(current().name, []).append(text)
        self.log_event(current().name, text)

    def _emit(self, text: str) -> bool:
        self.say(text)
        return True

    def log_event(self, who: str, text: str) -> None:
        self.lines.append(f"{self.net.now_s:8.3f}  {who}: {text}")

    def address(self, node: str) -> str:
        return f"{node}:{_PORT}"

    def settings(self, node: str) -> Settings:
        return Settings(self.address(node), None, self.folder, DEFAULT_NAMESPACE, None)

    def session(self, node: str) -> AbstractContextManager[Session]:
        """A session for a user on that node."""
        return open_session(self.settings(node))

    def part(self, groups: list[set[str]]) -> None:
        """Cut the network between these groups. Nodes that are in none of them form another group."""
        of = {node: next((i for i, group in enumerate(groups) if node in group), -1) for node in self.nodes}
        pairs = {frozenset((a, b)) for a in self.nodes for b in self.nodes if of[a] != of[b]}
        self._cut_since = {pair: self._cut_since.get(pair, self.net.now_s) for pair in pairs}

    def unlink(self, node: str, others: tuple[str, ...]) -> None:
        """Cut the links from a node to these others, in addition to the present cuts."""
        for other in others:
            self._cut_since.setdefault(frozenset((node, other)), self.net.now_s)

    def is_cut(self, one: str, other: str) -> bool:
        return frozenset((one, other)) in self._cut_since

    def members(self, home: str) -> tuple[Node, ...]:
        """Serf's members on that node. Some time after a cut, the nodes on the other side are shown as
        failed."""
        failed = {
            node
            for node in self.nodes
            if self.net.now_s >= self._cut_since.get(frozenset((home, node)), self.net.now_s) + DETECTION_S
        } | (self.reported_failed - {home})
        return tuple(
            node._replace(status="failed") if node.name in failed else node for node in self.net.members()
        )

    def _wait(self, stop: Stop, timeout_s: float = inf, *, until: Future | None = None) -> bool:
        over = Stop(stop)
        if until is not None:
            until.add_done_callback(lambda _: over.set())
        if timeout_s > 0 and not over.is_set():
            with over.waking(current().wake):
                self.machines.sleep(timeout_s)
        return stop.is_set()


class _Dialer(SimDialer):
    def __init__(self, environment):
        self._environment = environment

    def serf(self, settings, limit_s):
        return _Agent(self._environment, settings.rpc_addr.partition(":")[0])

    def network(self, settings, serf, agent):
        return _Port(self._environment, serf.node).reconnecting_network()

    def start_thread(self, name, work):
        parent = current()
        name = f"{name} in {parent.name}"
        parent.threads.append(Process(self._environment.net, name, parent.node, work, home=parent.home))

    def link(self, agent, node):
        return _HeartbeatLink(self._environment, node)

    def news(self, agent, node):
        return SimNews(self._environment, node)

    def ledger(self, settings, node, busy_timeout_s=0.0):
        path = ledger_path(settings.state_dir, settings.namespace, node)
        ledger = self._environment.ledgers.get(path)
        return GivenLedger(lambda: ledger)


class _HeartbeatLink(SimLink):
    def __init__(self, environment, node):
        self._port = _Port(environment, node)
        self._rate = environment.machines.rate(node)
        super().__init__(environment.net, node, self._port, reconnects=False)
        self._port.link = self

    def wait(self, timeout_s):
        if self.is_open:
            self._port.wait(self._net.now_s + max(1e-6, timeout_s / self._rate))


class _Log(logging.Handler):
    def __init__(self, environment):
        super().__init__()
        self._environment = environment

    def emit(self, record):
        self._environment.say(f"polity: {record.getMessage()}")


class _Agent(SimSerf):
    """A connection to the Serf agent of a node."""

    def __init__(self, environment: Environment, node: str) -> None:
        if not environment.net.is_up(node):
            raise SerfUnreachable(f"{node} is down")
        self.node = self.addr = node
        self._environment = environment

    def stats(self) -> dict[str, dict[str, str]]:
        return {"agent": {"name": self.node}}

    def members(self) -> tuple[Node, ...]:
        return self._environment.members(self.node)

    def members_filtered(self, *, name: str) -> tuple[Node, ...]:
        return tuple(node for node in self.members() if re.fullmatch(name, node.name))


class _Port(SimPort):
    """The port of one program, which sleeps while it waits for replies."""

    def __init__(self, environment: Environment, home: str) -> None:
        super().__init__(environment.net, home)
        self._environment = environment
        self._process: Process | None = None

    def on_arrival(self) -> None:
        if self._process is not None:
            self._process.wake()

    def members(self) -> tuple[Node, ...]:
        self.last_members = self._environment.members(self.home)
        return self.last_members

    def wait(self, until_s: float) -> None:
        if not self.link.is_open:
            self.link.inbox.clear()  # nobody reads these answers, so they would end each wait
        self._process = current()
        while not self.has_arrived() and self._environment.net.now_s < until_s:
            self._process.sleep_until(until_s)
        self._process = None
