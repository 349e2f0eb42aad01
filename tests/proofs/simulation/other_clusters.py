"""Bootstraps, elections and new nodes next to the remains of an older cluster, with the shipped code.

Messages are repeated and delayed. They are also lost, until the round in which an outcome is required.

    Y1  with --expect N, no cluster exists before N agents are up
    Y2  then there is one without any election, and it may be trimmed; without --expect, there is none
    Y3  no automatic bootstrap succeeds beside a non-voter that knows a cluster and answers
    Y4  a silent non-voter does not block the first election
    Y5  every candidate's error names the dead node that blocks the bootstrap
    Y6  stale nodes make no election of the working cluster fail, and the voter list reports them
    Y7  a node of another cluster that is permanent or silent, or has a quorum, work or a pin, is an error
    Y8  a command on a stale node fails, with the hint to dissolve that node
    Y9  a new node joins the working cluster, and never a stale node's
    Y10 renamed hosts bootstrap no second cluster, but they join their old one if it still has a voter
"""

import random
import tempfile
from contextlib import ExitStack, closing, suppress
from functools import partial

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.first_list import is_automatic
from polity_cli.core.client.local import entered_record
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.messages import NO_POLITY, Refusal
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import PINNED
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.membership.bootstrapper import Bootstrapper
from polity_cli.core.membership.voters import answering_voters
from polity_cli.core.operations.voter_list import fetch_voter_list
from polity_cli.core.transport import questions
from polity_cli.core.transport.spares import cluster_label
from polity_cli.core.voter import handler, identity, machine_marks, non_voter
from polity_cli.core.voter.identity import Identity
from polity_cli.core.wire import codec
from polity_cli.core.wire.affiliation import AFFILIATION
from polity_cli.errors import PolityError, TwoPolities
from polity_cli.monitoring.reports.affiliation import AffiliationReporter
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.roles.run.run_locks import lock_run
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.take_over import ProcessPort, ProcessStop
from tests.proofs.simulator.cluster import unreliable
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY

SEEDS = range(24)
OLD = "n1", "n2", "n3", "n4", "n5"
NEW = "n6", "n7", "n8"
LATE = "n9"
OLD_ID, NEW_ID = b"old-----", b"new-----"


class _Fleet(SessionCluster):
    """Nine nodes with `polity agent --vote`, except for those in `permanent` and `non_voters`.

    Direct connections do not reach the nodes in `closed_ports`.
    """

    def __init__(self, patch, folder, stack):
        self.expect = 0
        self.permanent, self.non_voters, self.closed_ports = set(), set(), set()
        self.stack = stack
        super().__init__(9, patch, folder)
        self.terminate(*self.voters())
        self._reporters = {}
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: ProcessPort(self, serf.node))
        patch.setattr(Client.dialer, "ask_agents", self._ask_agents)
        patch.setattr(Client.dialer, "send_to_agents", self._send_to_agents)
        patch.setattr(questions, "send", self._send_to_agents)
        patch.setattr(Session, "agent_nodes", lambda _: set(self.voters()))

    def terminate(self, *nodes):
        self.down.update(nodes)
        self.status.update(dict.fromkeys(nodes))

    def start(self, *nodes):
        self.revive(*nodes)
        for node in nodes:
            self._reporters[node] = AffiliationReporter(
                self.client(node), node, ReportStore(), lambda node=node: node not in self.permanent
            )

    def rename_hosts(self, new_names):
        """Give each node a machine of its own, and then restart these machines under their new names."""
        old_names = {new: old for old, new in new_names.items()}
        for module in (identity, machine_marks):
            self._patch.setattr(module, "host_name", lambda: current().node)
            self._patch.setattr(module, "machine_id", lambda: old_names.get(current().node, current().node))
        self.run_on(new_names, lambda session: Identity(self.folder, "polity", session.node).follow())
        self.terminate(*new_names)
        self.start(*old_names)

    def members(self):
        return tuple(map(self._with_tags, super().members()))

    def _with_tags(self, node):
        if node.name in self.non_voters | self.permanent:
            return node._replace(votes=node.name in self.permanent)
        record = entered_record(self.ledger(node.name))
        return node._replace(auto=cluster_label(record), expects=0 if record else self.expect)

    def _answer_that_fits(self, ledger, data):
        if any(ledger is self.ledger(node) for node in self.non_voters):
            return non_voter.respond(ledger, *codec.decode_with_serials(data, codec.QUERY_BYTES))
        return super()._answer_that_fits(ledger, data)

    def _reachable(self, nodes, deadline):
        yield from sorted(set(nodes) - self.down - self.closed_ports)
        if any(self.status[node] for node in set(nodes) & (self.down | self.closed_ports)):
            current().sleep(deadline.left_s())

    def _send_to_agents(self, *arguments):
        nodes, message, deadline = arguments[-3:]
        if message.startswith(questions.QUESTION):
            return
        for node in self._reachable(nodes, deadline):
            yield node, handler.answer(self.ledger(node), message)

    def _ask_agents(self, settings, serf, agent, nodes, message, deadline):
        for node in self._reachable(nodes, deadline):
            yield node, self._reporters[node].topics[AFFILIATION].answer({})

    def cluster_ids(self, nodes):
        return {self.ledger(node).me().polity for node in nodes} - {NO_POLITY}

    def disturb(self, *, loss):
        self.faults = unreliable(self.chance.choice([0, loss]), 0.1, 0.3, 0.1)

    def run_on(self, nodes, program):
        """Run a function of a session on these nodes at nearly the same time. Returns results and errors."""
        results = {}

        def run(node):
            current().sleep(self.chance.uniform(0, 0.5))
            try:
                results[node] = program(self.session(node, ProcessStop()))
            except PolityError as error:
                results[node] = error

        processes = [Process(self, node, node, partial(run, node)) for node in nodes]
        self.run(self.now_s + 600, done=lambda: all(process.is_over for process in processes))
        return [results[node] for node in nodes]


