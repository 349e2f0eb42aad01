"""Forgotten roles, through changes of the electorate, on the simulated network."""

from __future__ import annotations

from itertools import count

import pytest

from polity_cli.client.operations import run_operation
from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import ZERO
from polity_cli.consensus.operation import Order, Purpose, Verdict
from polity_cli.consensus.quorum import QuorumPercentage
from polity_cli.consensus.reconfiguration_state import ReconfigurationVerdict
from polity_cli.consensus.tenure import forgetting_claim
from polity_cli.system.clock import Deadline
from polity_cli.wire import codec
from tests.simulator.calls import alter, ask, holds
from tests.simulator.cluster import founded, roll
from tests.simulator.network import Seeded

ROLE = "customer 7"


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """Rounds grow with time, as in real clusters."""
    ticks = count(1)
    monkeypatch.setattr(Seeded, "round_floor", lambda self: next(ticks))


def forget(cluster, record, role=ROLE, node="n1"):
    order = Order(Purpose.FORGET, role, node, forgetting_claim(cluster.rng.id()))
    return run_operation(
        cluster.broadcaster(), order, record, local=None, deadline=Deadline(20.0, cluster.clock)
    )


def used(cluster, record, role=ROLE):
    """The role was held by n1 and is vacant, in term 2."""
    assert ask(cluster, record, Purpose.ELECT, "n1", role).verdict is Verdict.WON
    assert ask(cluster, record, Purpose.RECALL, "n1", role).verdict is Verdict.RECALLED


def test_only_a_vacant_role_can_be_forgotten():
    cluster, record = founded(3)
    assert forget(cluster, record).verdict is Verdict.VACANT
    assert all(ledger.roles() == [] for ledger in cluster.ledgers()), "an unknown role stays unknown"
    ask(cluster, record, Purpose.ELECT, "n2", ROLE)
    held = forget(cluster, record)
    assert (held.verdict, holds(held)) == (Verdict.GUARD, ("n2", 1))
    ask(cluster, record, Purpose.RECALL, "n1", ROLE)
    assert (forget(cluster, record).verdict, forget(cluster, record).verdict) == (
        Verdict.FORGOTTEN,
        Verdict.VACANT,
    )
    assert holds(ask(cluster, record, Purpose.ELECT, "n3", ROLE)) == ("n3", 5)


@pytest.mark.parametrize("after", [(1, 2, 3, 4), (4, 5, 6), (2, 3, 4)])
def test_a_change_leaves_forgotten_roles_behind_and_no_term_comes_again(after):
    cluster, record = founded(3, 6)
    used(cluster, record)
    ask(cluster, record, Purpose.ELECT, "n2", "kept")
    forget(cluster, record)
    changed = alter(cluster, record, roll(*after))
    assert (changed.verdict, changed.carried) == (ReconfigurationVerdict.CHANGED, ("kept",))
    rest = [f"n{number}" for number in after]
    assert all("kept" in cluster.ledger(node).roles() for node in rest[:2])
    assert all(ROLE not in cluster.ledger(node).roles() for node in rest)
    cluster.kill(*({*cluster.voters()} - {*rest}))

    cluster.sent.clear()
    unknown = ask(cluster, changed.electorate, Purpose.QUERY, rest[0], "typo")
    assert unknown.tenure.is_forgotten
    assert {type(message) for message in cluster.sent} == {m.Read}, "a read writes nothing"
    back = ask(cluster, changed.electorate, Purpose.ELECT, rest[0], ROLE)
    assert holds(back) == (rest[0], 7)
    assert holds(ask(cluster, changed.electorate, Purpose.QUERY, rest[1], "kept")) == ("n2", 1)


def test_the_first_election_of_a_new_name_after_a_change_takes_two_round_trips():
    """A fast vote could be below the horizon of a coordinator that died, which one voter may know."""
    cluster, record = founded(3, 4)
    used(cluster, record)
    forget(cluster, record)
    record = alter(cluster, record, roll(1, 2, 3, 4)).electorate
    order = Order(Purpose.ELECT, "new", "n1", cluster.rng.id())
    won = run_operation(
        cluster.broadcaster(),
        order,
        record,
        local=cluster.ledger("n1").register("new"),
        deadline=Deadline(20.0, cluster.clock),
    )
    assert (won.verdict, won.round_trips, holds(won)) == (Verdict.WON, 2, ("n1", 7))


def test_a_voter_that_returns_does_not_bring_an_old_holder_back():
    cluster, record = founded(4)
    ask(cluster, record, Purpose.ELECT, "n4", ROLE)
    cluster.down.add("n4")
    record = alter(cluster, record, roll(1, 2, 3)).electorate
    ask(cluster, record, Purpose.RECALL, "n1", ROLE)
    forget(cluster, record)
    record = alter(cluster, record, roll(1, 2, 3, rule=QuorumPercentage(0.5, 2))).electorate
    cluster.down.clear()
    assert cluster.ledger("n4").register(ROLE).tenure.holder == "n4"
    record = alter(cluster, record, roll(1, 2, 4, rule=QuorumPercentage(0.5, 2))).electorate
    assert holds(ask(cluster, record, Purpose.QUERY, "n4", ROLE))[0] is None
    assert holds(ask(cluster, record, Purpose.ELECT, "n1", ROLE)) == ("n1", 7)


def test_a_change_ends_only_if_enough_voters_know_the_horizon():
    """Voters of earlier versions accept the record, and show no horizon."""
    cluster, record = founded(3, 6)
    used(cluster, record)
    forget(cluster, record)

    def tamper(node, data):
        reply = codec.decode_reply(data)
        if isinstance(reply, m.State) and node in ("n4", "n5") and reply.epoch == 2:
            data = codec.encode(reply._replace(confirmed_ballot=ZERO))
        return [(node, data)]

    cluster.tamper = tamper
    stuck = alter(cluster, record, roll(4, 5, 6), timeout_s=30.0)
    assert (stuck.verdict, stuck.electorate.epoch) == (ReconfigurationVerdict.UNFINISHED, 2)
    cluster.tamper = lambda node, data: [(node, data)]
    assert alter(cluster, stuck.electorate, None).verdict is ReconfigurationVerdict.CHANGED


def test_agents_carry_no_forgotten_role_ahead():
    cluster, record = founded(3, 4)
    cluster.message_bytes = 65_000
    used(cluster, record)
    forget(cluster, record)
    changed = alter(cluster, record, roll(1, 2, 3, 4))
    assert (changed.verdict, changed.carried) == (ReconfigurationVerdict.CHANGED, ())
