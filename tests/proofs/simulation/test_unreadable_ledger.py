"""The ledger of n1 fails at each possible read of an operation, and the answer must stay the same."""

from itertools import count

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.consensus.tenure import PINNED
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.election import eligibility
from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.core.operations import drains, own_voter
from polity_cli.core.voter.schema import UnreadableLedger
from polity_cli.errors import Drained, Pinned
from polity_cli.roles.failover.manager import FailoverManager
from polity_cli.services.maintenance.pin_checks import unless_pinned
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.stop import Stop
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.sessions import GivenLedger


class FailingLedger:
    """Fails after `reads` uses, the first of which opens it."""

    def __init__(self, ledger, reads):
        self._ledger, self.reads = ledger, reads

    def open(self):
        self.reads -= 1
        if self.reads < 0:
            raise UnreadableLedger("the ledger is damaged")
        return self

    def __getattr__(self, name):
        return getattr(self.open()._ledger, name)


def failing_sessions(cluster):
    """Yields sessions whose ledger fails one read later each time, until one does not get that far."""
    cluster.sleep(5)
    for reads in count():
        ledger = FailingLedger(cluster.ledger("n1"), reads)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Client.dialer, "ledger", lambda *_, ledger=ledger: GivenLedger(ledger.open))
            session = cluster.session("n1")
        yield session
        if ledger.reads >= 0:
            return


def the_holder_wins(simulated):
    cluster = simulated(3)
    cluster.session("n1").elect("job")
    for number, session in enumerate(failing_sessions(cluster)):
        assert elect_role(session, "job", deadline=Deadline(10)).verdict is Verdict.HELD
        assert elect_role(session, f"new {number}", deadline=Deadline(10)).verdict is Verdict.WON


def with_drain(simulated):
    cluster = simulated(3)
    cluster.session("n1").elect(mark_of("n1"))
    return failing_sessions(cluster)


def a_drained_node_does_not_win(simulated):
    for session in with_drain(simulated):
        with pytest.raises(Drained):
            elect_role(session, "job", deadline=Deadline(10))


def a_standby_notices_its_drain(simulated):
    for session in with_drain(simulated):
        with pytest.raises(Drained):
            drains.DrainWatch().check(session, "job", Deadline(10))


def the_drained_nodes_are_listed(simulated):
    for session in with_drain(simulated):
        assert drains.seemingly_drained(session, ["n1", "n2"]) == {"n1"}


def a_pinned_role_stays(simulated):
    cluster = simulated(3)
    holder = cluster.session("n2")
    holder.elect("db")
    with holder.changing_work_locks():
        holder.elect(lock_of("db"), mark=PINNED)
    for session in failing_sessions(cluster):
        with pytest.raises(Pinned):
            unless_pinned(session, session.recall)("db", deadline=Deadline(10), retry=False)


def no_cluster_is_bootstrapped(simulated):
    sessions = failing_sessions(simulated(0, 3))
    for _ in range(3):  # the third use is the one that shows whether there is a cluster
        session = next(sessions)
        with pytest.raises(UnreadableLedger):
            bootstrap_cluster(session, deadline=Deadline(10))
        with pytest.raises(UnreadableLedger):
            elect_role(session, "job", deadline=Deadline(10))
        with pytest.raises(UnreadableLedger):
            session.who("job")


def only_an_isolated_node_delays_failovers(simulated):
    cluster = simulated(3)

    def delays(manager):
        manager._read_members(next(failing_sessions(cluster)))
        return manager._quorum_since_s > boottime_s()

    informed, uninformed = (FailoverManager(cluster.client("n1"), Stop(), True) for _ in range(2))
    assert not delays(informed)
    cluster.down = {"n1", "n2", "n3"}
    cluster.status.update(n2="failed", n3="failed")
    assert delays(informed)
    assert delays(uninformed)


EMPTY_MEANS_NO = own_voter, "is_unreadable", lambda session: False
INJECTED_BUGS = {
    the_holder_wins: (Client, "_open_ledger", lambda _, opened: LedgerReader(opened.ledger.current())),
    a_drained_node_does_not_win: (eligibility, "mark_of", lambda _: mark_of("n2")),
    a_standby_notices_its_drain: EMPTY_MEANS_NO,
    the_drained_nodes_are_listed: EMPTY_MEANS_NO,
    only_an_isolated_node_delays_failovers: EMPTY_MEANS_NO,
    a_pinned_role_stays: EMPTY_MEANS_NO,
    no_cluster_is_bootstrapped: (LedgerReader, "check_readable", lambda _: None),
}


@pytest.mark.parametrize("rule", INJECTED_BUGS)
def test_the_rule_holds(simulated, rule):
    rule(simulated)


@pytest.mark.parametrize("rule", INJECTED_BUGS)
def test_an_injected_bug_breaks_the_rule(simulated, monkeypatch, rule):
    monkeypatch.setattr(*INJECTED_BUGS[rule])
    with pytest.raises((AssertionError, pytest.fail.Exception, UnreadableLedger)):
        rule(simulated)
