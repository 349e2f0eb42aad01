"""Simulates `polity leave --drain` beside services, jobs and locks.

    X1    a node that is reported as ready to be terminated has no vote
    X2    without faults, the vote moves within half a minute, however long a job runs
    X3    no drain mark is left, wherever the command is killed
    X4    a leave interrupts no job or lock
    X5    after a refused or cancelled leave, the node is not leaving and runs its service
    X6    a node that is leaving is not listed as a standby
    X7    nothing runs on a node whose tags show that it has left

A leave counts as a drain, so D1, D3 and D4 of `maintenance.py` hold too. The agents do not change the voter
list here, which leaves that to the command. `python -m tests.proofs.simulation.runs.leaves SEED` prints a
log.
"""

import os
import sys
from random import Random
from tempfile import TemporaryDirectory
from types import SimpleNamespace

from polity_cli.core.client.local import entered_record
from polity_cli.core.consensus.drain_marks import drained_in
from polity_cli.core.membership.voter_tags import VoterTags
from polity_cli.core.operations import leave_tags
from polity_cli.core.transport.serf_queries import node_of
from polity_cli.monitoring.view.reader import read_view
from polity_cli.monitoring.view.standbys import waiting
from polity_cli.services.maintenance.leave import NodeRetirement
from polity_cli.services.maintenance.retry_loop import RetryLoop
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.maintenance import Maintenance
from tests.proofs.simulation.runs.maintenance_plan import (
    ENDLESS_S,
    LOCK,
    SERVICE,
    Order,
    Verb,
    job,
    script_of,
    service,
)
from tests.proofs.simulation.runs.operators import Operator
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Stall
from tests.proofs.simulation.runs.schedule import IN_MEMORY
from tests.proofs.simulator.voter_lists import FIXED, first_voter_list

_GOSSIP_S = 0.5
_VOTE_MOVES_S = 30.0


def leave_of(node, at_s, limit_s=90.0, **fields):
    return Order(at_s, node, Verb.DRAIN, node, limit_s=limit_s, **fields)


def lock(node, at_s, seconds, **fields):
    return RunPlan(at_s, node, seconds, role=LOCK, wait=True, wait_for_s=ENDLESS_S, takes_over=True, **fields)


class _LeaveCommand(Operator):
    def _carry_out(self, client):
        def open_session():
            self.tried_s = self._environment.net.now_s
            return client.session()

        deadline = Deadline(self.order.limit_s)
        retry_loop = RetryLoop(open_session, deadline, Stop(), self._environment.say)
        NodeRetirement(client.settings, deadline, drain=True).run(retry_loop)


