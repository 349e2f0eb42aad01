"""Starts a large `--vote` group, with the agent's shipped bootstrapper and maintainer.

Each node sees the tags of each other node with a delay of its own. Messages are repeated and delayed.

    GS1  the nodes end up in one cluster with five voters, also if the first agent dies or hangs
    GS2  only a few nodes ever send messages to most of the others
    GS3  elections on all nodes have one winner, whenever they begin
    GS4  a new node joins neither of two working clusters, and the voters notice one that no tag shows
    GS5  with `--expect 3`, no partition, restart of Serf behind it or late tag leads to two clusters
    GS6  three agents bootstrap among members without polity, even if some of those have failed
"""

import os
import random
import tempfile
from collections import defaultdict
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import product
from types import SimpleNamespace

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.first_list import AUTOMATIC_SUFFIX
from polity_cli.core.client.local import entered_record
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.messages import AskEnd
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.membership.bootstrapper import Bootstrapper
from polity_cli.core.membership.maintainer import MembershipMaintainer
from polity_cli.core.membership.member_watch import MemberWatch
from polity_cli.core.operations.census import MEMBER_COUNT
from polity_cli.core.operations.voter_list import fetch_voter_list
from polity_cli.core.transport.port import Node
from polity_cli.core.transport.questions import QUESTION, decode
from polity_cli.core.transport.spares import NO_CLUSTER, cluster_label
from polity_cli.core.voter import handler
from polity_cli.errors import PolityError, TwoPolities
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.take_over import ProcessPort, ProcessStop
from tests.proofs.simulator.bootstraps import accept
from tests.proofs.simulator.cluster import unreliable
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.faults import Cut
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY

SEEDS = range(4)
NODES = [f"n{number:02}" for number in range(1, 21)]
_FIRST, *_OTHERS = NODES
_MOST = 15
_TICK_S = 0.25


class _GroupPort(ProcessPort):
    """Sends each message to the nodes that the session chooses, as the agent does."""

    def members(self):
        self.last_members = self._net.members_seen_by(self.home)
        return self.last_members

    def ask(self, message, *, again, only=()):
        members = self.members()
        nodes = self.addressing.choose_nodes(members) or {node.name for node in members if node.votes}
        if isinstance(message, AskEnd):
            nodes = {message.node}
        self._net.sent.append(message)
        self._net.contacts[self.home].update(nodes)
        super().ask(message, again=again, only=nodes)


