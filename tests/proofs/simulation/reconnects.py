"""Runs the real `Rejoiner` on five voters, over a model of how Serf's joins exchange user events.

- RJ1: A Serf that kept running handles every event, even after it has forgotten the other side.
- RJ2: While the others have a quorum, restarted nodes without a snapshot handle no event twice.
- RJ3: All nodes meet again: at once without a quorum, and otherwise even if a node never tries by itself.
- RJ4: A restarted majority meets the other voters at once, since those may have rescued the cluster.
"""

import random
from contextlib import ExitStack, closing
from unittest.mock import patch

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership import rejoin
from polity_cli.serf.config import SerfConfig
from polity_cli.serf.types import Member
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY

SEEDS = range(8)
_VOTER_LIST = VoterList(POLITY, 1, (voter_set(1, 2, 3, 4, 5, rule=MAJORITY),))


class Node:
    """A machine with its Serf agent. An event is a pair of its Lamport time and a unique number."""

    addr = "127.0.0.1:1"

    def __init__(self, site, number):
        self.site, self.name, self.host = site, f"n{number}", f"127.0.0.{number}"
        self.address = f"{self.host}:7946"
        self.handled = []
        self.agent = None
        self.group = set()
        self.reboot()

    def reboot(self):
        self.close()
        self.group.discard(self)
        self.group, self.listed = {self}, {self}
        self.clock, self.min_time, self.buffer = 1, 0, set()

    def start_agent(self):
        self.agent = rejoin.Rejoiner(self, self.site.folder, "polity")
        self.agent._probe = lambda addresses, _: {a for a in addresses if self.site.connects(self, a)}
        assert self.agent.try_lock()

    def close(self):
        if self.agent:
            self.agent.close()
        self.agent = None

    def receive(self, events):
        new = {event for event in events - self.buffer if event[0] >= self.min_time}
        self.buffer |= new
        self.handled += new

    def stats(self):
        return {"agent": {"name": self.name}}

    def members(self):
        status = dict.fromkeys(self.listed, "failed") | dict.fromkeys(self.group, "alive")
        return [Member(node.name, node.host, 7946, {}, status[node], *[0] * 6) for node in status]

    members_filtered = members

    def join(self, addresses, replay=False, timeout_s=None):
        other = self.site.nodes[addresses[0]]
        if not replay:
            self.min_time = max(self.min_time, other.clock)
        group = self.group | other.group
        events, clock = self.buffer | other.buffer, max(self.clock, other.clock)
        for node in group:
            node.group, node.listed, node.clock = group, node.listed | group, clock
            node.receive(events)


class Site:
    def __init__(self, seed, folder):
        self.rng, self.folder = random.Random(seed), str(folder)
        self.all = [Node(self, number) for number in range(1, 6)]
        self.nodes = {node.address: node for node in self.all}
        self.now_s = 0.0
        self.isolated = set()

    def connects(self, node, address):
        return (node in self.isolated) == (self.nodes[address] in self.isolated)

    def run(self, seconds):
        for _ in range(int(seconds / rejoin.RETRY_S)):
            self.now_s += rejoin.RETRY_S
            for node in self.rng.sample(self.all, 5):
                if node.agent:
                    node.agent.reconnect_absent()

    def send(self, sender):
        event = sender.clock, self.rng.random()
        for node in sender.group:
            node.clock = event[0] + 1
            node.receive({event})
        return event

    def partition(self, first, second, third):
        self.isolated = {first, self.rng.choice([first, second])}
        forgets = self.rng.random() < 0.5
        for group in (set(self.isolated), set(self.all) - self.isolated):
            for node in group:
                node.group, node.listed = group, set(group) if forgets else node.listed
        events = {self.send(first), self.send(third)}
        self.run(4)
        self.isolated = set()
        self.run(2)
        assert all(events <= set(node.handled) for node in self.all), "RJ1"

    def forget(self, *nodes):
        for other in set(self.all) - set(nodes):
            other.listed = other.listed - set(nodes)

    def late_join(self, first, second, third):
        first.reboot()
        if self.rng.random() < 0.5:
            self.forget(first)
        self.run(self.rng.uniform(2, 58))
        first.join([second.address])
        assert not first.buffer, "RJ2"

    def two_meet_first(self, first, second, third):
        """Only the node that then joins the others can ignore their events."""
        first.reboot()
        second.reboot()
        first.join([second.address])
        own = self.send(first)
        first.start_agent()
        self.run(2)
        assert first.buffer == {own}, "RJ2"

    def no_own_join(self, first, second, third):
        first.reboot()
        self.run(64)

    def majority_returns(self, *majority):
        """The others have rescued the cluster, so they no longer contact these voters."""
        for node in self.all:
            node.close()
        for node in majority:
            node.reboot()
        for node in majority[1:]:
            node.join([majority[0].address])
        for node in majority:
            node.start_agent()
        self.run(2)
        assert len(majority[0].group) == 5, "RJ4"

    def power_cut(self, *_):
        for node in self.all:
            node.reboot()
            node.start_agent()
        self.run(2)

    def recover(self):
        assert len(self.all[0].group) == 5, "RJ3"
        for node in self.all:
            if not node.agent:
                node.start_agent()
        self.run(2)
        self.send(self.rng.choice(self.all))


def simulate(seed, folder):
    site = Site(seed, folder)
    ports = patch.multiple(
        rejoin,
        monotonic=lambda: site.now_s,
        shuffled=lambda items: site.rng.sample(items, len(items)),
        stored_voter_list=lambda *_: _VOTER_LIST,
        read_serf_config=lambda _: SerfConfig("", {}, {}),
    )
    with ports, ExitStack() as stack:
        for node in site.all:
            stack.enter_context(closing(node))
            node.join([site.all[0].address])
        site.recover()
        outages = [site.partition, site.late_join, site.two_meet_first, site.no_own_join, site.power_cut]
        outages = [*outages, site.majority_returns] * 2
        for outage in site.rng.sample(outages, len(outages)):
            outage(*site.rng.sample(site.all, 3))
            site.recover()
