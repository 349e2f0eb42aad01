"""What the caller of a state machine relies on, whichever operation it runs."""

import pytest

from polity_cli.core.consensus import bootstrap, proposer, reconfiguration, survey
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Order, Purpose
from polity_cli.core.voter import handler
from polity_cli.core.wire import voter_list_codec
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.network import Seeded
from tests.proofs.simulator.voter_lists import FIVE, POLITY, ROLE, THREE, enter, first_voter_list, voter_id

RECORD = first_voter_list(THREE)
NODES = ("n0", "n1", "n2")
ALIVE = frozenset(map(voter_id, range(3)))
BEGIN = {
    proposer: lambda **when: proposer.start(
        Order(Purpose.RECALL, ROLE, "n0", b"claim--1"), RECORD, local=None, alive=ALIVE, **when
    ),
    survey: lambda **when: survey.start(
        lambda head: m.ListRoles(*head, ""), m.RoleList, RECORD, alive=ALIVE, **when
    ),
    reconfiguration: lambda **when: reconfiguration.start(
        RECORD, FIVE.voter_set, node="n0", alive=ALIVE, codec=voter_list_codec, **when
    ),
    bootstrap: lambda **when: bootstrap.start(NODES, POLITY, THREE.rule, **when),
}


@pytest.fixture(params=BEGIN, ids=lambda module: module.__name__.rpartition(".")[2])
def machine(request):
    return request.param


@pytest.fixture
def first(machine):
    return BEGIN[machine](now_s=100.0, rng=Seeded(1))


def test_without_answers_the_same_messages_are_repeated_later(machine, first):
    second = machine.wake(first.state, first.state.wake_at_s, Seeded(2), ALIVE, voter_list_codec)
    assert (first.again, second.again, second.send) == (False, True, first.send)
    assert 100.0 < first.state.wake_at_s < second.state.wake_at_s


def test_the_progress_counts_a_voter_once_and_only_for_its_own_node_and_attempt(machine, first):
    ledger = MemoryLedger(voter_id(0))
    if machine is not bootstrap:
        enter(ledger, RECORD)
    reply = handler.handle(ledger, *first.send)
    state, silent = first.state, []
    for node, heard in (
        ("copy", reply),
        ("n0", reply._replace(attempt=b"another!")),
        ("n0", reply),
        ("n0", reply),
    ):
        state = machine.on_reply(state, node, heard, 100.1, Seeded(2), voter_list_codec).state
        silent.append((state.progress.have, state.progress.silent))
    assert silent == [(0, NODES)] * 2 + [(1, NODES[1:])] * 2
    assert (state.counts("n0", reply), state.counts("copy", reply)) == (True, False)
    assert not state.counts("n0", reply._replace(attempt=b"another!"))


def test_giving_up_before_a_proposal_sends_nothing_and_has_a_definite_outcome(machine, first):
    assert first.state.outcome is None
    last = machine.give_up(first.state)
    assert (last.send, last.state.outcome.may_take_effect) == ((), False)