class _Group(SessionCluster):
    """Serf runs on all nodes. The tags of those in `unlabelled` never show their cluster.

    `unreachable` and `suspected` hold pairs of nodes. In the second, Serf has noticed that. The Serf of the
    `restarted` nodes does not list the members that it cannot reach.
    """

    def __init__(self, patch, folder, stack, seed):
        super().__init__(NODES, patch, folder)
        self.chance = random.Random(seed)
        self.faults = unreliable(0, 0.1, 0.3, 0.1)
        self.down = set(NODES)
        self.expect = len(NODES) // 2 + 1
        self.unlabelled = set()
        self.unreachable, self.suspected = set(), set()
        self.restarted = set()
        self.contacts = defaultdict(set)
        self.threads = defaultdict(list)
        self._stack = stack
        self._tags = {node: [(-10.0, Node(node, "alive", False))] for node in NODES}
        self._delays_s = {(a, b): self.chance.uniform(0, 1) * (a != b) for a in NODES for b in NODES}
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: _GroupPort(self, serf.node))
        patch.setattr(Client.dialer, "send_to_agents", self._send_to_agents)
        patch.setattr(Client.dialer, "ask_agents", self._ask_agents)
        patch.setattr(Session, "agent_nodes", lambda it: {node.name for node in it.members() if node.votes})
        self._update_tags()

    def _update_tags(self):
        for node in set(NODES) - self.down:
            record = self.record_on(node)
            label = NO_CLUSTER if node in self.unlabelled else cluster_label(record)
            tags = Node(node, "alive", True, expects=0 if record else self.expect, auto=label)
            if tags != self._tags[node][0][1]:
                self._tags[node].insert(0, (self.now_s, tags))
        self.at(self.now_s + _TICK_S, self._update_tags)

    def show_tags_at_once(self, nodes):
        self.down.difference_update(nodes)
        for node in nodes:
            self._tags[node] = [(-10.0, Node(node, "alive", True, expects=self.expect, auto=NO_CLUSTER))]

    def members_seen_by(self, observer):
        members = []
        for node, versions in self._tags.items():
            if observer in self.restarted and (observer, node) in self.unreachable:
                continue
            seen_s = self.now_s - self._delays_s[observer, node]
            member = next(tags for set_s, tags in versions if set_s <= seen_s)
            status = "failed" if (observer, node) in self.suspected else self.status.get(node, "alive")
            members.append(member._replace(status=status))
        return tuple(members)

    def delay_tags(self, pairs, seconds):
        self._delays_s.update(dict.fromkeys(pairs, seconds))

    def untagged_nodes(self, source):
        """Each Serf agent checks its own tags, and a fifth of the acknowledgements are lost."""
        reached = [
            node for node in NODES if (source, node) not in self.unreachable and node not in self.status
        ]
        return [node for node in reached if not self._tags[node][0][1].votes and self.chance.random() > 0.2]

    def wait_for_serf(self, seconds):
        current().sleep(seconds)

    def _send_to_agents(self, settings, serf, agent, nodes, message, deadline):
        for node in self._connect(serf.node, nodes, deadline):
            yield node, handler.answer(self.ledger(node), message)

    def _ask_agents(self, settings, serf, agent, nodes, message, deadline):
        if decode(message.removeprefix(QUESTION))["topic"] != MEMBER_COUNT:
            return
        for node in self._connect(serf.node, nodes, deadline):
            watch = MemberWatch(lambda: None, lambda changes: None)
            watch.poll(SimpleNamespace(members=partial(self.members_seen_by, node)), node)
            yield node, watch.topics[MEMBER_COUNT].answer({})

    def _connect(self, source, nodes, deadline):
        self.contacts[source].update(nodes)
        silent = {node for node in nodes if node in self.down or (source, node) in self.unreachable}
        yield from sorted(set(nodes) - silent)
        if silent:
            current().sleep(deadline.left_s())

    def record_on(self, node):
        return entered_record(self.ledger(node))

    def start_agents(self, nodes):
        for node in nodes:
            self.at(self.now_s + self.chance.uniform(0, 1), self._start_agent, node)

    def _start_agent(self, node):
        self.down.discard(node)
        client, stop = self.client(node), ProcessStop()
        maintainer = MembershipMaintainer(self.settings(node), client, stop, lambda votes: None)
        self._stack.callback(lambda: maintainer._lock and os.close(maintainer._lock))

        def repeat(check):
            while True:
                with suppress(PolityError), client.session(stop) as session:
                    check(session)
                stop.wait(1)

        bootstrapper = Bootstrapper(client, stop, may_bootstrap=True)
        for check in (bootstrapper.check, partial(maintainer._check, is_regular=False)):
            self.threads[node].append(self._spawn(node, partial(repeat, check)))

    def _spawn(self, node, work):
        process = Process(self, node, node, work)
        self._stack.callback(process.kill)
        return process

    def hang(self, node):
        """Stop an agent's own work. Its voter still answers, unless the node is `down` too."""
        for thread in self.threads[node]:
            thread.kill()

    def run_on(self, nodes, program):
        results = []

        def run(node):
            current().sleep(self.chance.uniform(0, 0.5))
            try:
                results.append(program(self.session(node, ProcessStop())))
            except PolityError as error:
                results.append(error)

        for node in nodes:
            self._spawn(node, partial(run, node))
        self.run(self.now_s + 60, done=lambda: len(results) == len(nodes))
        return results

    def check_settles(self, nodes, *, coordinators=1):
        for _ in range(60):
            self.sleep(1)
            records = {self.record_on(node) for node in nodes}
            # A late spare keeps the first list here, because no `RecordFollower` runs.
            if None not in records and any(len(record.voters) == 5 for record in records):
                break
        else:
            raise Violation("GS1: the group has not settled")
        if len({record.polity for record in records}) > 1:
            raise Violation("GS1: there are several clusters")
        self.sleep(2)
        busy = sorted(node for node, contacts in self.contacts.items() if len(contacts) > _MOST)
        if len(busy) > coordinators:
            raise Violation(f"GS2: {', '.join(busy)} have each contacted more than {_MOST} nodes")


