"""Many roles that are carried over to new voters: few messages, the same decisions, and voters that do not
know these messages."""

from __future__ import annotations

from collections import Counter

import pytest

from polity_cli.consensus import carry_over
from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import ZERO, Ballot
from polity_cli.consensus.operation import Purpose
from polity_cli.consensus.reconfiguration_state import Reconfiguration
from polity_cli.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.consensus.tenure import MAX_TERM, Tenure
from polity_cli.voter import handler
from polity_cli.wire import codec
from tests.simulator.calls import Died, alter, ask, holds
from tests.simulator.cluster import ROUND_TRIP_S, founded, node_names, roll
from tests.simulator.faults import Only, Way

OTHERS = roll(4, 5, 6)


def with_roles(count, *, voters=3):
    """Six nodes, of which the first ones vote, and n1 holds so many roles."""
    cluster, record = founded(voters, 6)
    held = Tenure(1, "n1", b"claim--1", b"")
    ballot = ZERO.fast
    roles = [f"customer {number:04}" for number in range(count)]
    for node in node_names(voters):
        for role in roles:
            message = m.Announce(record.polity, 1, role, ballot, held)
            handler.handle(cluster.ledger(node), message)
    return cluster, record, roles


def carries(cluster):
    """How many messages of each kind were sent about roles."""
    return Counter(
        type(message).__name__
        for message in cluster.sent
        if isinstance(message, m.PrepareMany | m.AcceptMany) or getattr(message, "role", "")
    )


def of_an_earlier_version(*nodes):
    """A fault: these nodes do not know messages about several roles."""

    def fault(parcel, chance):
        is_new = isinstance(codec.decode_message(parcel.data), m.PrepareMany | m.AcceptMany | m.ListBallots)
        return () if is_new and parcel.target in nodes else (parcel,)

    return Only(Way.ASK, fault)


