"""Idle agents in a group of any size whose voters are gone, with the shipped refresh and rescue follower.

The old voters are n1 to n3, n7 is a non-voter, and all other nodes are spares. Only the times of the agents'
checks are imitated. No announcement arrives, which is the worst case.

    LQ1 every node learns of a newer voter list, and follows a rescue
    LQ2 in a large group, an agent asks only the listed voters, itself and three spares
    LQ3 a command, or an agent in a group of up to ten nodes, asks every node
"""

import random
import tempfile
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from statistics import median
from typing import NamedTuple

import pytest

from polity_cli.agent.dialer import AgentDialer
from polity_cli.core.client.client import Client
from polity_cli.core.membership.group_rescue.follower import RescueFollower
from polity_cli.core.membership.maintainer import MembershipMaintainer
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.spares import cluster_label
from polity_cli.core.wire.affiliation import Affiliation
from polity_cli.errors import PolityError
from polity_cli.system.clock import backoff_s
from polity_cli.system.log import logger
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.rescues import NON_VOTER, VOTERS, _Group
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.take_over import ProcessPort, ProcessStop
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import voter_id

LIMIT_S = 300
_GOSSIP_S = 3.0
"""A node sees a new tag within this time."""
_MOST_ASKED = len(VOTERS) + 1 + 3


class Spread(NamedTuple):
    """After how long the nodes knew, and how many nodes one of them asked at most."""

    median_s: float
    last_s: float
    most_asked: int


class _Port(ProcessPort):
    """Sends only to the nodes that the session has chosen, as the agent does."""

    def ask(self, message, *, again, only=()):
        chosen = self.addressing.choose_nodes(self._net.members())
        self._net.most_asked = max(self._net.most_asked, len(chosen))
        super().ask(message, again=again, only=sorted(chosen))


class _LargeGroup(_Group):
    def __init__(self, size, patch, *arguments):
        self.most_asked = 0
        self._tags = {}
        self._members = ()
        super().__init__(patch, *arguments)
        for number, node in list(enumerate(node_names(size), 1))[len(self.followers) :]:
            self.add(node, MemoryLedger(voter_id(number), lambda: self.now_s))
            self.enter(self.record, node)
            self.followers[node] = RescueFollower(self.client(node), node, partial(self.affiliation, node))
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: _Port(self, serf.node))
        self.spares = [node for node in self.voters() if node not in (*VOTERS, NON_VOTER)]
        self.publish(*self.voters())

    def publish(self, *nodes):
        """Update what Serf shows of these nodes. Building all members for each call would take too long."""
        for node in nodes:
            label = "" if node == NON_VOTER else cluster_label(self.list_of(node))
            self._tags[node] = Node(node, self.status.get(node, "alive"), bool(label), auto=label)
        self._members = tuple(self._tags.values())

    def members(self):
        return self._members

    def kill(self, *nodes):
        super().kill(*nodes)
        self.publish(*nodes)

    def affiliation(self, node):
        voter_list = self.list_of(node)
        has_quorum = voter_list.has_quorum_on({entry.node for entry in voter_list.voters} - self.down)
        return Affiliation(voter_list.polity, voter_list.epoch, node != NON_VOTER, has_quorum, False, False)

    def _send_directly(self, settings, serf, agent, nodes, message, deadline):
        current().sleep(0.002)  # a rescue needs three round trips for each node, within its reservation
        replies = ((node, self._receive(node, message)) for node in sorted(nodes) if node not in self.down)
        return ((node, reply) for node, reply in replies if reply)

    def refresh(self, session):
        maintainer = MembershipMaintainer(self.settings(session.node), None, ProcessStop(), None)
        maintainer._has_replaceable = True
        maintainer._refresh_voter_list(session)

    def spread(self, nodes, check, delays, knows):
        """Let each agent `check` after each of its `delays`, until it `knows`."""
        self._patch.setattr(Client.dialer, "samples_spares", AgentDialer.samples_spares)
        self.most_asked = 0
        began_s, times_s = self.now_s, []

        def agent(node, _):
            for delay_s in delays():
                current().sleep(delay_s)
                if self.now_s > began_s + LIMIT_S:
                    return
                with suppress(PolityError), self.client(node).session(ProcessStop()) as session:
                    check(node, session)
                if knows(node):
                    self.publish(node)
                    times_s.append(self.now_s - began_s)
                    return

        self.finish(*(self.start(node, partial(agent, node)) for node in nodes))
        if len(times_s) < len(nodes):
            raise Violation(f"LQ1: {len(nodes) - len(times_s)} nodes know nothing after {LIMIT_S} s")
        return Spread(median(times_s), max(times_s), self.most_asked)


def newer_voter_list(group):
    """Three spares have replaced the voters, which are gone now. No other node has heard of that."""
    new = sorted(group.spares)[-3:]
    behind = [node for node in group.voters() if node not in (*VOTERS, *new)]
    target = group.record_of(new, rule=group.record.current.rule).current
    newer = group.record.joint_with(target).completed()
    group.enter(newer, *new)
    group.kill(*VOTERS)
    is_small = len(group.up) <= 10

    group.do(behind.pop(), group.refresh)
    if group.most_asked < len(group.spares):
        raise Violation(f"LQ3: a command has asked only {group.most_asked} nodes")

    def regular_checks():
        every_s = group.settings("n1").reconcile.tend_every_s
        yield group.chance.uniform(0, every_s)
        while True:
            yield every_s * group.chance.uniform(0.75, 1.25)

    spread = group.spread(
        behind,
        lambda _, session: group.refresh(session),
        regular_checks,
        lambda node: group.ledger(node).me().epoch == newer.epoch,
    )
    if is_small and spread.most_asked < len(VOTERS) + len(group.spares):
        raise Violation(f"LQ3: an agent of a small group has asked only {spread.most_asked} nodes")
    if not is_small and spread.most_asked > _MOST_ASKED:
        raise Violation(f"LQ2: an agent has asked {spread.most_asked} nodes")
    return spread


def rescue(group):
    """All voters are gone, and a spare rescues the cluster. The others see its new tag."""
    group.kill(*VOTERS)
    rescuer = group.chance.choice(group.spares)
    group.do(rescuer, group.rescue)
    if group.rescuers != [rescuer]:
        raise Violation("LQ1: the rescue has failed")
    group.publish(rescuer)

    def checks_after_new_tag():
        yield group.chance.uniform(0, _GOSSIP_S) + 1
        for repeats in count(1):
            yield backoff_s(repeats, 1, 15) + 1

    return group.spread(
        [node for node in group.up if node != rescuer],
        lambda node, session: group.followers[node].check(session),
        checks_after_new_tag,
        lambda node: group.cluster_of(node) == group.cluster_of(rescuer),
    )


SCENARIOS = newer_voter_list, rescue


def simulate(scenario, size, seed=0):
    """Run one schedule, and return its `Spread`. Raises Violation."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        patch.setattr("os.fsync", lambda fd: None)
        patch.setattr(logger, "warning", lambda *_, **__: None)  # each follower would print a line
        return scenario(_LargeGroup(size, patch, folder, random.Random(seed), stack))