def _elect(session):
    return elect_role(session, "report", deadline=Deadline(15)).verdict


def _check_one_winner(group):
    results = group.run_on(NODES, _elect)
    if (results.count(Verdict.WON), results.count(Verdict.LOST)) != (1, len(NODES) - 1):
        raise Violation(f"GS3: {results}")


def together(group, seed):
    group.start_agents(NODES)
    group.check_settles(NODES)


def batches(group, seed):
    group.expect = (3, 11)[seed % 2]
    nodes = group.chance.sample(NODES, len(NODES))
    for first in range(0, len(nodes), 5):
        group.start_agents(nodes[first : first + 5])
        group.sleep(group.chance.uniform(1, 6))
    group.check_settles(NODES, coordinators=2)


def latecomers(group, seed):
    """Tags keep arriving during the bootstrap."""
    group.expect = len(NODES) - 2
    group.start_agents(NODES[:-2])
    group.run(30, done=lambda: group.ledger(_FIRST).register(VOTER_LIST).promised != ZERO)
    group.show_tags_at_once(NODES[-2:])
    group.start_agents(NODES[-2:])
    group.check_settles(NODES)
    if group.ledger(NODES[-1]).register(VOTER_LIST).tenure.term == 1:
        raise Violation("GS1: a late node has accepted the bootstrap, and would be stranded if that failed")


def interrupted(group, seed):
    """Some nodes have accepted a list of themselves before the others arrive."""
    early = group.chance.sample(NODES, (3, 12)[seed % 2])
    record = group.record_of(early, b"first" + AUTOMATIC_SUFFIX, MAJORITY)
    accept(group, record, early)
    group.start_agents(NODES)
    group.check_settles(NODES, coordinators=2)  # the first agent may not be a voter, and then another trims
    if group.record_on(_FIRST).polity != record.polity:
        raise Violation("GS1: the accepted list was replaced")


def cron_meanwhile(group, seed):
    group.start_agents(NODES)
    group.sleep(1 + seed % 4 / 2)
    _check_one_winner(group)
    group.check_settles(NODES, coordinators=6)  # the voters also ask the nodes whose tags are late


def scale_out(group, seed):
    voters = group.chance.sample(NODES, 5)
    group.enter(group.record_of(voters, rule=MAJORITY), *voters)
    group.start_agents(voters)
    group.sleep(3)
    new = [node for node in NODES if node not in voters]
    group.down.clear()
    group.sleep(2)  # their tags have spread before any of them gets the CPU
    group.start_agents(new)
    _check_one_winner(group)
    group.check_settles(NODES, coordinators=len(voters))


def failed_coordinator(group, seed):
    case = ("hangs", "dies before the bootstrap", "dies after the bootstrap", "restarts")[seed % 4]
    group.expect = len(_OTHERS)
    group.start_agents([_FIRST])
    group.sleep(2)
    group.start_agents(_OTHERS)
    if case == "dies after the bootstrap":
        group.run(30, done=lambda: group.ledger(_FIRST).me().epoch)
    group.hang(_FIRST)
    if case != "hangs":
        group.down.add(_FIRST)
    if case == "dies before the bootstrap":
        group.sleep(25)
        group.status[_FIRST] = "left"
    elif case == "restarts":
        group.sleep(25)
        group.start_agents([_FIRST])
    group.check_settles(_OTHERS, coordinators=2)


