"""Lists of roles, also if a new voter knows none of them."""

from itertools import count

import pytest

from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import Ballot
from polity_cli.consensus.enrolment import Wish
from polity_cli.consensus.operation import Order, Purpose
from polity_cli.consensus.tenure import VACANT, forgetting_claim
from polity_cli.voter.handler import handle
from tests.simulator.cluster import founded

HELD = VACANT.filled_by("n2", b"claim--1")
ROLES = [f"role {number:02}" for number in range(30)]


def carried_over(*, is_confirmed):
    """Four voters, of which n1 is new and answers first."""
    cluster, record = founded(4)
    record = record._replace(epoch=3)
    cluster.enter(record)
    cluster.message_bytes = 2000
    for node in ("n2", "n3", "n4"):
        for role in ROLES:
            if is_confirmed:
                handle(cluster.ledger(node), m.Announce(*record[:2], role, Ballot(1, b"election"), HELD))
            accept(cluster, record, node, role, 2, HELD)
    return cluster, record


def accept(cluster, record, node, role, number, tenure):
    handle(
        cluster.ledger(node), m.Accept(b"attempt1", *record[:2], role, Ballot(number, b"attempt1"), tenure)
    )


def listed(cluster, record):
    runner = cluster.operations()
    return runner.list_holders(record, timeout_s=15)


def test_late_answers_settle_what_the_first_quorum_does_not():
    assert listed(*carried_over(is_confirmed=False)) == (dict.fromkeys(ROLES, HELD), [])


def test_confirmed_roles_are_known_although_an_old_voter_is_dead():
    cluster, record = carried_over(is_confirmed=True)
    cluster.kill("n4")
    assert listed(cluster, record) == (dict.fromkeys(ROLES, HELD), [])


def test_a_role_that_may_have_changed_needs_a_query():
    cluster, record = carried_over(is_confirmed=True)
    accept(cluster, record, "n3", ROLES[0], 3, HELD.emptied(b"claim--2"))
    cluster.kill("n4")
    assert listed(cluster, record) == (dict.fromkeys(ROLES[1:], HELD), ROLES[:1])


@pytest.mark.parametrize("senders", [[], ["copy"]], ids=["silent", "from another node"])
def test_a_late_answer_counts_only_from_its_own_node(senders):
    cluster, record = carried_over(is_confirmed=False)
    cluster.tamper = lambda node, data: [(it, data) for it in (senders if node == "n4" else [node])]
    assert listed(cluster, record) == ({}, ROLES)


@pytest.mark.parametrize("forgotten", [ROLES[:1], ROLES[:4]], ids=["one", "several"])
def test_a_voter_that_was_away_brings_back_no_holder_of_a_forgotten_role(forgotten):
    cluster, record = founded(5)
    draws, runner = cluster.draws, cluster.operations()
    draws.round_floor = count(1, 10).__next__

    def run(purpose, *roles):
        for role in roles:
            claim = forgetting_claim(draws.id()) if purpose is Purpose.FORGET else draws.id()
            runner.run(Order(purpose, role, "n1", claim), record, local=None, timeout_s=15)

    run(Purpose.ELECT, *forgotten, "web")
    cluster.kill("n1")
    run(Purpose.RECALL, *forgotten)
    run(Purpose.FORGET, *forgotten)
    fewer = Wish(strike=frozenset({"n5"})).applied_to(record.current)
    record = runner.change(record, fewer, node="n2", timeout_s=60).electorate
    cluster.heal()
    cluster.enter(record, "n1")
    assert cluster.ledger("n2").roles() == ["web"]
    tenures, unsettled = listed(cluster, record)
    assert ([*tenures], unsettled) == (["web"], forgotten)
