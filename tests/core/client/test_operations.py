"""Operations from the first message to their outcome, on the simulated network."""

from collections.abc import Iterable
from copy import deepcopy

import pytest

from polity_cli.core.client.broadcast import Replied, Sent, Waiting
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Order, Purpose, Verdict
from polity_cli.core.wire import codec
from polity_cli.errors import SerfTimeout
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.calls import TIMEOUT_S, elect, holds, operations, recall, run, who
from tests.proofs.simulator.cluster import Cluster, bootstrapped, node_names, unreliable
from tests.proofs.simulator.voter_lists import POLITY, ROLE, voter_id

DeliveryStage = list[Sent | Replied | Waiting]


# Outcomes of operations.


def test_a_won_election_is_announced() -> None:
    cluster, record = bootstrapped(5)
    told: DeliveryStage = []
    won = elect(cluster, record, by=operations(cluster, told=told), hint=True)
    assert (won.verdict, holds(won), won.required, won.population) == (Verdict.WON, ("n1", 1), 4, 5)
    assert won.round_trips == 1
    [news] = cluster.news
    assert (news.polity, news.epoch, news.role, news.tenure) == (POLITY, 1, ROLE, won.tenure)
    for ledger in cluster.ledgers():
        assert ledger.register(ROLE).confirmed == won.tenure
    assert [event.message for event in told if isinstance(event, Sent)][-1] is news


def test_reelecting_the_holder_succeeds_in_the_same_term() -> None:
    cluster, record = bootstrapped(5)
    elect(cluster, record, "n2")
    again = elect(cluster, record, "n2")
    assert (again.verdict, holds(again)) == (Verdict.HELD, ("n2", 1))


def test_another_candidate_loses_and_learns_the_holder() -> None:
    cluster, record = bootstrapped(5)
    elect(cluster, record, "n2")
    lost = elect(cluster, record, "n3")
    assert (lost.verdict, holds(lost)) == (Verdict.LOST, ("n2", 1))


def test_a_recall_empties_the_role_and_the_next_holder_has_a_greater_term() -> None:
    cluster, record = bootstrapped(5)
    elect(cluster, record, "n2")
    recalled = recall(cluster, record, "n3")
    assert (recalled.verdict, recalled.previous_holder, holds(recalled)) == (
        Verdict.RECALLED,
        "n2",
        (None, 2),
    )
    assert len(cluster.news) == 2
    assert recall(cluster, record, "n4").verdict is Verdict.VACANT
    assert holds(elect(cluster, record, "n5")) == ("n5", 3)


def test_a_recall_of_another_holder_changes_nothing() -> None:
    cluster, record = bootstrapped(5)
    elect(cluster, record, "n2")
    assert recall(cluster, record, holder="n3").verdict is Verdict.GUARD
    assert recall(cluster, record, term=7).verdict is Verdict.GUARD
    assert holds(who(cluster, record)) == ("n2", 1)
    assert recall(cluster, record, holder="n2", term=1).verdict is Verdict.RECALLED


def test_a_query_answers_and_changes_nothing() -> None:
    cluster, record = bootstrapped(5)
    assert holds(who(cluster, record)) == (None, 0)
    elect(cluster, record, "n4")
    before = [ledger.register(ROLE) for ledger in cluster.ledgers()]
    answer = who(cluster, record, "n5")
    assert (answer.verdict, holds(answer)) == (Verdict.ANSWER, ("n4", 1))
    assert [ledger.register(ROLE) for ledger in cluster.ledgers()] == before


def test_two_of_five_may_be_down_and_three_may_not() -> None:
    cluster, record = bootstrapped(5)
    cluster.kill("n4", "n5")
    assert elect(cluster, record).verdict is Verdict.WON
    cluster.kill("n3")
    for outcome in (who(cluster, record), elect(cluster, record, "n2")):
        assert outcome.verdict is Verdict.NO_QUORUM
        assert outcome.silent == ("n3", "n4", "n5")
        assert not outcome.may_take_effect