def _require(condition, text):
    if not condition:
        raise Violation(text)


def _elect(session):
    return elect_role(session, "report", deadline=Deadline(15)).verdict


def _has_one_winner(results):
    wins = results.count(Verdict.WON) + results.count(Verdict.HELD)
    return wins == 1 and results.count(Verdict.LOST) == len(results) - 1


def _run_agent(fleet, session):
    bootstrapper = Bootstrapper(fleet.client(session.node), session.stop, may_bootstrap=fleet.expect > 0)
    end = Deadline(70)
    while end.left_s():
        with suppress(PolityError):
            bootstrapper.check(fleet.session(session.node, session.stop))
        current().sleep(fleet.chance.uniform(2, 10))


def expected_agents(fleet, seed):
    fleet.expect = (0, 3, 4, 5)[seed % 4]
    early = OLD[: fleet.expect - 1]
    fleet.disturb(loss=0.1)
    fleet.start(*early)
    fleet.run_on(early, partial(_run_agent, fleet))
    if not fleet.expect:
        _require(not fleet.cluster_ids(OLD), "Y2: agents without --expect have bootstrapped")
        return
    fleet.run_on(early, _elect)
    _require(not fleet.cluster_ids(OLD), f"Y1: {len(early)} of {fleet.expect} agents have bootstrapped")
    fleet.start(*OLD)
    fleet.run_on(OLD, partial(_run_agent, fleet))
    cluster_ids = fleet.cluster_ids(OLD)
    _require(len(cluster_ids) == 1, f"Y2: the agents have bootstrapped {len(cluster_ids)} clusters")
    _require(is_automatic(*cluster_ids), "Y2: the first voter list will not be trimmed")
    fleet.kill("n1")
    fleet.disturb(loss=0)
    _require(_has_one_winner(fleet.run_on(OLD[1:], _elect)), "Y2: the election after a failure has failed")


def replacements(fleet, seed):
    """Three new voters start beside two non-voters, of which n5 knows a cluster."""
    case = ("answers", "closed port", "permanent", "silent")[seed % 4]
    fleet.non_voters = {"n4", "n5"}
    fleet.enter(fleet.record_of(OLD[:3], OLD_ID, MAJORITY), "n5")
    fleet.start("n4", "n5", *NEW)
    fleet.disturb(loss=0)
    if case == "silent":
        fleet.down.add("n5")
        _require(_has_one_winner(fleet.run_on(NEW, _elect)), "Y4: a silent agent has blocked the election")
        return
    fleet.closed_ports = {"n5"} if case == "closed port" else set()
    fleet.permanent = set(NEW) if case == "permanent" else set()
    fleet.expect = fleet.chance.choice([0, 3])
    fleet.at(fleet.now_s + 40, fleet.down.add, "n5")  # by then, it has answered every agent
    fleet.run_on(NEW, partial(_run_agent, fleet))
    fleet.revive("n5")
    fleet.run_on(NEW, _elect)
    expected = {OLD_ID} if case == "answers" else set()
    _require(fleet.cluster_ids(NEW) == expected, f"Y3: {case}: the new nodes are in {fleet.cluster_ids(NEW)}")


def renamed_hosts(fleet, seed):
    """Three voters come back under new host names. The other two are either gone, or keep their names."""
    has_survivors = seed % 2
    fleet.expect = fleet.chance.choice([0, 3])
    fleet.enter(fleet.record_of(OLD, OLD_ID, MAJORITY), *OLD)
    fleet.start(*(OLD if has_survivors else OLD[:3]))
    fleet.rename_hosts(dict(zip(OLD, NEW, strict=False)))
    fleet.disturb(loss=0)
    fleet.run_on(NEW, partial(_run_agent, fleet))
    errors = fleet.run_on(NEW, _elect)
    expected = {OLD_ID} if has_survivors else set()
    _require(fleet.cluster_ids(NEW) == expected, f"Y10: the renamed hosts are in {fleet.cluster_ids(NEW)}")
    for old, error in zip(OLD, errors, strict=False):
        _require(has_survivors or f"polity@{old}.ledger" in str(error), f"Y10: {error!r}")


