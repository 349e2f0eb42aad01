"""Voter changes from the first promise to the final record, on the simulated network."""

import pytest

from polity_cli.core.client import queries
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Order, Purpose
from polity_cli.core.consensus.operation import Verdict as Ended
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.reconfigure import change_voter_list
from polity_cli.core.wire import codec
from polity_cli.errors import OutcomeUnknown, SerfUnreachable, TwoPolities
from polity_cli.system.clock import Deadline
from tests.core.consensus.changes import die_after, kinds
from tests.proofs.simulator.calls import PATIENT_S, Died, alter, ask, holds
from tests.proofs.simulator.cluster import Cluster, bootstrapped, voter_set
from tests.proofs.simulator.faults import Only, Way
from tests.proofs.simulator.voter_lists import ROLE

GROW, SHRINK, MOVE = (3, (1, 2, 3, 4, 5)), (5, (1, 2, 3)), (3, (4, 5, 6))


@pytest.mark.parametrize(("before", "after"), [GROW, SHRINK, MOVE, (3, (1, 2, 3, 4)), (3, (2, 3, 4))])
def test_the_new_voters_alone_know_all_decisions(before: int, after: tuple[int, ...]) -> None:
    cluster, record = bootstrapped(before, 6)
    assert ask(cluster, record, Purpose.ELECT, "n1").verdict is Ended.WON
    assert ask(cluster, record, Purpose.ELECT, "n2", "gone").verdict is Ended.WON
    assert ask(cluster, record, Purpose.RECALL, "n2", "gone").verdict is Ended.RECALLED
    outcome = alter(cluster, record, voter_set(*after))
    assert (outcome.verdict, outcome.voter_list.epoch) == (Verdict.CHANGED, 3)
    assert outcome.voter_list.voter_sets == (voter_set(*after),)
    # The recall was accepted by all old voters, which may be a quorum of the new ones.
    is_known = len({1, 2, 3} & set(after)) >= outcome.voter_list.current.q
    assert sorted(outcome.carried) == ([ROLE] if is_known else ["gone", ROLE])
    cluster.kill(*[f"n{n}" for n in range(1, 7) if n not in after])
    asker = f"n{after[0]}"
    assert holds(ask(cluster, record, Purpose.QUERY, asker)) == ("n1", 1)
    assert holds(ask(cluster, outcome.voter_list, Purpose.ELECT, asker, "gone")) == (asker, 3)


def test_the_new_voters_alone_know_how_long_leases_last() -> None:
    cluster, record = bootstrapped(5, 8)
    cluster.down.update(("n4", "n5"))
    renew(cluster, record, ROLE, 3600)
    cluster.down = {"n1", "n2"}  # only n3 still knows the lease

    def keep_from_the_new(message: m.Query) -> None:
        is_first = isinstance(message, m.RenewMany) and kinds(cluster)["RenewMany"] == 1
        cluster.down = {"n1", "n2"} | ({"n6", "n7", "n8"} if is_first else set())

    cluster.on_ask = keep_from_the_new
    after = alter(cluster, record, voter_set(6, 7, 8), node="n3").voter_list
    cluster.kill("n1", "n2", "n3", "n4", "n5")
    assert 3590 < max(lease.left_s for lease in leases_of(cluster, after)) <= 3600
    assert not any(lease.left_s or lease.older_s for lease in leases_of(cluster, after, "another"))


def renew(cluster: Cluster, record: VoterList, role: str, lasts_s: int) -> None:
    deadline = Deadline(PATIENT_S)
    queries.renew(cluster.broadcaster(), record, role, "n1", 1, lasts_s, deadline=deadline)


def leases_of(cluster: Cluster, record: VoterList, role: str = ROLE) -> list[m.Lease]:
    return queries.leases(cluster.broadcaster(), record, role, deadline=Deadline(PATIENT_S))