def second_cluster(group, seed):
    small, large, new = NODES[:3], NODES[3:-1], NODES[-1]
    group.enter(group.record_of(small, b"small---", MAJORITY), *small)
    group.enter(group.record_of(large[:5], b"large---", MAJORITY), *large)
    group.unlabelled = set(small) if seed % 2 else set()
    group.faults = ()
    group.down.clear()
    group.sleep(2)
    node = large[0] if group.unlabelled else new
    (result,) = group.run_on([node], lambda session: fetch_voter_list(session, Deadline(15)))
    if not isinstance(result, TwoPolities) or group.record_on(new):
        raise Violation(f"GS4: {node} has overlooked the second cluster: {result!r}")


def _start_two_sides(group, size):
    """Start all agents with `--expect 3`. For a minute, no tag crosses between the two returned sides."""
    group.expect = 3
    nodes = group.chance.sample(NODES, len(NODES))
    these, those = nodes[:size], nodes[size:]
    group.sleep(60)
    group.delay_tags(_pairs(these, those), 60)
    group.start_agents(NODES)
    return these, those


def _pairs(these, those):
    return {*product(these, those), *product(those, these)}


def _check_one_cluster_at_most(group):
    group.sleep(15)
    if len({record.polity for record in map(group.record_on, NODES) if record}) > 1:
        raise Violation("GS5: both sides have bootstrapped a cluster")


def partitioned(group, seed):
    """Serf has noticed the partition only in every second schedule."""
    these, those = _start_two_sides(group, (10, 10, 3, 7)[seed % 4])
    pairs, faults = _pairs(these, those), group.faults
    group.faults = (Cut(these, those), *faults)
    group.unreachable, group.suspected = pairs, pairs if seed % 2 else set()
    _check_one_cluster_at_most(group)
    group.faults, group.unreachable, group.suspected = faults, set(), set()
    group.delay_tags(pairs, 1)
    group.check_settles(NODES, coordinators=len(NODES))


def restarts_behind_a_partition(group, seed):
    """On the smaller side, only the last agent by name still lists the other side."""
    these, those = _start_two_sides(group, (3, 7)[seed % 2])
    group.faults = (Cut(these, those), *group.faults)
    group.unreachable = group.suspected = _pairs(these, those)
    group.restarted = set(sorted(these)[:-1])
    _check_one_cluster_at_most(group)
    group.run_on(these, _elect)
    if any(map(group.record_on, these)):
        raise Violation("GS5: an election has bootstrapped a cluster on the smaller side")


def late_tags(group, seed):
    these, those = _start_two_sides(group, (10, 3)[seed % 2])
    _check_one_cluster_at_most(group)
    group.delay_tags(_pairs(these, those), 1)
    group.check_settles(NODES, coordinators=len(NODES))


def three_agents(group, seed):
    group.expect = 3
    nodes = group.chance.sample(NODES, len(NODES))
    agents = nodes[:3]
    group.status = dict.fromkeys(nodes[3 : 3 + (9, 0, 4, 7)[seed % 4]], "failed")
    group.start_agents(agents)
    group.run(group.now_s + 60, done=lambda: all(map(group.record_on, agents)))
    if not all(map(group.record_on, agents)):
        raise Violation("GS6: three agents have not bootstrapped a cluster")


SCENARIOS = (
    together,
    batches,
    latecomers,
    interrupted,
    cron_meanwhile,
    scale_out,
    failed_coordinator,
    second_cluster,
    partitioned,
    restarts_behind_a_partition,
    late_tags,
    three_agents,
)


@contextmanager
def new_group(seed):
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        yield _Group(patch, folder, stack, seed)


def simulate(scenario, seed):
    """Run one schedule. Raises Violation."""
    with new_group(seed) as group:
        scenario(group, seed)
