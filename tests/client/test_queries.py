"""Lists of roles, also if a new voter knows none of them."""

import pytest

from polity_cli.client.operations import OperationRunner
from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import Ballot
from polity_cli.consensus.tenure import VACANT
from polity_cli.voter.handler import handle
from tests.support.fake_network import SeededDraws, founded

HELD = VACANT.filled_by("n2", b"claim--1")
ROLES = [f"role {number:02}" for number in range(30)]


def carried_over(*, is_confirmed):
    """Four voters, of which n1 is new and answers first."""
    network, record = founded(4)
    network.message_bytes = 2000
    for node in ("n2", "n3", "n4"):
        for role in ROLES:
            if is_confirmed:
                handle(network.voters[node], m.Announce(*record[:2], role, Ballot(1, b"election"), HELD))
            accept(network, record, node, role, 2, HELD)
    return network, record


def accept(network, record, node, role, number, tenure):
    handle(
        network.voters[node], m.Accept(b"attempt1", *record[:2], role, Ballot(number, b"attempt1"), tenure)
    )


def listed(network, record):
    runner = OperationRunner(network, clock=network.clock, draws=SeededDraws())
    return runner.list_holders(record, timeout_s=15)


def test_late_answers_settle_what_the_first_quorum_does_not():
    assert listed(*carried_over(is_confirmed=False)) == (dict.fromkeys(ROLES, HELD), [])


def test_confirmed_roles_are_known_although_an_old_voter_is_dead():
    network, record = carried_over(is_confirmed=True)
    network.kill("n4")
    assert listed(network, record) == (dict.fromkeys(ROLES, HELD), [])


def test_a_role_that_may_have_changed_needs_a_query():
    network, record = carried_over(is_confirmed=True)
    accept(network, record, "n3", ROLES[0], 3, HELD.emptied(b"claim--2"))
    network.kill("n4")
    assert listed(network, record) == (dict.fromkeys(ROLES[1:], HELD), ROLES[:1])


@pytest.mark.parametrize("senders", [[], ["copy"]], ids=["silent", "from another node"])
def test_a_late_answer_counts_only_from_its_own_node(senders):
    network, record = carried_over(is_confirmed=False)
    network.tamper = lambda node, data: [(it, data) for it in (senders if node == "n4" else [node])]
    assert listed(network, record) == ({}, ROLES)
