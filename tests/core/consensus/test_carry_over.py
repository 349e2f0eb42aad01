"""Many roles that are carried over to new voters: few messages, the same decisions, and voters that do not
know these messages."""

import pytest

from polity_cli.core.consensus import carry_over
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.operation import Verdict as Ended
from polity_cli.core.consensus.reconfiguration_state import Reconfiguration
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.tenure import MAX_TERM, Tenure
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec
from tests.core.consensus.changes import OTHERS, carries, is_carried, with_roles
from tests.proofs.simulator.calls import alter, ask, holds
from tests.proofs.simulator.cluster import ROUND_TRIP_S, bootstrapped, unreliable, voter_set
from tests.proofs.simulator.faults import Only, Way


def without_batches(*nodes):
    """A fault: these nodes do not answer messages about several roles."""

    def fault(parcel, chance):
        is_batch = isinstance(codec.decode_message(parcel.data), m.PrepareMany | m.AcceptMany | m.ListBallots)
        return () if is_batch and parcel.target in nodes else (parcel,)

    return Only(Way.ASK, fault)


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
    # The 8 other messages are followed by no pause.
    assert 40 * ROUND_TRIP_S + 0.1 < cluster.now_s < 40 * ROUND_TRIP_S + 0.3
    is_carried(cluster, outcome, roles)


@pytest.mark.parametrize(("silent", "epochs"), [({"n2"}, {1}), ({"n2", "n3"}, {2})])
def test_agents_carry_roles_over_before_the_joint_epoch_if_enough_voters_stay(silent, epochs):
    """Without n3 too, the new voter list has a quorum only with its new voter."""
    cluster, record, roles = with_roles(300, voters=5)
    cluster.message_bytes = 1 << 20
    cluster.down |= silent
    outcome = alter(cluster, record, voter_set(1, 2, 3, 4, 5, 6))
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    many = [message for message in cluster.sent if isinstance(message, m.PrepareMany | m.AcceptMany)]
    assert {message.epoch for message in many} == epochs
    cluster.down -= silent
    cluster.kill("n1", "n4")
    assert holds(ask(cluster, outcome.voter_list, Purpose.QUERY, "n6", roles[7])) == ("n1", 1)


@pytest.mark.parametrize("old", [("n2", "n3"), ("n4", "n5"), ("n1", "n2", "n3", "n4", "n5", "n6")])
def test_voters_that_answer_no_batch_get_one_message_per_role(old):
    cluster, record, roles = with_roles(14)
    cluster.faults = [without_batches(*old)]
    outcome = alter(cluster, record, OTHERS)
    assert carries(cluster)["Prepare"] == carries(cluster)["Accept"] == 14
    assert carries(cluster)["PrepareMany"] == 0
    is_carried(cluster, outcome, roles)


def test_a_minority_that_answers_no_batch_changes_nothing():
    cluster, record, roles = with_roles(14, voters=5)
    cluster.faults = [without_batches("n2", "n6")]
    outcome = alter(cluster, record, voter_set(1, 2, 3, 4, 5, 6))
    assert carries(cluster) == {"PrepareMany": 3, "AcceptMany": 3}
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)


def test_a_role_preempted_by_a_higher_ballot_is_retried_separately():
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
    c = Reconfiguration(bootstrapped(3, 3)[1], None, b"", "n1", frozenset(), message_bytes=codec.QUERY_BYTES)
    carry = carry_over.RoleCopyBatch(roles, 0, b"attempt1", ballot)
    prepares = carry_over.messages(c, carry)
    accepts = carry_over.messages(c, carry._replace(tenures=(tenure,) * 20))
    for messages in (prepares, accepts):
        assert [part.role for message in messages for part in message.parts] == list(roles)
        assert all(len(codec.encode(message)) <= codec.QUERY_BYTES for message in messages)
    assert len(prepares) < len(roles)


def test_more_roles_than_one_answer_can_list_are_all_carried_over() -> None:
    cluster, record = bootstrapped(3, 6)
    roles = [f"{'long name ' * 8}{number:03}" for number in range(40)]
    for role in roles:
        assert ask(cluster, record, Purpose.ELECT, "n1", role).verdict is Ended.WON
    began_s = cluster.now_s
    outcome = alter(cluster, record, voter_set(4, 5, 6), timeout_s=600.0)
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    assert cluster.now_s - began_s < 3.0, "several roles are carried over at once"
    cluster.kill("n1", "n2", "n3")
    for role in roles[::7]:
        assert holds(ask(cluster, outcome.voter_list, Purpose.QUERY, "n4", role)) == ("n1", 1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_many_roles_are_carried_over_although_messages_are_lost(seed: int) -> None:
    cluster, record = bootstrapped(3, 6, seed=seed)
    roles = [f"role {number:02}" for number in range(30)]
    for role in roles:
        assert ask(cluster, record, Purpose.ELECT, "n1", role).verdict is Ended.WON
    cluster.faults = unreliable(0.2, 0.1, 0.2)
    outcome = alter(cluster, record, voter_set(4, 5, 6), timeout_s=600.0)
    assert (outcome.verdict, sorted(outcome.carried)) == (Verdict.CHANGED, roles)
    cluster.faults = ()
    cluster.kill("n1", "n2", "n3")
    for role in roles:
        assert holds(ask(cluster, outcome.voter_list, Purpose.QUERY, "n4", role)) == ("n1", 1)
