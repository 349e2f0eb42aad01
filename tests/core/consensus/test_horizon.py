"""Tombstones and old horizons across voter changes, on the simulated network."""

from itertools import count

import pytest

from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus import horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.operation import Order, Purpose, Verdict
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict
from polity_cli.core.consensus.tenure import FORGOTTEN, VOTER_LIST, marked_claim
from polity_cli.core.membership.change import error_of_change
from polity_cli.core.wire import codec
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import alter, alter_raising, ask, holds
from tests.proofs.simulator.cluster import bootstrapped, voter_set
from tests.proofs.simulator.network import Seeded

ROLE = "customer 7"


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """Rounds grow with time, as in real clusters."""
    ticks = count(1)
    monkeypatch.setattr(Seeded, "round_floor", lambda self: next(ticks))


def forget(cluster, record, role=ROLE, node="n1"):
    order = Order(Purpose.FORGET, role, node, marked_claim(cluster.rng.id(), FORGOTTEN))
    return run_operation(cluster.broadcaster(), order, record, local=None, deadline=Deadline(20.0))


def used(cluster, record, role=ROLE):
    """The role was held by n1 and is vacant, in term 2."""
    assert ask(cluster, record, Purpose.ELECT, "n1", role).verdict is Verdict.WON
    assert ask(cluster, record, Purpose.RECALL, "n1", role).verdict is Verdict.RECALLED


def horizons(cluster):
    return {horizon.accepted(ledger.register(VOTER_LIST)) for ledger in cluster.ledgers()}


def test_only_a_vacant_role_can_be_forgotten():
    cluster, record = bootstrapped(3)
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


@pytest.mark.parametrize("message_bytes", [codec.QUERY_BYTES, 65_000], ids=["serf", "direct"])
@pytest.mark.parametrize("after", [(1, 2, 3, 4), (4, 5, 6), (2, 3, 4)])
def test_a_change_carries_a_tombstone_over_with_its_slot_and_raises_no_horizon(after, message_bytes):
    cluster, record = bootstrapped(3, 6)
    cluster.message_bytes = message_bytes
    ask(cluster, record, Purpose.ELECT, "n1", ROLE, slot="monday")
    ask(cluster, record, Purpose.RECALL, "n1", ROLE)
    ask(cluster, record, Purpose.ELECT, "n2", "kept")
    forget(cluster, record)
    changed = alter(cluster, record, voter_set(*after))
    assert changed.verdict is ReconfigurationVerdict.CHANGED
    assert ROLE not in changed.carried
    assert horizons(cluster) == {ZERO}
    rest = [f"n{number}" for number in after]
    cluster.kill(*({*cluster.voters()} - {*rest}))
    record = changed.voter_list
    assert ask(cluster, record, Purpose.ELECT, rest[0], ROLE, slot="monday").verdict is Verdict.TAKEN
    assert holds(ask(cluster, record, Purpose.ELECT, rest[0], ROLE)) == (rest[0], 5)
    assert holds(ask(cluster, record, Purpose.ELECT, rest[0], "new")) == (rest[0], 1)


def test_a_change_that_had_time_only_for_tombstones_says_that_it_continues():
    cluster, record = bootstrapped(5)
    cluster.message_bytes = 65_000
    used(cluster, record)
    with cluster.without("n3"):
        forget(cluster, record)
    cluster.on_ask = lambda message: isinstance(message, m.Prepare) and cluster.down.update(cluster.voters())
    outcome = alter(cluster, record, voter_set(1, 2, 3, 4))
    assert (outcome.carried, outcome.tombstones) == ((), 1)
    assert "again to continue" in error_of_change(outcome, in_doubt=False).hint