def test_an_election_can_require_more_votes_than_the_rule() -> None:
    cluster, record = bootstrapped(5)
    cluster.kill("n5")
    outcome = elect(cluster, record, at_least=5, timeout_s=4.0)
    assert outcome.verdict in (Verdict.NO_QUORUM, Verdict.UNKNOWN)
    assert outcome.required == 5
    cluster.heal()
    again = elect(cluster, record, at_least=5)
    assert again.verdict in (Verdict.WON, Verdict.HELD)
    assert holds(again) == ("n1", 1)


@pytest.mark.parametrize("seed", range(25))
def test_lost_duplicate_and_late_answers_do_not_change_the_outcome(seed: int) -> None:
    cluster, record = bootstrapped(5, seed=seed)
    cluster.faults = unreliable(0.2, 0.2, 0.3)
    outcomes = [elect(cluster, record, f"n{i}", timeout_s=60.0) for i in (1, 2, 3)]
    assert {outcome.verdict for outcome in outcomes} <= {
        Verdict.WON,
        Verdict.HELD,
        Verdict.LOST,
        Verdict.UNKNOWN,
    }
    assert outcomes[-1].verdict is not Verdict.UNKNOWN
    cluster.faults = ()
    now = who(cluster, record)
    known = [outcome for outcome in outcomes if outcome.verdict is not Verdict.UNKNOWN]
    assert {outcome.tenure for outcome in known} == {now.tenure}
    assert sum(outcome.verdict is Verdict.WON for outcome in known) <= 1


def test_a_failed_announcement_does_not_change_the_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, record = bootstrapped(5)

    def fail(news: m.Announce) -> None:
        raise SerfTimeout("no answer to: event")

    monkeypatch.setattr(cluster.network, "announce", fail)
    assert elect(cluster, record).verdict is Verdict.WON


@pytest.mark.parametrize("final", [True, False])
def test_a_final_recall_ends_elections_with_an_unknown_outcome(final: bool) -> None:
    cluster, record = bootstrapped(5)

    def only_n5_accepts(message: m.Query) -> None:
        cluster.down = set()
        if isinstance(message, m.Stand | m.Accept):
            cluster.down = {"n1", "n2", "n3", "n4"} | ({"n5"} if isinstance(message, m.Stand) else set())

    cluster.on_ask = only_n5_accepts
    assert elect(cluster, record).verdict is Verdict.UNKNOWN
    cluster.heal()
    ended = recall(cluster, record, hint=True, holder="n1", final=final)
    assert ended.verdict in (Verdict.VACANT, Verdict.RECALLED)
    # Now n5 is needed, and shows what it has accepted.
    cluster.kill("n3", "n4")
    assert elect(cluster, record, "n2").verdict is (Verdict.WON if final else Verdict.LOST)


# Voters that lack the record.


@pytest.mark.parametrize("size", [5, 60])
def test_a_voter_that_missed_the_bootstrap_gets_the_voter_list_and_the_request_again(size: int) -> None:
    cluster = Cluster(size)
    record = cluster.record_of()
    cluster.enter(record, "n1", "n2")
    outcome = elect(cluster, record)
    assert outcome.verdict is Verdict.WON
    assert cluster.now_s < 0.4, "the operation does not wait for the next question"
    assert all(ledger.me().polity == POLITY for ledger in cluster.ledgers())
    assert any(isinstance(message, m.Offer) and message.chosen for message in cluster.sent)


def test_a_voter_that_is_an_epoch_behind_gets_the_newer_voter_list() -> None:
    cluster, record = bootstrapped(5)
    newer = record._replace(epoch=3)
    cluster.enter(newer, "n1", "n2")
    outcome = elect(cluster, newer)
    assert outcome.verdict is Verdict.WON
    assert {ledger.me().epoch for ledger in cluster.ledgers()} == {3}