def is_carried(cluster, outcome, roles):
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    cluster.kill("n1", "n2", "n3")
    for role in roles[:: max(1, len(roles) // 7)]:
        assert holds(ask(cluster, outcome.electorate, Purpose.QUERY, "n4", role)) == ("n1", 1)


def test_fourteen_roles_take_six_messages_by_serf():
    cluster, record, roles = with_roles(14)
    outcome = alter(cluster, record, OTHERS)
    assert carries(cluster) == {"PrepareMany": 3, "AcceptMany": 3}
    is_carried(cluster, outcome, roles)


def test_thousands_of_roles_take_few_long_messages():
    cluster, record, roles = with_roles(1000)
    cluster.message_bytes = 1 << 20
    outcome = alter(cluster, record, OTHERS)
    assert carries(cluster) == {"PrepareMany": 16, "AcceptMany": 16}
    # The 8 other messages take no rest.
    assert 40 * ROUND_TRIP_S + 0.1 < cluster.now_s < 40 * ROUND_TRIP_S + 0.3
    is_carried(cluster, outcome, roles)


@pytest.mark.parametrize(("silent", "epochs"), [({"n2"}, {1}), ({"n2", "n3"}, {2})])
def test_agents_carry_roles_over_before_the_joint_epoch_if_enough_voters_stay(silent, epochs):
    """Without n3 too, the new electorate has a quorum only with its new voter."""
    cluster, record, roles = with_roles(300, voters=5)
    cluster.message_bytes = 1 << 20
    cluster.down |= silent
    outcome = alter(cluster, record, roll(1, 2, 3, 4, 5, 6))
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    many = [message for message in cluster.sent if isinstance(message, m.PrepareMany | m.AcceptMany)]
    assert {message.epoch for message in many} == epochs
    cluster.down -= silent
    cluster.kill("n1", "n4")
    assert holds(ask(cluster, outcome.electorate, Purpose.QUERY, "n6", roles[7])) == ("n1", 1)


@pytest.mark.parametrize("old", [("n2", "n3"), ("n4", "n5"), ("n1", "n2", "n3", "n4", "n5", "n6")])
def test_voters_that_do_not_know_the_messages_get_one_for_each_role(old):
    cluster, record, roles = with_roles(14)
    cluster.faults = [of_an_earlier_version(*old)]
    outcome = alter(cluster, record, OTHERS)
    assert carries(cluster)["Prepare"] == carries(cluster)["Accept"] == 14
    assert carries(cluster)["PrepareMany"] == 0
    is_carried(cluster, outcome, roles)


def test_a_second_attempt_goes_on_where_the_first_one_stopped():
    cluster, record, roles = with_roles(30)

    def die(message):
        if carries(cluster)["AcceptMany"] > 3:
            cluster.on_ask = lambda message: None
            raise Died

    cluster.on_ask = die
    with pytest.raises(Died):
        alter(cluster, record, OTHERS)
    cluster.sent.clear()
    joint = record.joint_with(OTHERS)
    outcome = alter(cluster, joint, None, node="n4")
    assert carries(cluster) == {"PrepareMany": 3, "AcceptMany": 3}
    assert len(outcome.carried) == 15
    is_carried(cluster, outcome._replace(carried=roles), roles)


def test_a_minority_that_does_not_know_the_messages_changes_nothing():
    cluster, record, roles = with_roles(14, voters=5)
    cluster.faults = [of_an_earlier_version("n2", "n6")]
    outcome = alter(cluster, record, roll(1, 2, 3, 4, 5, 6))
    assert carries(cluster) == {"PrepareMany": 3, "AcceptMany": 3}
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)


def test_a_role_that_is_outbid_goes_on_by_itself():
    cluster, record, roles = with_roles(14)
    outbid = roles[5]

    def promise_more(message):
        if isinstance(message, m.AcceptMany) and outbid in dict(message.tenures):
            cluster.on_ask = lambda message: None
            higher = message.ballot._replace(round=message.ballot.round + 1)
            rival = m.Prepare(b"a rival!", message.polity, message.epoch, outbid, higher)
            for ledger in cluster.ledgers():
                handler.handle(ledger, rival)

    cluster.on_ask = promise_more
    outcome = alter(cluster, record, OTHERS)
    alone = [message.role for message in cluster.sent if isinstance(message, m.Prepare) and message.role]
    assert set(alone) == {outbid}
    assert carries(cluster)["PrepareMany"] == 3
    is_carried(cluster, outcome, roles)


def test_nothing_is_repeated_while_voters_answer_one_after_the_other():
    """Each of them needs a second for a message, as busy hooks do."""
    cluster, record, roles = with_roles(14)
    free_s = dict.fromkeys(cluster.voters(), 0.0)

    def one_after_the_other(parcel, chance):
        free_s[parcel.source] = max(free_s[parcel.source], cluster.now_s) + 0.3
        return (parcel._replace(due_s=free_s[parcel.source]),)

    cluster.faults = [Only(Way.ANSWER, one_after_the_other)]
    cluster.answer_s = 0.3
    outcome = alter(cluster, record, OTHERS)
    assert carries(cluster) == {"PrepareMany": 3, "AcceptMany": 3}
    is_carried(cluster, outcome, roles)


@pytest.mark.parametrize("length", [1, 20, 128])
def test_messages_fit_however_long_the_names_are(length):
    slot = "s" * 32
    tenure = Tenure(MAX_TERM, "n" * length, b"claim--1", b"claim--0claim---", slot, slot, True)
    ballot = Ballot(2**62, b"attempt1")
    roles = tuple(f"{number:02}".rjust(length, "r") for number in range(20))
    c = Reconfiguration(founded(3, 3)[1], None, b"", "n1", frozenset(), message_bytes=codec.QUERY_BYTES)
    carry = carry_over.Carry(roles, 0, b"attempt1", ballot)
    prepares = carry_over.messages(c, carry)
    accepts = carry_over.messages(c, carry._replace(tenures=(tenure,) * 20))
    for messages in (prepares, accepts):
        assert [part.role for message in messages for part in message.parts] == list(roles)
        assert all(len(codec.encode(message)) <= codec.QUERY_BYTES for message in messages)
    assert len(prepares) < len(roles)
