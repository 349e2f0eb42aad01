"""Rescues of a group of replaceable voters, with the shipped command, followers and SQLite ledgers.

The voters are n1 to n3, n4 to n6 are spares, and n7 is a non-voter. The rescue's requests are lost, delayed
and repeated much later. Only the agents' reports on their quorum and their work are imitated.

    Q1  no rescue succeeds while a reachable cluster has a quorum, so only one of several rescues succeeds
    Q2  each term that is won exceeds all earlier terms of its role, in whichever cluster
    Q3  a rescue keeps the newest holder that a survivor knows, and outlasts the survivors' leases and work
    Q4  a node does not follow if its cluster has a quorum, if it is busy, or if there are two successors
    Q5  otherwise all nodes end up in one cluster, with the old quorum rule and without the non-voter's vote
    Q6  a rule that the operator sets afterwards stays
    Q7  with a permanent voter on the list, only a voter can be rescued, and no node follows by itself
    Q8  a job keeps any result that a survivor knows, and counts as interrupted only if it was seen running
    Q9  a release that failed in the outage takes effect in the new cluster, but never on a later tenure
    Q10 a waiter outlasts a rescue and starts once its node has joined, but exits if two clusters stay apart
    Q11 if no voter survives, new work outlasts a default lease, and a waiter one as long as its own
    Q12 a rescue waits until Serf shows each dead holder as failed, but not for a live one without an agent
    Q13 a rescue does not wait for rolled-back voters, but names them, and succeeds once they have new ledgers
"""

import random
import tempfile
from contextlib import ExitStack, closing, suppress
from functools import partial
from itertools import combinations
from unittest.mock import Mock

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.local import entered_record
from polity_cli.core.client.session import SessionOptions
from polity_cli.core.consensus import endings
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.messages import NO_POLITY
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.rescue import RESCUE_RULE
from polity_cli.core.consensus.rollback import serial_entry
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.consensus.voter_list import Enrolled
from polity_cli.core.membership.group_rescue import coordinator, notes
from polity_cli.core.membership.group_rescue.follower import RescueFollower
from polity_cli.core.membership.group_rescue.survey import Surveyor
from polity_cli.core.membership.log_copier import LogCopier
from polity_cli.core.membership.voters import read_voter_status
from polity_cli.core.operations import rescue_wait
from polity_cli.core.operations.reconfigure import reconfigure
from polity_cli.core.transport import questions
from polity_cli.core.transport.sightings import CONTACTS
from polity_cli.core.transport.spares import cluster_label
from polity_cli.core.voter import handler, log_store
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire.affiliation import AFFILIATION, Affiliation
from polity_cli.core.wire.log_pages import LOG_PAGE
from polity_cli.core.wire.rescue_notes import RESCUE
from polity_cli.errors import TwoPolities, Unfit
from polity_cli.roles.run import reasons
from polity_cli.roles.run.frontend import Frontend
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.releasing.abandoned_roles import release_abandoned
from polity_cli.roles.run.run_locks import lock_run
from polity_cli.roles.run.slots.runs import read_runs
from polity_cli.roles.run.spec import Bounds, CommandSpec, RunSpec
from polity_cli.serf.types import Ack
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.take_over import ProcessPort, ProcessStop
from tests.proofs.simulator.dialer import SimSerf
from tests.proofs.simulator.sessions import SessionCluster

VOTERS = "n1", "n2", "n3"
SPARES = "n4", "n5", "n6"
NON_VOTER = "n7"
RULE = QuorumPercentage(0.5, 2)
STALL_S = notes.RESERVATION_S + 15
_open_new = Ledger.open
_open_existing = Ledger.open_existing


def _empty(ledger, voter):
    with ledger.transaction(VOTER_LIST) as transaction:
        transaction.reset_to(VoterIdentity(voter, NO_POLITY, 0, b""), b"", {})