@pytest.mark.parametrize(
    ("silent", "needs_bound"),
    [(("n1", "n6"), False), (("n1", "n2", "n3"), True), (("n6", "n7", "n8"), True)],
    ids=["a minority", "most old voters", "most new voters"],
)
def test_voters_that_stay_silent_cause_one_short_lease_to_cover_all_roles(silent, needs_bound) -> None:
    def ignore(parcel, chance):
        is_new = isinstance(codec.decode_message(parcel.data), m.ListLeases | m.RenewMany)
        return () if is_new and parcel.target in silent else (parcel,)

    cluster, record = bootstrapped(5, 9)
    renew(cluster, record, ROLE, 60)
    cluster.faults = (Only(Way.ASK, ignore),)
    told = leases_of(cluster, alter(cluster, record, voter_set(6, 7, 8, 9)).voter_list)
    assert max(lease.older_s if needs_bound else lease.left_s for lease in told) > 50
    assert any(lease.older_s for lease in told) == needs_bound


@pytest.mark.parametrize(("message_bytes", "named"), [(codec.QUERY_BYTES, 20), (1 << 20, 500)])
def test_the_shortest_leases_that_do_not_fit_share_one_expiry_bound(message_bytes: int, named: int) -> None:
    cluster, record = bootstrapped(3, 6)
    cluster.message_bytes = message_bytes
    for node in ("n1", "n2", "n3"):
        for number in range(1, 600):
            lease = m.Renew(b"", record.polity, 1, f"{number:03}", "n1", 1, 100 * (600 - number))
            cluster.ledger(node).give_lease(lease)
    after = alter(cluster, record, voter_set(4, 5, 6)).voter_list
    for number in (named, named + 1):
        told = leases_of(cluster, after, f"{number:03}")
        assert max(lease.older_s for lease in told) == pytest.approx(100 * (599 - named), abs=2)
        assert any(lease.left_s for lease in told) == (number == named)


def test_the_new_voters_know_the_waiters() -> None:
    cluster, record = bootstrapped(3, 6)
    place = Place("n1", 0, 1, 0)
    renew(cluster, record, ROLE, 10)
    renew(cluster, record, place.name(ROLE), 30)
    alter(cluster, record, voter_set(4, 5, 6))
    assert cluster.ledger("n4").queue(ROLE).places == (place,)


def test_no_lease_is_sent_if_all_have_ended() -> None:
    cluster, record = bootstrapped(3, 6)
    alter(cluster, record, voter_set(4, 5, 6))
    assert not {"ListLeases", "RenewMany", "Renew"} & set(kinds(cluster))


def test_the_old_voters_alone_cannot_decide_any_more() -> None:
    cluster, record = bootstrapped(3, 6)
    alter(cluster, record, voter_set(4, 5, 6))
    cluster.kill("n4", "n5", "n6")
    order = Order(Purpose.ELECT, ROLE, "n1", cluster.rng.id())
    ended = run_operation(cluster.broadcaster(), order, record, local=None, deadline=Deadline(5.0))
    assert ended.verdict in (Ended.NO_QUORUM, Ended.UNKNOWN)
    assert all(cluster.ledger(n).me().epoch == 3 for n in ("n1", "n2", "n3"))


def test_another_quorum_rule_is_a_change_too() -> None:
    cluster, record = bootstrapped(5)
    stricter = QuorumPercentage(0.7, 4)
    outcome = alter(cluster, record, voter_set(1, 2, 3, 4, 5, rule=stricter))
    assert outcome.voter_list.current == voter_set(1, 2, 3, 4, 5, rule=stricter)
    assert ask(cluster, outcome.voter_list, Purpose.ELECT, "n1").required == 4


def test_a_change_is_unfinished_until_a_voter_has_adopted_the_final_voter_list() -> None:
    cluster, record = bootstrapped(3, 6)

    def cut(message: m.Query) -> None:
        if isinstance(message, m.Accept) and message.epoch == 2 and message.role == "":
            cluster.tamper = lambda node, data: (
                [(node, data)] if isinstance(codec.decode_reply(data), m.State) else []
            )

    cluster.on_ask = cut
    outcome = alter(cluster, record, voter_set(4, 5, 6), timeout_s=15.0)
    assert (outcome.verdict, outcome.voter_list.epoch) == (Verdict.UNFINISHED, 3)
    assert outcome.may_take_effect
    cluster.heal()
    assert alter(cluster, outcome.voter_list, None, node="n6").verdict is Verdict.NOTHING
    cluster.kill("n1", "n2", "n3")
    assert ask(cluster, outcome.voter_list, Purpose.ELECT, "n4").verdict is Ended.WON