class Leaves(Maintenance):
    """Each node has the Serf tags of `polity agent --vote`. `stays` is a node for which X5 must hold."""

    def __init__(self, script, folder, stays):
        super().__init__(script, folder)
        self._stays = stays
        self._net = self.environment.net
        self._tags = {node: {} for node in self.environment.nodes}
        self._gossiped = {}
        self._agents = {
            node: VoterTags(self.environment.settings(node), node, may_vote=True) for node in self._tags
        }

    def _set_up(self, patch):
        super()._set_up(patch)
        untagged = self.environment.members

        def members(home):
            tags = self._gossiped | {home: self._tags[home]}
            return tuple(
                node_of(SimpleNamespace(**node._asdict(), addr="", port=0, tags=tags[node.name]), "polity")
                for node in untagged(home)
            )

        patch.setattr(self.environment, "members", members)
        node_by_serf = {}

        def tags_of(serf, node):
            node_by_serf[serf] = node
            return self._tags[node]

        patch.setattr(leave_tags, "tags_of", tags_of)
        patch.setattr(leave_tags, "change_tags", lambda serf, changes: self._tag(node_by_serf[serf], changes))
        patch.setattr(VoterTags, "_voter_list", lambda _: first_voter_list(FIXED[self.schedule.shape]))
        self._gossip()

    def _tag(self, node, changes):
        self._tags[node] = {name: value for name, value in (self._tags[node] | changes).items() if value}

    def _gossip(self, _=None):
        for node, agent in self._agents.items():
            self._tag(node, agent.changes(self._tags[node]))
            if "polity" not in self._tags[node] and node in self._holders():
                raise Violation(f"X7: {node} shows that it has left, but runs work")
        self._gossiped = dict(self._tags)
        self._net.call_at(self._net.now_s + _GOSSIP_S, self._gossip)

    def _is_leaving(self, node):
        return self._tags[node]["polity-auto"] == "leaving"

    def _is_voter(self, node):
        newest = max(map(entered_record, self.environment.ledgers.values()), key=lambda record: record.epoch)
        return any(entry.node == node for entry in newest.voters)

    def _operate(self, order):
        name = f"leave ({len(self.operators) + 1}) on {order.node}"
        command = self._by_name[name] = _LeaveCommand(self.environment, order, name, self._after_order)
        self.operators.append(command)
        self._helpers.append(command.process)
        if not self.schedule.incidents:
            self._net.call_at(self._net.now_s + _VOTE_MOVES_S, self._check_vote_has_moved, command)
        return command

    def _check_vote_has_moved(self, command):
        node = command.order.node
        if not command.process.is_over and self._is_leaving(node) and self._is_voter(node):
            raise Violation(f"X2: {node} still has its vote")

    def _after_order(self, operator):
        node = operator.order.node
        if not operator.has_succeeded:
            return
        if self._is_voter(node):
            raise Violation(f"X1: {operator.name} has succeeded, but the node is a voter")
        self._ask(node, self._check_no_standby)

    def _check_no_standby(self, session):
        if session.node in waiting(read_view(session, [SERVICE]), SERVICE):
            raise Violation(f"X6: {session.node} is a standby after its leave")

    def _evaluate_removal(self, removal, span, commands):
        if span.role != SERVICE and span.began <= removal.tried_s:
            raise Violation(f"X4: {removal.by.name} has interrupted {span}")
        super()._evaluate_removal(removal, span, commands)

    def _finish(self):
        if not self._comes_true(lambda: all(command.process.is_over for command in self.operators)):
            raise Violation("L: a leave does not end")
        if self._awaited_steps():
            raise Violation(f"D4: work waits for ever for {', '.join(self._awaited_steps())}")
        self._evaluate_events()
        stays = self._stays
        if stays and (stays not in self._holders() or self._is_leaving(stays)):
            raise Violation(f"X5: {stays} is still leaving, or does not run its service")
        listings = []
        self._ask("n4", lambda session: listings.append(session.holders()))
        if not self._comes_true(lambda: bool(listings)):
            raise Violation("L: the quorum is lost")
        if marked := drained_in(listings[0]):
            raise Violation(f"X3: {', '.join(marked)} is drained")


def draw(seed):
    """Two of five voters leave at about the same time. One may be terminated halfway, or partitioned."""
    rng = Random(f"leaves {seed}")
    steps = [service(node, rng.uniform(1, 2)) for node in ("n0", "n1", "n2")]
    for number, node in enumerate(("n0", "n1")):
        stalls = (Stall("elect", rng.uniform(0, 6)),)
        steps.append(job(node, rng.uniform(4, 10), rng.uniform(1, 15), f"slot-{number}", stalls=stalls))
        steps.append(lock(node, rng.uniform(4, 10), rng.uniform(1, 8)))
        steps.append(leave_of(node, rng.uniform(6, 10)))
    if fault := rng.choice((None, Kind.CRASH, Kind.LOSE, Kind.PART)):
        steps += [Incident(rng.uniform(7, 16), "n0", fault, ("n0",)), Incident(25.0, "all", Kind.CLEAR)]
    script = script_of(*steps, shape="5")
    return script._replace(schedule=script.schedule._replace(seed=seed))


def simulate(script, stays=None):
    """Raises Violation with the whole log."""
    with TemporaryDirectory(dir=IN_MEMORY if os.path.isdir(IN_MEMORY) else None) as folder:
        simulation = Leaves(script, folder, stays)
        try:
            simulation.run()
        except Exception as error:
            error.add_note("\n".join(simulation.environment.lines))
            raise
    return simulation


if __name__ == "__main__":
    print(*simulate(draw(int(sys.argv[1]))).environment.lines, sep="\n")