class _Group(SessionCluster):
    """`cuts` are the pairs of nodes without a direct connection. `old_agents` answer no questions."""

    def __init__(self, patch, folder, chance, resources):
        self._resources = resources
        super().__init__(7, patch, folder)
        self.chance = chance
        self.cuts, self.old_agents, self.working, self.pinned = set(), set(), set(), set()
        self.permanent = set()
        self.moved = []
        """The nodes that can reach the others, but cannot be reached at their new addresses yet."""
        self.loss = 0.0
        self.before_request = lambda node, step: None
        self.rescuers = []
        self.terms = {}
        self.followers = {
            node: RescueFollower(self.client(node), node, partial(self.affiliation, node))
            for node in self.voters()
        }
        patch.setattr(Client.dialer, "network", lambda _, serf, agent: ProcessPort(self, serf.node))
        patch.setattr(Client.dialer, "send_to_agents", self._send_directly)
        patch.setattr(Client.dialer, "ask_agents", self._ask_agents)
        patch.setattr(coordinator, "carry_out", partial(self._checked_commit, coordinator.carry_out))
        patch.setattr(SimSerf, "query", self._ping)
        patch.setattr(log_store, "PAGE_ENTRIES", 3)
        self.enter(self.bootstrap(len(VOTERS), RULE))

    def add(self, node, ledger=None):
        path = ledger_path(self.folder, "polity", node)
        super().add(node)
        _open_new(path, node).close()
        real = _open_existing(path, node, one_thread=False)
        self._resources.callback(real.close)
        real.close = lambda: None
        real._db.execute("PRAGMA synchronous=OFF")
        _empty(real, ledger.me().voter)
        self._nodes[node].open(real)

    def members(self):
        return tuple(
            node._replace(votes=node.name in self.permanent)
            if node.name in (NON_VOTER, *self.permanent)
            else node._replace(auto=cluster_label(self.list_of(node.name)))
            for node in super().members()
        )

    @property
    def up(self):
        return [node for node in self.voters() if node not in self.down]

    def list_of(self, node):
        return entered_record(self.ledger(node))

    def cluster_of(self, node):
        return self.ledger(node).me().polity

    def reaches(self, node, other):
        return self.down.isdisjoint({node, other}) and frozenset({node, other}) not in self.cuts

    def affiliation(self, node):
        me = self.ledger(node).me()
        intact = [other for other in self.up if not self.ledger(other).is_rolled_back(b"")]
        heard = {self.ledger(other).me().voter for other in intact if self.reaches(node, other)}
        has_quorum = me.polity != NO_POLITY and self.list_of(node).is_quorum(heard)
        return Affiliation(
            me.polity,
            me.epoch,
            node != NON_VOTER,
            has_quorum,
            node in self.working,
            node in self.pinned,
            ("known", "unheard-of") if node in self.working else (),
        )

    def _send_directly(self, settings, serf, agent, nodes, message, deadline):
        request = questions.decode(message.removeprefix(questions.QUESTION)) or {}
        for node in self.chance.sample(sorted(nodes), len(nodes)):
            self.before_request(serf.node, request.get("step"))
            current().sleep(self.chance.uniform(0, 0.05))
            if not self.reaches(serf.node, node) or self.chance.random() < self.loss:
                continue
            if self.chance.random() < self.loss:
                self.at(self.now_s + self.chance.uniform(0, STALL_S), self._receive, node, message)
            reply = self._receive(node, message)
            if reply and self.chance.random() >= self.loss:
                yield node, reply

    def _ping(self, name, *, filter_nodes, **options):
        return [Ack(node) for node in filter_nodes if node not in self.down]

    def _ask_agents(self, *arguments):
        return ((node, questions.decode(reply)) for node, reply in self._send_directly(*arguments))

    def _receive(self, node, message):
        if not message.startswith(questions.QUESTION):
            return handler.answer(self.ledger(node), message)  # in short pages
        request = questions.decode(message.removeprefix(questions.QUESTION))
        if request["topic"] == CONTACTS:
            return questions.encode({"heard": self.moved})
        if node in self.old_agents or request["topic"] not in (AFFILIATION, RESCUE, LOG_PAGE):
            return None
        if request["topic"] == LOG_PAGE:
            copier = LogCopier(self.client(node), node, ProcessStop())
            return questions.encode(copier.topics[LOG_PAGE].answer(request))
        if request["topic"] == AFFILIATION:
            return questions.encode(self.affiliation(node).data())
        return questions.encode(self.followers[node].topics[RESCUE].answer(request))

    def _checked_commit(self, commit, path, node, **options):
        self.before_request(node, "commit")
        working = [other for other in self.up if self.affiliation(other).has_quorum]
        working += self.moved
        rescued = commit(path, node, **options)
        if working:
            raise Violation(f"Q1: {node} has rescued the cluster although {working} had a quorum")
        self.rescuers.append(node)
        return rescued

    def start(self, node, program, delay_s=0.0):
        def work():
            current().sleep(delay_s)
            session = self.session(node, ProcessStop(), options=SessionOptions(keeps_to_own_cluster=True))
            program(session)

        process = Process(self, node, node, work)
        self._resources.callback(process.kill)
        return process

    def finish(self, *processes):
        self.run(self.now_s + 1000, done=lambda: all(process.is_over for process in processes))
        assert all(process.is_over for process in processes)

    def do(self, node, program):
        self.finish(self.start(node, program))

    def rescue(self, session, *, timeout_s=coordinator.TIMEOUT_S, **options):
        surveyor = Surveyor(notes.NoteStore(self.settings(session.node), session.node), session)
        command = coordinator.RescueCoordinator(surveyor, rng=self.rng, stop=_Patient(), **options)
        with suppress(Unfit):
            command.run(Deadline(timeout_s))

    def win(self, role, session):
        session.recall(role)
        outcome = session.elect(role)
        if outcome.verdict is not Verdict.WON:
            raise Violation(f"Q5: {session.node} cannot win {role}: {outcome.verdict}")
        if outcome.tenure.term <= self.terms.get(role, 0):
            raise Violation(f"Q2: {role} has term {outcome.tenure.term} after term {self.terms[role]}")
        self.terms[role] = outcome.tenure.term

    def win_unseen(self, node, *roles):
        """Win roles, without the announcements that would tell the nodes that do not vote."""
        listed = {entry.node for entry in self.list_of(node).voters}
        with self.without(*set(self.voters()) - listed):
            for role in roles:
                self.do(node, partial(self.win, role))

    def let_agents_check(self, rounds=1):
        for _ in range(rounds):
            agents = [node for node in self.up if node not in self.old_agents]
            self.finish(*(self.start(node, self.followers[node].check) for node in agents))

    def change_list(self, node, nodes=(), rule=None):
        voter_list = self.list_of(node)
        added = {Enrolled(self.ledger(name).me().voter, name) for name in nodes}
        target = voter_list.goal._replace(
            voters=tuple(sorted({*voter_list.voters, *added})), rule=rule or voter_list.goal.rule
        )
        self.do(
            node, lambda session: reconfigure(session, voter_list, target, deadline=Deadline(60), retry=True)
        )

    def check_stays(self, nodes, why):
        before = {node: self.cluster_of(node) for node in nodes}
        self.let_agents_check()
        if moved := [node for node in nodes if self.cluster_of(node) != before[node]]:
            raise Violation(f"Q4: {moved} followed although {why}")

    def check_recovers(self):
        """Without further faults, the agents must follow, and every role must continue in a higher term."""
        self.loss, self.cuts, self.before_request = 0.0, set(), lambda node, step: None
        if not self.rescuers or self.rescuers[-1] in self.down:
            raise Violation("Q5: no rescue has succeeded")
        rescuer = self.rescuers[-1]
        self.let_agents_check(2)
        if behind := [node for node in self.up if self.cluster_of(node) != self.cluster_of(rescuer)]:
            raise Violation(f"Q5: {behind} have not followed {rescuer}")
        candidates = [node for node in self.up if node != NON_VOTER]
        if len(candidates) >= 3:
            self.change_list(rescuer, sorted(candidates, key=lambda node: node != rescuer)[:3])
            self.let_agents_check(2)
            voters = self.list_of(rescuer).current
            if (voters.rule, voters.n) != (RULE, 3):
                raise Violation(f"Q5: the rescue has ended with {voters}")
        self.win_unseen(self.chance.choice(self.list_of(rescuer).voters).node, *self.terms)


