"""Replaces all voters on the simulated network, with the shipped copy of the roles' logs.

Jobs fail, roles move and are paused, while single voters miss decisions. Then new nodes replace the voters,
one at a time or all at once. Their agents start to copy late, and some lose their first attempt halfway. A
removed voter waits as `polity leave` does, and is then destroyed. In some schedules the first voters are
hooks, which send no pages.

    LC1  every quorum of the new voters shows the latest terms as the first voters did, with reasons and times
    LC2  each new voter has a failing job's runs back to its last success, unless the first voters were hooks
"""

import random
import tempfile
from contextlib import suppress

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import MAX_TERM, PAUSED
from polity_cli.core.consensus.voter_change import VoterChange
from polity_cli.core.consensus.voter_list import Enrolled
from polity_cli.core.membership.log_copier import LogCopier
from polity_cli.core.membership.voters import answering_voters, carry_out
from polity_cli.core.operations import log_copy
from polity_cli.core.transport.questions import QUESTION, decode, encode
from polity_cli.core.voter import log_store
from polity_cli.core.wire.log_pages import LOG_PAGE
from polity_cli.errors import SerfUnreachable
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.sessions import SessionCluster
from tests.proofs.simulator.voter_lists import MAJORITY

SEEDS = range(12)
OLD = "n1", "n2", "n3"
NEW = "n4", "n5", "n6"
ROLES = "backup", "leader", "paused", mark_of("n9")
RUNS = 25


class _Refresh:
    def __init__(self, cluster, patch, rng, *, has_hooks):
        self.cluster = cluster
        self.patch = patch
        self.rng = rng
        nodes = NEW if has_hooks else OLD + NEW
        self.copiers = {node: LogCopier(cluster.client(node), node, Stop()) for node in nodes}
        self.pages_until_fault = -1
        patch.setattr(Client.dialer, "ask_agents", self.ask_agents)

    def ask_agents(self, settings, serf, agent, nodes, message, deadline):
        body = decode(message.removeprefix(QUESTION))
        if body["topic"] == LOG_PAGE:
            self.pages_until_fault -= 1
            if self.pages_until_fault == 0:
                raise SerfUnreachable("Serf has restarted")
        for node in sorted(self.copiers.keys() & set(nodes) - self.cluster.down):
            if topic := self.copiers[node].topics.get(body["topic"]):
                yield node, decode(encode(topic.answer(body)))

    def pass_an_hour(self):
        self.patch.setattr(MemoryLedger, "time_of_day", MemoryLedger.time_of_day + 3600)

    def decide(self, operation, *arguments, **options):
        self.pass_an_hour()
        with self.cluster.without(*NEW, self.rng.choice(OLD[1:])):
            assert operation(*arguments, **options).tenure

    def make_history(self):
        session = self.cluster.session("n1")
        for run in range(RUNS):
            self.decide(session.elect, "backup", slot=f"day{run:02}")
            self.decide(session.recall, "backup", exit_code=None if run else 0, reason=f"end of run {run}")
        self.decide(session.elect, "leader")
        for _ in range(self.rng.randrange(25)):
            self.decide(session.transfer, "leader", self.rng.choice(OLD), anew=True)
        self.decide(session.elect, "paused", as_node=PAUSED, reason="a migration")
        self.decide(session.elect, mark_of("n9"), reason="rolling-reboot")

    def copy(self, node, pages_until_fault):
        self.pages_until_fault = pages_until_fault
        with suppress(SerfUnreachable):
            self.copiers[node].copy_if_due()

    def replace(self, old, new):
        cluster = self.cluster
        self.pass_an_hour()
        session = cluster.session(old[0])
        added = tuple(Enrolled(cluster.ledger(node).me().voter, node) for node in new)
        voters = answering_voters(session, deadline=Deadline(30))
        carry_out(session, VoterChange(added, frozenset(old)), voters, deadline=Deadline(60))
        for node in new:
            self.copy(node, self.rng.choice([1, 2]))
            cluster.at(cluster.now_s + self.rng.uniform(0.1, 3), self.copy, node, -1)
        log_copy.wait_for_log_copies(session, Deadline(60))
        cluster.kill(*old)
        cluster.sleep(5)

    def logs(self, node):
        session = self.cluster.session(node)
        return {role: session.tenures(role) for role in ROLES}


def simulate(seed):
    """Run one schedule. Raises Violation."""
    rng = random.Random(seed)
    has_hooks = seed % 3 == 2
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        cluster = SessionCluster(6, patch, folder)
        cluster.bootstrap(3, MAJORITY)
        patch.setattr(log_store, "PAGE_ENTRIES", rng.choice([1, 30]))
        refresh = _Refresh(cluster, patch, rng, has_hooks=has_hooks)
        refresh.make_history()
        expected = refresh.logs("n1")
        if seed % 3 == 0:
            refresh.replace(OLD, NEW)
        else:
            for old, new in zip(rng.sample(OLD, 3), NEW, strict=True):
                refresh.replace([old], [new])

        for node, absent in zip(NEW, NEW[1:] + NEW[:1], strict=True):
            with cluster.without(absent):
                logs = refresh.logs(node)
            for role in ROLES:
                if differences := set(logs[role]) ^ set(expected[role]):
                    raise Violation(f"LC1: the log of {role} has changed in {max(differences)}")
            slots = {entry.slot for entry in cluster.ledger(node).history("backup", MAX_TERM, -1)} - {""}
            if len(slots) < RUNS and not has_hooks:
                raise Violation(f"LC2: {node} knows only {len(slots)} of {RUNS} runs")
