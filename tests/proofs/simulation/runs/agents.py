"""The processes that answer for a voter: its agent, with the shipped `HeartbeatVoter`, and its hook.

Only the answers of the agent have the memory of the beats. A hook answers Serf's queries whenever no
agent runs, and half of them if it is installed beside the agent.
"""

import logging
from contextlib import closing

from polity_cli.core.config.environment import DEFAULT_NAMESPACE
from polity_cli.core.consensus import messages as m
from polity_cli.core.voter.events import Voter
from polity_cli.core.voter.heartbeats import HeartbeatVoter
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.system.stop import Stop
from tests.proofs.simulation.runs.disks import Disk
from tests.proofs.simulation.runs.process import Process
from tests.proofs.simulator.faults import Route, Way
from tests.proofs.simulator.network import SimNet


class SharedLedger(Ledger):
    """A view of another ledger's connection, without the agent's memory of the heartbeats."""

    def close(self):
        """The connection belongs to the other ledger."""


class Host:
    """What answers on one node. `heartbeats` is None unless the agent runs."""

    def __init__(self, net, machines, ledger):
        self.node = ledger.node
        self.ages_leases = True
        self.has_hook_beside = False
        self.heartbeats = None
        self.disk = Disk(net, ledger._db)
        self._net = net
        self._machines = machines
        self._ledger = ledger
        self._stop = Stop()
        self._threads = []
        self._waiting = {}
        """By route: the messages for a thread of the voter that waits for the disk."""

    def start_agent(self):
        heartbeats, stop = self.heartbeats, self._stop = HeartbeatVoter(self._notify), Stop()
        self._spawn("beats", lambda: _keep_heartbeats(heartbeats, self._ledger, stop))

    def end_agent(self, *, is_orderly=False):
        self.heartbeats = None
        self._stop.set()
        if not is_orderly:
            self.kill()
        for ranks in self._machines.subscribers[self.node]._ranks.values():  # their connections end
            for reply in ranks:
                reply(b"!")

    def kill(self):
        threads, self._threads, self._waiting = self._threads, [], {}
        for thread in threads:
            thread.kill()

    def boot(self):
        """The voter gets Serf's event that its node has joined."""
        self.disk.set_speed(0.0)
        self._machines.boot(self.node)
        self.ages_leases = True
        self.reader(self._net.agent(self.node) is not None).age_leases()

    def reader(self, is_agent, ledger=None):
        """The ledger as the agent or the hook sees it."""
        seen = SharedLedger((ledger or self._ledger)._db)
        if is_agent and self.heartbeats is not None:
            seen.memory = self.heartbeats.memory
        return seen

    def receive(self, parcel):
        self._machines.answering = self.node
        if codec.is_kind(parcel.data, m.Beat):
            self._reply(parcel, self.heartbeats.answer(parcel.data) if self.heartbeats else b"")
        elif parcel.route in self._waiting:
            self._waiting[parcel.route].append(parcel)
        elif self.disk.is_idle:
            self._answer([parcel], self._ledger)
        else:
            self._waiting[parcel.route] = [parcel]
            self._spawn("voter", lambda: self._work_off(parcel.route))

    def _work_off(self, route):
        """The agent commits all direct messages that wait as one group."""
        waiting = self._waiting[route]
        with closing(Ledger.open(self._ledger.path, self.node)) as ledger:
            while parcels := waiting[: None if route is Route.DIRECT else 1]:
                del waiting[: len(parcels)]
                self._answer(parcels, ledger)
        del self._waiting[route]

    def _answer(self, parcels, ledger):
        is_direct, agent = parcels[0].route is Route.DIRECT, self._net.agent(self.node)
        is_agent = is_direct or (
            agent is not None and not (self.has_hook_beside and self._net.chance.random() < 0.5)
        )
        if is_direct and agent is None:
            return
        ledger = self.reader(is_agent, ledger)
        voter = Voter(ledger, DEFAULT_NAMESPACE, logger=_QUIET, on_change=self._notify)
        replies = voter.answer_all(
            [parcel.data for parcel in parcels], REPLY_BYTES if is_direct else codec.RESPONSE_BYTES
        )
        for parcel, reply in zip(parcels, replies, strict=True):
            self._reply(parcel, reply)
        if self.ages_leases:
            ledger.age_leases()  # as a hook does; an agent does so without a message too

    def _reply(self, parcel, reply):
        self._net.observer.arrived(parcel, reply)
        if reply is not None:
            caller = parcel.caller
            self._net.post(Way.ANSWER, caller, parcel.number, self.node, caller.home, reply, parcel.route)

    def _notify(self, key):
        self._machines.subscribers[self.node].notify(key.encode())

    def _spawn(self, name, work):
        self._threads = [thread for thread in self._threads if not thread.is_over]
        self._threads.append(Process(self._net, f"{name} of {self.node}", self.node, work))


_QUIET = logging.Logger("voter", logging.CRITICAL)


def _keep_heartbeats(heartbeats, ledger, stop):
    try:
        heartbeats.run(ledger.path, ledger.node, stop)
    finally:
        if heartbeats._reader is not None:
            heartbeats._reader.close()


class HostNet(SimNet):
    """A network whose nodes answer by their `Host`."""

    def __init__(self, machines, seed):
        super().__init__(None, seed=seed)
        self.hosts = {}
        self._machines = machines

    def add(self, node, ledger):
        super().add(node, ledger)
        self.hosts[node] = Host(self, self._machines, ledger)

    def disk_of(self, path):
        return next(host.disk for node, host in self.hosts.items() if self.ledger(node).path == path)

    def start_agent(self, node):
        if self._nodes[node].agent is None:
            super().start_agent(node)
            if self.is_up(node):
                self.hosts[node].start_agent()

    def stop_agent(self, node, *, is_orderly=False):
        if self._nodes[node].agent is not None:
            super().stop_agent(node)
            self.hosts[node].end_agent(is_orderly=is_orderly)

    def crash(self, node, how="crashes"):
        super().crash(node, how)
        self.hosts[node].end_agent()

    def restart(self, node):
        super().restart(node)
        self.hosts[node].boot()
        if self.agent(node) is not None:
            self.hosts[node].start_agent()

    def deliver(self, parcel):
        if parcel.way is Way.ANSWER:
            super().deliver(parcel)
        elif self.is_up(parcel.target) and (parcel.route is Route.SERF or self.agent(parcel.target)):
            self.hosts[parcel.target].receive(parcel)
