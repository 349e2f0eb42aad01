"""A simulated cluster that the shipped code reaches as it reaches a real one: by settings and sessions.

    def test_something(simulated):
        cluster = simulated(3)                  n1 to n3 have bootstrapped a polity, and two are a quorum
        cluster.session("n1").elect("job")
        cluster.at(20.0, cluster.kill, "n1")

Only Serf's agents, the ledgers' files and the clocks are replaced. `simulated` is a fixture for all tests.
"""

import re
from contextlib import ExitStack, nullcontext
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from polity_cli.core.client import session as session_module
from polity_cli.core.client.client import Client
from polity_cli.core.client.leases import Leases
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.operation import Order, Outcome
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.serf.client import SerfClient
from polity_cli.serf.types import Ack
from polity_cli.system.stop import Stop
from tests.proofs.simulator.cluster import ROUND_TRIP_S, Cluster, ClusterPort
from tests.proofs.simulator.dialer import GivenLedger, SimDialer, SimSerf
from tests.proofs.simulator.network import Seeded
from tests.proofs.simulator.source import in_own_threads, replace_source
from tests.proofs.simulator.voter_lists import MAJORITY


@pytest.fixture
def simulated(monkeypatch, tmp_path):
    """Makes a cluster whose first nodes are the voters of a polity; with 0 voters it has no polity."""

    def make(voters, nodes=0, *, rule=MAJORITY):
        cluster = SessionCluster(nodes or voters, monkeypatch, str(tmp_path))
        if voters:
            cluster.bootstrap(voters, rule)
        return cluster

    return make


class Done(NamedTuple):
    """An operation on a role that a session has run."""

    begun_s: float
    order: Order
    timeout_s: float
    outcome: Outcome


class SessionCluster(Cluster):
    """All nodes have `folder` as their state directory. `done` are the operations of sessions so far.

    Serf's agents raise the `serf_errors`, one for each call, until the list is empty. `pings` has the sender
    of each ping with a tag filter.
    """

    def __init__(self, nodes, patch, folder):
        self.folder, self.done, self.serf_errors, self._patch = folder, [], [], patch
        self.pings = []
        super().__init__(nodes)
        self.rng = Seeded(1, lambda: self.tick)  # rounds grow with time, as in real clusters
        patch.setattr(SerfClient, "connect", lambda addr, **_: _Agent(self, addr.partition(":")[0]))
        patch.setattr(Client, "dialer", _Dialer(self))
        self._sessions = ExitStack()
        patch.setattr(session_module, "run_operation", self._run_operation)
        patch.setattr(Ledger, "open_existing", lambda _, node, **__: self.ledger(node))
        patch.setattr(Ledger, "open", lambda _, node, **__: self.ledger(node))
        replace_source(patch, boottime_s=self.clock, sleep=self.sleep, for_session=lambda: self.rng)
        patch.setattr(Stop, "wait", in_own_threads(self._wait, Stop.wait))

    def add(self, node, ledger=None):
        super().add(node, ledger)
        path = Path(ledger_path(self.folder, "polity", node))
        path.unlink(missing_ok=True)
        if ledger is not None:
            ledger.path = str(path)
            path.touch()

    def members(self):
        # The locks of runs are named after a node's address, and other tests run on this machine too.
        return tuple(node._replace(address=self.folder) for node in super().members())

    def settings(self, node):
        return Settings(f"{node}:7373", None, self.folder, "polity", None)

    def client(self, node):
        return Client(self.settings(node))

    def session(self, node, stop=None, **options):
        """A session that lasts to the end of the test. `options` are those of `Client.session`."""
        return self._sessions.enter_context(self.client(node).session(stop, **options))

    def sleep(self, seconds):
        self.run(self.now_s + seconds)

    def untagged_nodes(self, source):
        """The nodes that acknowledge a ping from `source` to the members without the voter tag."""
        return [node.name for node in self.members() if not node.votes and node.name not in self.down]

    def wait_for_serf(self, seconds):
        self.sleep(seconds)

    def _wait(self, stop, timeout_s=inf):
        if timeout_s > 0:
            self.run(self.now_s + max(timeout_s, 1e-6), done=stop.is_set)
        return stop.is_set()

    def at(self, at_s, act, *args, **options):
        """Call `act` with these arguments at that time."""
        self.call_at(at_s, lambda _: act(*args, **options))

    def before(self, method, act, *args, **options):
        """Call `act` with these arguments before the next call of this method of any session."""
        owner, name = session_method(method)
        shipped = getattr(owner, name)

        def once(*call, **call_options):
            self._patch.setattr(owner, name, shipped)
            act(*args, **options)
            return shipped(*call, **call_options)

        self._patch.setattr(owner, name, once)

    def _run_operation(self, voters, order, voter_list, *, deadline, **options):
        begun_s, timeout_s = self.now_s, deadline.left_s()
        outcome = run_operation(voters, order, voter_list, deadline=deadline, **options)
        self.done.append(Done(begun_s, order, timeout_s, outcome))
        return outcome


class _Dialer(SimDialer):
    def __init__(self, cluster):
        self._cluster = cluster

    def network(self, settings, serf, agent):
        return _Port(self._cluster, serf.node)

    def ledger(self, settings, node, busy_timeout_s=0.0):
        path = Path(ledger_path(settings.state_dir, settings.namespace, node))
        return GivenLedger(lambda: self._cluster.ledger(node) if path.exists() else None)


class _Port(ClusterPort):
    has_serf = property(lambda self: not self._net.serf_errors)


class _Agent(SimSerf):
    """A connection to the Serf agent of a node."""

    def __init__(self, cluster, node):
        self._cluster, self.node = cluster, node
        self.addr = node
        self._call()

    def stats(self):
        return {"agent": {"name": self.node}}

    def members(self):
        self._call()
        return [
            SimpleNamespace(name=node.name, addr="192.0.2.1", tags={}) for node in self._cluster.members()
        ]

    def members_filtered(self, *, name):
        self._call()
        return tuple(node for node in self._cluster.members() if re.fullmatch(name, node.name))

    def query(self, name, *, filter_tags=None, **options):
        if filter_tags is None:
            return super().query(name, **options)
        assert (name, filter_tags, options["request_ack"]) == ("_serf_ping", {"polity": "^$"}, True)
        self._cluster.pings.append(self.node)
        return nullcontext(_Acks(self._cluster, self._cluster.untagged_nodes(self.node)))

    def _call(self):
        if self._cluster.serf_errors:
            raise self._cluster.serf_errors.pop(0)


class _Acks:
    """The stream of a ping."""

    def __init__(self, cluster, nodes):
        self._cluster, self._nodes = cluster, list(nodes)

    def next(self, timeout_s):
        if self._nodes:
            return Ack(self._nodes.pop())
        self._cluster.wait_for_serf(max(timeout_s, ROUND_TRIP_S))
        return None


def session_method(method):
    """Return the class that implements a request of a session, and the request's name in that class."""
    name = {"leases": "latest", "list_leases": "running"}.get(method, method)
    return (Leases if hasattr(Leases, name) else Session), name