@pytest.mark.parametrize("after", [(1, 2, 3, 4), (4, 5, 6), (2, 3, 4)])
def test_a_voter_change_preserves_an_old_horizon_and_no_term_repeats(after):
    cluster, record = bootstrapped(4, 6)
    used(cluster, record)
    ask(cluster, record, Purpose.ELECT, "n2", "kept")
    forget(cluster, record)
    record = alter_raising(cluster, record, voter_set(1, 2, 3)).voter_list
    (old,) = horizons(cluster) - {ZERO}
    used(cluster, record, "forgotten later")
    forget(cluster, record, "forgotten later")
    changed = alter(cluster, record, voter_set(*after))
    assert changed.verdict is ReconfigurationVerdict.CHANGED
    rest = [f"n{number}" for number in after]
    assert horizons(cluster) == {old}
    assert all(ROLE not in cluster.ledger(node).roles() for node in rest)
    cluster.kill(*({*cluster.voters()} - {*rest}))

    cluster.sent.clear()
    unknown = ask(cluster, changed.voter_list, Purpose.QUERY, rest[0], "typo")
    assert unknown.tenure.is_forgotten
    assert {type(message) for message in cluster.sent} == {m.Read}, "a read writes nothing"
    assert holds(ask(cluster, changed.voter_list, Purpose.ELECT, rest[0], ROLE)) == (rest[0], 7)
    assert holds(ask(cluster, changed.voter_list, Purpose.ELECT, rest[0], "forgotten later")) == (rest[0], 11)
    assert holds(ask(cluster, changed.voter_list, Purpose.QUERY, rest[1], "kept")) == ("n2", 1)


def test_the_first_election_of_a_new_name_after_a_change_takes_two_round_trips():
    """A fast vote could be below the horizon of a coordinator that died, which one voter may know."""
    cluster, record = bootstrapped(3, 4)
    used(cluster, record)
    forget(cluster, record)
    record = alter(cluster, record, voter_set(1, 2, 3, 4)).voter_list
    order = Order(Purpose.ELECT, "new", "n1", cluster.rng.id())
    won = run_operation(
        cluster.broadcaster(),
        order,
        record,
        local=cluster.ledger("n1").register("new"),
        deadline=Deadline(20.0),
    )
    assert (won.verdict, won.round_trips, holds(won)) == (Verdict.WON, 2, ("n1", 1))


@pytest.mark.parametrize(("change", "term"), [(alter, 5), (alter_raising, 7)])
def test_a_voter_that_returns_does_not_bring_an_old_holder_back(change, term):
    cluster, record = bootstrapped(4)
    ask(cluster, record, Purpose.ELECT, "n4", ROLE)
    cluster.down.add("n4")
    record = alter(cluster, record, voter_set(1, 2, 3)).voter_list
    ask(cluster, record, Purpose.RECALL, "n1", ROLE)
    forget(cluster, record)
    record = change(cluster, record, voter_set(1, 2, 3, rule=QuorumPercentage(0.5, 2))).voter_list
    cluster.down.clear()
    assert cluster.ledger("n4").register(ROLE).tenure.holder == "n4"
    record = alter(cluster, record, voter_set(1, 2, 4, rule=QuorumPercentage(0.5, 2))).voter_list
    assert holds(ask(cluster, record, Purpose.QUERY, "n4", ROLE))[0] is None
    assert holds(ask(cluster, record, Purpose.ELECT, "n1", ROLE)) == ("n1", term)


def test_a_change_ends_only_if_enough_voters_know_the_horizon():
    """An acceptance that shows no horizon does not count."""
    cluster, record = bootstrapped(4, 6)
    used(cluster, record)
    forget(cluster, record)
    record = alter_raising(cluster, record, voter_set(1, 2, 3)).voter_list

    def tamper(node, data):
        reply = codec.decode_reply(data)
        if isinstance(reply, m.State) and node in ("n4", "n5") and reply.epoch == 4:
            data = codec.encode(reply._replace(confirmed_ballot=ZERO))
        return [(node, data)]

    cluster.tamper = tamper
    stuck = alter(cluster, record, voter_set(4, 5, 6), timeout_s=30.0)
    assert (stuck.verdict, stuck.voter_list.epoch) == (ReconfigurationVerdict.UNFINISHED, 4)
    cluster.tamper = lambda node, data: [(node, data)]
    assert alter(cluster, stuck.voter_list, None).verdict is ReconfigurationVerdict.CHANGED


def test_the_horizons_of_two_competing_old_changes_are_merged_by_round_and_by_term():
    inherited = horizon.NextHorizon(unheard=frozenset({b"a", b"b", b"c"}))
    for voter, known in ((b"a", horizon.at(9, 6)), (b"b", horizon.at(4, 14))):
        state = m.State(b"attempt!", voter, b"polity", 4, *m.Register(confirmed_ballot=known))
        inherited = inherited.after_prepare(state)
    assert inherited == (horizon.at(9, 14), {b"c"})