class _Patient(ProcessStop):
    """Makes a waiting rescue retry less often, which saves CPU time."""

    def wait(self, timeout_s):
        return super().wait(4 * timeout_s)


def _lose_majority(group):
    group.kill(*VOTERS[group.chance.choice([0, 1]) :])


def concurrent(group):
    """Several rescues start together, perhaps on nodes that cannot reach each other."""
    _lose_majority(group)
    group.loss = group.chance.choice([0, 0.05])
    nodes = group.chance.sample(group.up, 3)
    if group.chance.random() < 0.5:
        group.cuts = set(map(frozenset, combinations(nodes, 2)))
    group.finish(*(group.start(node, group.rescue, group.chance.uniform(0, 0.3)) for node in nodes))
    group.check_recovers()


def stalled(group):
    """A rescue is suspended at one of its steps, for so long that another rescue can overtake it."""
    _lose_majority(group)
    slow, fast = group.chance.sample(group.up, 2)
    stalls = {(slow, group.chance.choice(["reserve", "announce", "commit"]))}
    if group.chance.random() < 0.5:
        group.cuts = {frozenset({slow, fast})}

    def stall(*request):
        if request in stalls:
            stalls.clear()
            current().sleep(STALL_S)

    group.before_request = stall
    group.finish(group.start(slow, group.rescue), group.start(fast, group.rescue, 5))
    group.check_recovers()