def test_the_voter_list_is_offered_at_most_once_per_request() -> None:
    cluster = Cluster(5)
    record = cluster.record_of()
    cluster.enter(record, "n1", "n2", "n3", "n4")

    def refuse(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node == "n5":
            reply = m.Refusal(reply.attempt, voter_id(5), b"", 0, b"", m.NOT_BOOTSTRAPPED)
        return [(node, codec.encode(reply))]

    cluster.tamper = refuse
    for purpose in (Purpose.QUERY, Purpose.ELECT):
        cluster.sent.clear()
        assert run(cluster, record, purpose, at_least=5 * (purpose is Purpose.ELECT), timeout_s=5.0)
        offers = sum(isinstance(message, m.Offer) for message in cluster.sent)
        assert 1 <= offers + (purpose is Purpose.QUERY) <= len(cluster.sent) - offers


def test_a_new_node_outside_the_voter_set_gets_no_voter_list() -> None:
    cluster = Cluster(["stranger", *node_names(5)])
    record = cluster.record_of(node_names(5))
    cluster.enter(record, *node_names(5))
    assert elect(cluster, record).verdict is Verdict.WON
    assert not any(isinstance(message, m.Offer) for message in cluster.sent)
    assert cluster.ledger("stranger").me().polity == m.NO_POLITY


# Newer epochs.


@pytest.mark.parametrize("purpose", Purpose)
def test_an_operation_in_an_old_epoch_learns_the_new_voter_list_and_continues(purpose: Purpose) -> None:
    cluster, record = bootstrapped(60)
    newer = record._replace(epoch=3)
    cluster.enter(newer)
    it = cluster.broadcaster()
    outcome = run_operation(
        it,
        Order(purpose, ROLE, "n1", cluster.rng.id()),
        record,
        local=m.Register(),
        deadline=Deadline(TIMEOUT_S),
    )
    assert outcome.verdict is {
        Purpose.ELECT: Verdict.WON,
        Purpose.QUERY: Verdict.ANSWER,
        Purpose.USE: Verdict.GUARD,
    }.get(purpose, Verdict.VACANT)
    assert it.voter_list == newer
    assert all(news.epoch == 3 for news in cluster.news)


def test_one_voter_in_a_newer_epoch_brings_the_others_up_to_date() -> None:
    cluster, record = bootstrapped(5)
    cluster.enter(record._replace(epoch=3), "n4")
    assert recall(cluster, record, "n2", at_least=5).verdict is Verdict.VACANT
    assert elect(cluster, record).verdict is Verdict.WON
    assert {ledger.me().epoch for ledger in cluster.ledgers()} == {3}


def test_an_election_that_changes_the_epoch_takes_effect_once() -> None:
    cluster, record = bootstrapped(5)

    def on_ask(message: m.Query) -> None:
        if isinstance(message, m.Accept):
            cluster.on_ask = lambda message: None
            cluster.enter(record._replace(epoch=3))

    cluster.down.update({"n4", "n5"})  # without them there is no fast quorum
    cluster.on_ask = on_ask
    won = elect(cluster, record)
    assert (won.verdict, holds(won)) == (Verdict.WON, ("n1", 1))
    assert holds(who(cluster, record, "n2")) == ("n1", 1)


def test_an_unreadable_newer_voter_list_leads_to_no_false_outcome() -> None:
    cluster, record = bootstrapped(3)
    cluster.enter(record._replace(epoch=3))
    cluster.tamper = lambda node, data: [] if isinstance(codec.decode_reply(data), m.Page) else [(node, data)]
    outcome = elect(cluster, record, timeout_s=3.0, hint=True)
    assert (outcome.verdict, outcome.may_take_effect) == (Verdict.UNKNOWN, True)
    assert who(cluster, record, timeout_s=3.0).verdict is Verdict.NO_QUORUM


def test_the_required_votes_are_computed_again_in_a_newer_epoch() -> None:
    cluster = Cluster(5)
    old = cluster.record_of(node_names(3))
    cluster.enter(old, *node_names(3))
    grown = cluster.record_of()._replace(epoch=3)
    cluster.enter(grown)
    cluster.kill("n4", "n5")
    order = Order(Purpose.ELECT, ROLE, "n1", cluster.rng.id(), at_least=3, retry=True)
    all_of_them = run_operation(
        cluster.broadcaster(),
        order,
        old,
        local=None,
        deadline=Deadline(5.0),
        at_least_of=lambda record: record.current.n,
    )
    assert (all_of_them.verdict, all_of_them.required) == (Verdict.NO_QUORUM, 5)
    as_the_rule = run_operation(
        cluster.broadcaster(),
        order,
        old,
        local=None,
        deadline=Deadline(5.0),
        at_least_of=lambda record: 0,
    )
    assert (as_the_rule.verdict, as_the_rule.required) == (Verdict.WON, 3)


def test_dead_old_voters_do_not_end_an_operation_that_fetches_a_newer_voter_list() -> None:
    cluster = Cluster(6)
    old = cluster.record_of(node_names(3))
    newer = cluster.record_of(["n3", "n4", "n5", "n6"])._replace(epoch=3)
    cluster.enter(old, *node_names(3))
    cluster.enter(newer, "n3", "n4", "n5", "n6")
    cluster.kill("n1", "n2")
    lost = 0

    def tamper(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        nonlocal lost
        if isinstance(codec.decode_reply(data), m.Page) and lost < 8:
            lost += 1  # the first two pages get lost
            return []
        return [(node, data)]

    cluster.tamper = tamper
    assert who(cluster, old, "n3").verdict is Verdict.ANSWER


def test_refusals_of_other_attempts_are_ignored() -> None:
    cluster, record = bootstrapped(5)
    for reason in (m.OTHER_POLITY, m.OLD_EPOCH, m.NOT_BOOTSTRAPPED, m.BEHIND):
        cluster.send_answer("n2", m.Refusal(b"another!", voter_id(2), b"polity-2", 9, b"", reason), after_s=0)
    assert elect(cluster, record).verdict is Verdict.WON
    assert not any(isinstance(message, m.Offer) for message in cluster.sent)


# Answers that do not count.


def test_a_copied_ledger_on_another_node_does_not_count() -> None:
    cluster, record = bootstrapped(5)
    cluster.kill("n3", "n4", "n5")
    for copy in ("copy-1", "copy-2"):
        cluster.add(copy, deepcopy(cluster.ledger("n3")))
    told: DeliveryStage = []
    assert who(cluster, record, by=operations(cluster, told=told)).verdict is Verdict.NO_QUORUM
    assert elect(cluster, record, by=operations(cluster, told=told)).verdict is Verdict.NO_QUORUM
    got = {(event.node, event.counts) for event in told if isinstance(event, Replied)}
    assert got == {("n1", True), ("n2", True), ("copy-1", False), ("copy-2", False)}


def test_the_state_of_a_node_outside_the_voter_set_does_not_count() -> None:
    cluster, record = bootstrapped(5)
    cluster.kill("n3", "n4", "n5")

    def double(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.State)
        return [(node, data), ("stranger", codec.encode(reply._replace(voter=b"stranger")))]

    cluster.tamper = double
    assert who(cluster, record).verdict is Verdict.NO_QUORUM
    assert elect(cluster, record).verdict is Verdict.NO_QUORUM


def test_the_state_for_another_attempt_does_not_count() -> None:
    cluster, record = bootstrapped(5)

    def mix_up(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node in ("n3", "n4", "n5"):
            reply = reply._replace(attempt=b"another!")
        return [(node, codec.encode(reply))]

    cluster.tamper = mix_up
    told: DeliveryStage = []
    outcome = who(cluster, record, by=operations(cluster, told=told), timeout_s=3.0)
    assert (outcome.verdict, outcome.silent) == (Verdict.NO_QUORUM, ("n3", "n4", "n5"))
    assert not any(event.counts for event in told if isinstance(event, Replied) and event.node == "n3")


def test_undecodable_answers_are_counted_and_ignored() -> None:
    cluster, record = bootstrapped(5)
    cluster.tamper = lambda node, data: [(node, b"\xc1 what?"), (node, data)]
    assert elect(cluster, record).verdict is Verdict.WON
    assert cluster.network.undecodable >= 4