def dead_node(fleet, seed):
    fleet.start(*OLD)
    fleet.kill("n5")
    fleet.status["n5"] = ("failed", "alive")[seed % 2]
    fleet.disturb(loss=0.1)
    for error in fleet.run_on(OLD[:4], _elect):
        _require("n5" in str(error), f"Y5: {error}")


def _return_old_nodes(fleet, nodes):
    """Start a working cluster, and these nodes of an older one. n1 was stopped in the middle of a job."""
    fleet.enter(fleet.record_of(OLD, OLD_ID, MAJORITY), *OLD)
    fleet.enter(fleet.record_of(NEW, NEW_ID, MAJORITY), *NEW)
    with closing(_lock(fleet, "n1", "backup")) as lock:
        lock.write("backup", 7)
    fleet.status.update(dict.fromkeys(OLD, fleet.chance.choice([None, "failed"])))
    fleet.start(*nodes, *NEW)


def _lock(fleet, node, role):
    return fleet.stack.enter_context(
        closing(lock_run(fleet.folder, "polity", node, role, agent=fleet.folder))
    )


def stale_nodes(fleet, seed):
    stale = OLD[: 1 + seed % 2]
    _return_old_nodes(fleet, stale)
    _lock(fleet, "n1", "backup")  # as while the agent tries to release the role
    _lock(fleet, "n1", "report").write("report", 0)  # as during an election
    fleet.disturb(loss=0.2)
    results = fleet.run_on(NEW, _elect)
    _require(not any(isinstance(result, TwoPolities) for result in results), f"Y6: {results}")
    fleet.disturb(loss=0)
    _require(_has_one_winner(fleet.run_on(NEW, _elect)), "Y6: the elections have failed")
    (voters,) = fleet.run_on(["n6"], lambda session: answering_voters(session, deadline=Deadline(15)))
    _require((voters.stale, voters.spares) == (stale, ()), f"Y6: {voters}")
    for node, error in zip(stale, fleet.run_on(stale, _elect), strict=True):
        _require(isinstance(error, TwoPolities) and f"dissolve` on {node}" in error.hint, f"Y8: {error!r}")

    fleet.start(LATE)
    with fleet.without(*NEW[: seed % 4]):
        fleet.run_on([LATE], lambda session: fetch_voter_list(session, Deadline(15)))
    fleet.run_on([LATE], lambda session: fetch_voter_list(session, Deadline(15)))
    _require(fleet.cluster_ids([LATE]) == {NEW_ID}, f"Y9: the new node is in {fleet.cluster_ids([LATE])}")


def _pin(session):
    with session.changing_work_locks():
        return session.elect(lock_of("db"), mark=PINNED).verdict


def active_nodes(fleet, seed):
    """n1 is idle, but n2 must not be ignored."""
    case = ("permanent", "silent", "quorum", "quorum through Serf", "work", "pin")[seed % 6]
    if case == "pin":
        fleet.enter(fleet.record_of(OLD, OLD_ID, MAJORITY), *OLD)
        fleet.start(*OLD)
        assert fleet.run_on(["n2"], _pin) == [Verdict.WON]
        fleet.terminate(*OLD)
    _return_old_nodes(fleet, OLD[:3] if case.startswith("quorum") else OLD[:2])
    fleet.permanent = {"permanent": {"n2"}, "quorum through Serf": {"n3"}}.get(case, set())
    fleet.closed_ports = {"silent": {"n2"}, "quorum through Serf": {"n3"}}.get(case, set())
    if case == "work":
        _lock(fleet, "n2", "db").write("db", 3)
    if case == "silent" and seed % 12 < 6:
        fleet.terminate("n1")
    elif case != "permanent":
        fleet.tamper = _drop_refusals_except_of_n1
    fleet.start(LATE)
    for result in fleet.run_on([*NEW, LATE], _elect):
        _require(isinstance(result, TwoPolities), f"Y7: {case}: {result!r}")
    _require(not fleet.cluster_ids([LATE]), f"Y9: {case}: the new node has chosen a cluster")


def _drop_refusals_except_of_n1(node, data):
    is_lost = node != "n1" and isinstance(codec.decode_reply(data), Refusal)
    return [] if is_lost else [(node, data)]


SCENARIOS = expected_agents, replacements, renamed_hosts, dead_node, stale_nodes, active_nodes


def simulate(scenario, seed):
    """Run one schedule. Raises Violation."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        fleet = _Fleet(patch, folder, stack)
        fleet.chance = random.Random(seed)
        scenario(fleet, seed)