def overtaken_survey(group):
    """A new instance, which has no voter list, commits between another rescue's survey and reservations."""
    _lose_majority(group)
    early, late = group.chance.sample(SPARES[1:], 2)
    _empty(group.ledger(early), b"newcomer")
    delays = {(early, "commit"): 10, (late, "reserve"): 15}
    group.before_request = lambda *request: current().sleep(delays.pop(request, 0))
    group.finish(group.start(early, group.rescue), group.start(late, group.rescue, 5))
    group.check_recovers()


def crashed(group):
    """The command is killed at one of its steps. Its node may die too, and return after the next rescue."""
    _lose_majority(group)
    node = group.chance.choice(group.up)
    process = group.start(node, group.rescue)
    fatal = group.chance.choice(["reserve", "announce", "commit", "release"])

    def crash(_, step):
        if step == fatal and not process.is_over:
            group.at(group.now_s + (0 if step == "commit" else group.chance.uniform(0, 0.2)), process.kill)
            current().sleep(0.05)

    group.before_request = crash
    group.finish(process)
    has_committed = bool(group.rescuers)
    if has_committed:
        group.win_unseen(node, *group.terms)
    if has_committed or group.chance.random() < 0.5:
        group.kill(node)
    group.do(group.chance.choice(group.up), group.rescue)
    if not has_committed:
        group.revive(node)
    group.check_recovers()


def twice(group):
    """The rescued cluster is lost too. Its spares have no registers, and one node has missed it entirely."""
    group.kill(*VOTERS)
    group.do("n4", partial(group.rescue, jump=group.chance.choice([10**6, 10**9])))
    group.win_unseen("n4", *group.terms, "newer")
    with group.without("n6"):
        group.let_agents_check()
    group.kill("n4")
    group.revive("n1")
    group.check_stays(["n1", "n6"], "the successor has no quorum")
    group.do(group.chance.choice(group.up), group.rescue)
    group.let_agents_check()
    group.revive("n2")
    group.check_recovers()