def test_a_late_copy_of_an_acceptance_does_not_end_a_change() -> None:
    cluster, record = bootstrapped(3, 4)
    accepts: list[m.Accept] = []

    def on_ask(message: m.Query) -> None:
        if isinstance(message, m.Accept) and message.epoch == 1:
            accepts.append(message)
        elif isinstance(message, m.ListRoles) and accepts:
            # A late copy of the accept reaches voters that have entered the joint record.
            for node in ("n1", "n2", "n3"):
                cluster.send_query(node, accepts[-1])

    cluster.on_ask = on_ask
    assert alter(cluster, record, voter_set(1, 2, 3, 4)).verdict is Verdict.CHANGED


def test_a_refusal_can_show_that_a_voter_has_adopted_the_voter_list() -> None:
    cluster, record = bootstrapped(3)
    stricter = voter_set(1, 2, 3, rule=QuorumPercentage(0.6, 3))
    cluster.tamper = lambda node, data: (
        [(node, data)] if not isinstance(codec.decode_reply(data), m.Holding) or offered else []
    )
    offered: list[m.Query] = []

    def on_ask(message: m.Query) -> None:
        if isinstance(message, m.Offer) and not message.chosen:
            offered.append(message)
        if isinstance(message, m.Offer) and message.chosen:
            offered.clear()  # all answers to the offer are lost, except the refusals below
            joint = record.joint_with(stricter)
            for node in cluster.voters():
                me = cluster.ledger(node).me()
                late = m.Refusal(
                    message.attempt, me.voter, me.polity, joint.epoch, message.digest, m.OLD_EPOCH, me.serial
                )
                cluster.send_answer(node, late)

    cluster.on_ask = on_ask
    outcome = alter(cluster, record, stricter, timeout_s=20.0)
    assert outcome.voter_list.epoch >= 2
    assert outcome.verdict is not Verdict.OVERTAKEN


@pytest.mark.parametrize(("asked", "error"), [(m.Prepare, SerfUnreachable), (m.Offer, OutcomeUnknown)])
def test_a_failing_agent_makes_a_change_unknown_only_after_a_proposal(
    asked: type[m.Message], error: type[Exception]
) -> None:
    cluster, record = bootstrapped(3, 4)

    def on_ask(message: m.Query) -> None:
        if isinstance(message, asked) and (not isinstance(message, m.Offer) or message.chosen):
            raise SerfUnreachable("the agent went away")

    cluster.on_ask = on_ask
    with pytest.raises(error):
        alter(cluster, record, voter_set(1, 2, 3, 4))


@pytest.mark.slow
@pytest.mark.parametrize(("before", "after"), [GROW, SHRINK, MOVE])
def test_a_node_can_finish_a_change_that_was_interrupted_at_any_step(
    before: int, after: tuple[int, ...]
) -> None:
    ends = set()
    for messages in range(60):
        cluster, record = bootstrapped(before, 6)
        ask(cluster, record, Purpose.ELECT, "n1")
        die_after(cluster, messages)
        try:
            alter(cluster, record, voter_set(*after))
        except Died:
            pass
        else:
            break
        # Elections work in every epoch.
        assert holds(ask(cluster, record, Purpose.QUERY, "n2")) == ("n1", 1)
        assert ask(cluster, record, Purpose.ELECT, "n3", "other").verdict is Ended.WON
        known = queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(PATIENT_S))
        assert known is not None
        outcome = alter(cluster, known, None if known.is_joint else voter_set(*after), node="n2")
        if outcome.verdict is Verdict.OVERTAKEN:
            known = queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(PATIENT_S))
            assert known is not None
            outcome = alter(cluster, known, None if known.is_joint else voter_set(*after), node="n2")
        ends.add((known.epoch, outcome.verdict))
        newest = max(ledger.me().epoch for ledger in cluster.ledgers())
        assert newest == 3
        cluster.kill(*[f"n{n}" for n in range(1, 7) if n not in after])
        final = VoterList(record.polity, 3, (voter_set(*after),))
        asker = f"n{after[-1]}"
        assert holds(ask(cluster, final, Purpose.QUERY, asker)) == ("n1", 1)
        assert holds(ask(cluster, final, Purpose.QUERY, asker, "other")) == ("n3", 1)
    else:
        raise AssertionError("it never came to its end")
    assert {epoch for epoch, _ in ends} == {1, 2}, ends