def healthy(group):
    """The voters are alive, but the rescue's node cannot reach them, or Serf has lost them."""
    group.cuts = {frozenset({"n4", voter}) for voter in VOTERS}
    group.tamper = lambda node, data: []
    if group.chance.random() < 0.5:
        group.status.update(dict.fromkeys(VOTERS, "failed"))
    else:
        group.kill("n5", "n6", NON_VOTER)
    group.do("n4", partial(group.rescue, timeout_s=10))


def new_addresses(group):
    """The voters have returned with new addresses, which Serf does not accept yet."""
    group.kill(*VOTERS)
    group.moved = list(VOTERS)
    group.do("n4", group.rescue)


def inheritance(group):
    """Only n1, which may be an older agent, knows the latest holder and its lease. n6 has unknown work."""
    group.do("n3", partial(group.win, "report"))
    group.win_unseen("n2", *(f"padding-{number}" for number in range(8)), "report")
    with group.without(*SPARES, NON_VOTER):
        group.do("n2", lambda s: s.leases.renew("report", group.terms["report"], 500, deadline=Deadline(5)))
    expiry_s = group.now_s + 499
    group.do("n6", lambda s: s.leases.renew("known", 1, 100, deadline=Deadline(5)))
    group.kill("n2", "n3")
    group.old_agents = group.chance.choice([set(), {"n1"}])
    group.working = {"n6"}
    group.at(group.now_s + 20, group.working.clear)
    node = group.chance.choice(["n4", NON_VOTER])
    group.do(node, group.rescue)
    ledger = group.ledger(node)
    if group.working or group.now_s + ledger.lease("report").older_s < expiry_s:
        raise Violation("Q3: the new cluster can start work that is still running")
    if ledger.register("report").tenure.holder != "n2":
        raise Violation(f"Q3: the rescue has kept {ledger.register('report').tenure}")
    group.old_agents = set()
    group.check_recovers()


def returning_voters(group):
    """The old voters return: first a quorum of them, and later one by one."""
    group.kill(*VOTERS)
    group.do(group.chance.choice(group.up), group.rescue)
    group.revive("n1", "n2")
    group.check_stays(group.up, "their cluster has a quorum")
    group.kill("n1", "n2")
    group.check_recovers()

    with group.without("n5"):
        group.change_list("n4", rule=RESCUE_RULE)
    for node, busy in zip(VOTERS, [group.working, group.pinned, set()], strict=True):
        group.revive(node)
        busy.add(node)
        group.check_stays(group.working | group.pinned, "they are busy")
        busy.clear()
        group.let_agents_check()
        if group.cluster_of(node) != group.cluster_of("n4"):
            raise Violation(f"Q5: {node} has not followed")
    if group.list_of("n4").goal.rule != RESCUE_RULE:
        raise Violation("Q6: the operator's rule was undone")


def two_successors(group):
    """Each side of a partition is rescued. When both clusters are lost, one more rescue unites the rest."""
    everybody = group.voters()
    for side in (["n4", "n1"], ["n5", "n6"]):
        group.kill(*everybody)
        group.revive(*side)
        group.do(side[0], group.rescue)
        group.let_agents_check()
    group.revive("n1", "n2", "n4", NON_VOTER)
    group.check_stays(group.up, "there are two successors")
    group.kill("n4", "n5")
    group.do(group.chance.choice(group.up), group.rescue)
    group.check_recovers()


def permanent_voter(group):
    """One of the lost voters is permanent, and Serf may have forgotten it."""
    group.permanent = {"n3"}
    group.kill("n2", "n3")
    group.status["n3"] = group.chance.choice(["failed", None])
    for node in ("n4", "n1"):
        group.do(node, group.rescue)
    group.let_agents_check()
    rescued = [node for node in group.up if group.cluster_of(node) != group.record.polity]
    if rescued != ["n1"]:
        raise Violation(f"Q7: {rescued} have left the cluster")


def permanent_quorum(group):
    """One of three permanent voters is dead. Another may be an older agent, or answer only through Serf."""
    group.permanent = set(VOTERS)
    group.kill("n3")
    group.old_agents = group.chance.choice([set(), set(group.up)])
    group.cuts = group.chance.choice([set(), {frozenset({"n1", "n2"})}])
    group.do("n1", partial(group.rescue, timeout_s=10))