def test_without_a_quorum_of_the_new_voters_a_change_stays_joint_and_elections_stop() -> None:
    cluster, record = bootstrapped(3, 6)
    cluster.down.update({"n5", "n6"})
    outcome = alter(cluster, record, voter_set(4, 5, 6), timeout_s=10.0)
    assert (outcome.verdict, outcome.voter_list.is_joint) == (Verdict.UNFINISHED, True)
    assert set(outcome.silent) >= {"n5", "n6"}
    ended = run_operation(
        cluster.broadcaster(),
        Order(Purpose.ELECT, ROLE, "n1", cluster.rng.id()),
        record,
        local=None,
        deadline=Deadline(5.0),
    )
    assert ended.verdict in (Ended.NO_QUORUM, Ended.UNKNOWN)
    cluster.down.clear()
    assert alter(cluster, outcome.voter_list, None, node="n6").verdict is Verdict.CHANGED


@pytest.mark.parametrize(("asked", "verdict"), [(m.Prepare, Verdict.NO_QUORUM), (m.Accept, Verdict.UNKNOWN)])
def test_a_change_that_loses_its_quorum_says_whether_it_may_take_effect(
    asked: type[m.Message], verdict: Verdict
) -> None:
    cluster, record = bootstrapped(3, 4)

    def on_ask(message: m.Query) -> None:
        if isinstance(message, asked):
            cluster.down.update({"n2", "n3"})

    cluster.on_ask = on_ask
    assert alter(cluster, record, voter_set(1, 2, 3, 4), timeout_s=8.0).verdict is verdict


def test_without_retry_a_change_ends_when_serf_shows_too_few_live_voters() -> None:
    cluster, record = bootstrapped(3, 4)
    cluster.kill("n2", "n3")
    outcome = change_voter_list(
        cluster.broadcaster(),
        record,
        voter_set(1, 2, 3, 4),
        node="n1",
        deadline=Deadline(PATIENT_S),
    )
    assert (outcome.verdict, outcome.silent) == (Verdict.NO_QUORUM, ("n2", "n3"))
    assert cluster.now_s < 5


def test_a_voter_of_another_cluster_stops_a_change() -> None:
    cluster, record = bootstrapped(3, 6)
    cluster.enter(cluster.record_of(["n4", "n5", "n6"], cluster_id=b"polity-2"), "n4", "n5", "n6")
    with pytest.raises(TwoPolities):
        alter(cluster, record, voter_set(1, 2, 3, 4))


def test_a_change_reports_its_result_even_if_another_cluster_has_answered() -> None:
    cluster, record = bootstrapped(3, 6)
    others = {"n4", "n5", "n6"}
    cluster.enter(cluster.record_of(sorted(others), cluster_id=b"polity-2"), *others)
    cluster.down = set(others)

    def wake_them_for_the_last_message(message: m.Query) -> None:
        chosen = [it for it in cluster.sent if isinstance(it, m.Offer | m.Delta) and it.chosen]
        cluster.down = set() if len(chosen) == 2 else others

    cluster.on_ask = wake_them_for_the_last_message
    with pytest.raises(TwoPolities) as caught:
        alter(cluster, record, record.current._replace(rule=QuorumPercentage(0.6, 1)))
    assert cluster.ledger("n1").me().epoch == 3
    assert caught.value.hint.startswith(
        "the change was completed in the cluster that received it: voter list version 3; "
    )