def unnoticed_holder(group):
    """Serf notices the death of the holder n6 late. The holder n7 is alive, but its agent does not answer."""
    group.permanent = group.chance.choice([set(), set(VOTERS)])
    for node in ("n6", NON_VOTER):
        group.do(node, partial(group.win, node))
    group.kill("n2", "n3")
    group.cuts = {frozenset({"n1", NON_VOTER})}
    group.down.add("n6")
    group.at(group.now_s + 40, group.kill, "n6")
    group.do("n1", group.rescue)
    status = group.status.get("n6", "alive")
    if (group.rescuers, status) != (["n1"], "failed"):
        raise Violation(f"Q12: the rescuers are {group.rescuers}, and n6 is {status}")


def _roll_back(group, *nodes):
    """Show these voters a serial number that their ledgers have lost."""
    for node in nodes:
        me = group.ledger(node).me()
        assert group.ledger(node).is_rolled_back(serial_entry((node, me.voter), me.serial + 1))


def _refusal_of_rescue(group, node):
    """Return the message and the hint of a rescue that must refuse without waiting."""
    waits, refusals = [], []

    def rescue(session):
        surveyor = Surveyor(notes.NoteStore(group.settings(node), node), session)
        command = coordinator.RescueCoordinator(
            surveyor, rng=group.rng, stop=_Patient(), on_wait=waits.append
        )
        try:
            command.run(Deadline(10))
        except Unfit as refusal:
            refusals.append(f"{refusal}; {refusal.hint}")

    group.do(node, rescue)
    if waits or not refusals or "rolled back" not in refusals[0]:
        raise Violation(f"Q13: the rescue on {node} has waited for {waits}, and refused with {refusals}")
    return refusals[0]


def rolled_back_voters(group):
    """n2 returns from a backup, and n3 is lost or does the same. Their operator follows each hint."""
    group.permanent = group.chance.choice([set(), set(VOTERS)])
    restored = group.chance.choice([["n2"], ["n2", "n3"]])
    group.kill(*{"n3"}.difference(restored))
    _roll_back(group, *restored)
    group.do("n2", lambda session: read_voter_status(session, deadline=Deadline(5)))
    hints = _refusal_of_rescue(group, "n2"), _refusal_of_rescue(group, "n1")
    if "on n1 instead" not in hints[0] or f"on {', '.join(restored)}, disable" not in hints[1]:
        raise Violation(f"Q13: the hints are {hints}")
    for node in restored:
        _empty(group.ledger(node), group.rng.id())
    group.do("n1", group.rescue)
    if group.rescuers != ["n1"]:
        raise Violation("Q13: the rescue fails although the rolled-back ledgers are gone")


def rollback_beside_slow_voter(group):
    """n2 was rolled back, but n1 and the unreachable n3 may still be a quorum."""
    _roll_back(group, "n2")
    group.cuts = {frozenset({node, "n3"}) for node in group.up}
    group.down.add("n3")
    waits = []
    group.do("n1", partial(group.rescue, timeout_s=10, on_wait=waits.append))
    if group.rescuers or not waits or any("shows n3 as alive" not in reason for reason in waits):
        raise Violation(f"Q13: the rescuers are {group.rescuers}, after waiting for {waits}")


def _run_job(role, slot, session, **ending):
    session.elect(role, slot=slot, leased=True)
    if ending:
        session.recall(role, **ending)


def job_results(group):
    """The spares have heard of most runs, but only voters log the reasons."""
    for slot, code in (("1", 7), ("2", 0)):
        group.do("n2", partial(_run_job, "ended", slot, exit_code=code, reason=reasons.ended_with(code)))
    group.do("n2", partial(_run_job, "killed", "1", reason=endings.KILLED))
    group.do("n2", partial(_run_job, "running", "1"))
    group.run(group.now_s + 5)
    for spare in (*SPARES, NON_VOTER):  # unlike real agents, this network sends them the proposals too
        group.ledger(spare)._db.execute("UPDATE seen SET reason = ''")
    _lose_majority(group)
    node = group.chance.choice(SPARES)
    group.do(node, group.rescue)
    if "n1" in group.down:  # no voter knows the job's lease, so it counts as running for the default one
        group.run(group.now_s + 60)
    expected = {
        "ended": [("ended", 0), ("ended", 7)],
        "killed": [("unknown" if "n1" in group.down else "cut_off", None)],
        "running": [("cut_off", None)],
    }

    def check(session):
        for role, results in expected.items():
            runs = read_runs(session, role, 5, deadline=Deadline(15))
            if [(run.fate.value, run.exit_code) for run in runs] != results:
                raise Violation(f"Q8: {role} has the runs {runs}")
        if session.tenure_of("ended").exit_code != 0:
            raise Violation("Q8: the register has lost the exit code")

    group.do(node, check)


def failed_releases(group):
    """n1 has yet to release term 1 of three roles. It wins two again, before or after one or two rescues."""
    for role in ("owed", "won-before", "won-after"):
        group.do("n1", partial(group.win, role))
        with closing(lock_run(group.folder, "polity", "n1", role, agent=group.folder)) as lock:
            lock.write(role, 1)
            lock.note_idle(exit_code=7)
    group.do("n1", partial(group.win, "won-before"))
    group.kill("n2", "n3")
    group.do("n4", group.rescue)
    group.let_agents_check()
    if group.chance.random() < 0.5:
        group.change_list("n4", ["n5"])
        group.kill("n4")
        group.do("n5", group.rescue)
        group.let_agents_check()
    group.do("n1", partial(group.win, "won-after"))

    def check(session):
        release_abandoned(session, group.settings("n1"))
        owed, *later = map(session.tenure_of, ("owed", "won-before", "won-after"))
        if owed.exit_code != 7 or owed.released or any(tenure.is_vacant for tenure in later):
            raise Violation(f"Q9: the releases have left {owed!r} and {later}")

    group.do("n1", check)


def _start_waiter(group, node, results, bounds=None):
    """Wait for a role named after the node. The result is the cluster that granted it, or the error."""

    def wait(session):
        frontend = Frontend()
        frontend.stop = session.stop
        spec = RunSpec(node, CommandSpec(("true",)), bounds or Bounds(), wait=True, wait_for_s=600)
        with closing(Run(spec, Mock(), group.client(node), frontend)) as run:
            try:
                results[node] = run.acquire().voter_list.polity
            except TwoPolities as error:
                results[node] = error

    return group.start(node, wait)


def waiters(group):
    """n1 wins its role just before the outage, and joins late. The others begin to wait during the outage."""
    results = {}
    is_manual = group.chance.random() < 0.5
    group.permanent = {"n1", "n3"} if is_manual else set()
    rescuer = "n1" if is_manual else "n4"
    group.before("renew", group.kill, "n2", "n3")
    processes = []
    for node in ("n1", "n4", "n5"):
        processes.append(_start_waiter(group, node, results))
        group.run(group.now_s + 20)
    group.do(rescuer, group.rescue)
    group.working = {"n5"}
    group.run(group.now_s + 90)
    if results.keys() - {rescuer}:
        raise Violation(f"Q10: before their nodes have joined, the waiters have ended with {results}")
    group.working = set()
    group.let_agents_check()
    for node in (*SPARES, NON_VOTER) if is_manual else ():
        _empty(group.ledger(node), group.rng.id())
    group.finish(*processes)
    if set(results.values()) != {group.cluster_of(rescuer)}:
        raise Violation(f"Q10: the waiters have ended with {results}")


def waiter_without_ledger(group):
    """A process in a container on n7 has got the new voter list, although n7 is still in the old cluster."""
    group.kill(*VOTERS)
    group.do("n4", group.rescue)

    def check(session, *, has_joined):
        borrowed = Mock(node=session.node, ledger=None, connections=session.connections)
        borrowed.records.current = group.list_of("n4")
        may_start = False
        with suppress(TwoPolities):
            rescue_wait.check_has_joined(borrowed)
            may_start = True
        if may_start != has_joined:
            raise Violation(f"Q10: {may_start=}, but {has_joined=}")

    group.do(NON_VOTER, partial(check, has_joined=False))
    group.let_agents_check()
    group.do(NON_VOTER, partial(check, has_joined=True))


def waiter_between_clusters(group):
    """After a rescue, the old voters return, or a node starts with the ledger of an unrelated cluster."""
    group.kill(*VOTERS)
    group.do("n4", group.rescue)
    group.let_agents_check()
    if group.chance.random() < 0.5:
        group.revive(*VOTERS)
    else:
        _empty(group.ledger("n1"), b"stranger")
        group.enter(group.record_of(VOTERS, b"stranger", RULE), "n1")
        group.revive("n1")
    results = {}
    _start_waiter(group, "n1", results)
    group.run(group.now_s + 60)
    if not isinstance(results.get("n1"), TwoPolities):
        raise Violation(f"Q10: two clusters stay apart, but the waiter has not failed: {results}")


def _lose_voters_under_lease(group, bounds):
    """Let n1 run under the lock `n5`, of which the spares may have heard. Returns when its lease expires."""
    with group.without(*group.chance.choice([(), (*SPARES, NON_VOTER)])):
        group.do("n1", lambda s: s.elect("n5", leased=True))
    with group.without(*SPARES, NON_VOTER):
        group.do("n1", lambda s: s.leases.renew("n5", 1, bounds.lease_s, deadline=Deadline(5)))
    group.kill(*VOTERS)
    return group.now_s + bounds.lease_s


def _rescue_and_recall(group):
    group.do("n4", group.rescue)
    group.let_agents_check()
    group.do("n4", lambda s: s.recall("n5"))


def _check_starts_after(group, results, expiry_s):
    if results != {"n5": group.cluster_of("n4")} or group.now_s < expiry_s:
        raise Violation(f"Q11: the wait has ended with {results}, {expiry_s - group.now_s:.0f} s too early")


def unknown_default_lease(group):
    """A lock is requested just after a rescue on a spare."""
    expiry_s = _lose_voters_under_lease(group, Bounds())
    _rescue_and_recall(group)
    results = {}
    group.finish(_start_waiter(group, "n5", results))
    _check_starts_after(group, results, expiry_s)


def unknown_long_lease(group):
    """A standby with a long lease waits through a rescue on a spare."""
    bounds = Bounds.of_lease(200)
    expiry_s = _lose_voters_under_lease(group, bounds)
    results = {}
    waiter = _start_waiter(group, "n5", results, bounds)
    group.run(group.now_s + 20)
    _rescue_and_recall(group)
    group.finish(waiter)
    _check_starts_after(group, results, expiry_s)


SEEDS = {
    unknown_default_lease: 2,
    unknown_long_lease: 2,
    job_results: 2,
    failed_releases: 2,
    waiters: 2,
    waiter_without_ledger: 1,
    waiter_between_clusters: 2,
    permanent_voter: 2,
    permanent_quorum: 5,
    unnoticed_holder: 2,
    rolled_back_voters: 5,
    rollback_beside_slow_voter: 1,
    concurrent: 8,
    stalled: 10,
    overtaken_survey: 1,
    crashed: 10,
    twice: 3,
    healthy: 4,
    new_addresses: 1,
    inheritance: 3,
    returning_voters: 2,
    two_successors: 2,
}
"""How many schedules of each scenario run in CI."""


def simulate(scenario, seed):
    """Run one schedule. Raises Violation."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        patch.setattr("os.fsync", lambda fd: None)
        group = _Group(patch, folder, random.Random(seed), stack)
        group.do("n1", partial(group.win, "report"))
        with group.without("n1"):
            group.win_unseen("n2", "report", "unknown", "unknown")
        scenario(group)
