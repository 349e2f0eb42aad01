"""Operations from the first message to their outcome, on the simulated network."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from copy import deepcopy
from math import inf

import pytest

from polity_cli.client import broadcast
from polity_cli.client.broadcast import Got, Sent, SystemDraws, Waiting, two_polities
from polity_cli.client.operations import OperationRunner
from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import MAX_TIME_ROUND, Ballot
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.operation import Order, Purpose, Verdict
from polity_cli.consensus.quorum import QuorumRule
from polity_cli.consensus.rollback import ROLLED_BACK, RollbackDetector
from polity_cli.errors import BadInput, NoQuorum, OutcomeUnknown, SerfTimeout, SerfUnreachable, TwoPolities
from polity_cli.transport.port import Heard
from polity_cli.voter import handler
from polity_cli.wire import codec, electorate_codec
from tests.simulator.calls import TIMEOUT_S, elect, holds, operations, recall, run, who
from tests.simulator.cluster import ROUND_TRIP_S, Cluster, founded, node_names, unreliable
from tests.simulator.electorates import POLITY, ROLE, voter_id

# The longest wait between two looks at the clock.
SLACK_S = 0.25

Told = list[Sent | Got | Waiting]
Remembered = dict[tuple[str, bytes], int]


def same_disk(cluster, original, copy):
    """Add a node whose ledger is a copy of that of another."""
    cluster.add(copy, deepcopy(cluster.ledger(original)))


# Outcomes of operations.


def test_a_won_election_is_announced() -> None:
    cluster, record = founded(5)
    told: Told = []
    won = elect(cluster, record, by=operations(cluster, told=told), hint=True)
    assert (won.verdict, holds(won), won.required, won.population) == (Verdict.WON, ("n1", 1), 4, 5)
    assert won.round_trips == 1
    [news] = cluster.news
    assert (news.polity, news.epoch, news.role, news.tenure) == (POLITY, 1, ROLE, won.tenure)
    for ledger in cluster.ledgers():
        assert ledger.register(ROLE).confirmed == won.tenure
    assert [event.message for event in told if isinstance(event, Sent)][-1] is news


def test_standing_again_is_success_in_the_same_term() -> None:
    cluster, record = founded(5)
    elect(cluster, record, "n2")
    again = elect(cluster, record, "n2")
    assert (again.verdict, holds(again)) == (Verdict.HELD, ("n2", 1))


def test_another_candidate_loses_and_learns_the_holder() -> None:
    cluster, record = founded(5)
    elect(cluster, record, "n2")
    lost = elect(cluster, record, "n3")
    assert (lost.verdict, holds(lost)) == (Verdict.LOST, ("n2", 1))


def test_a_recall_empties_the_role_and_the_next_holder_has_a_greater_term() -> None:
    cluster, record = founded(5)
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
    cluster, record = founded(5)
    elect(cluster, record, "n2")
    assert recall(cluster, record, holder="n3").verdict is Verdict.GUARD
    assert recall(cluster, record, term=7).verdict is Verdict.GUARD
    assert holds(who(cluster, record)) == ("n2", 1)
    assert recall(cluster, record, holder="n2", term=1).verdict is Verdict.RECALLED


def test_a_query_answers_and_changes_nothing() -> None:
    cluster, record = founded(5)
    assert holds(who(cluster, record)) == (None, 0)
    elect(cluster, record, "n4")
    before = [ledger.register(ROLE) for ledger in cluster.ledgers()]
    answer = who(cluster, record, "n5")
    assert (answer.verdict, holds(answer)) == (Verdict.ANSWER, ("n4", 1))
    assert [ledger.register(ROLE) for ledger in cluster.ledgers()] == before


def test_two_of_five_may_be_down_and_three_may_not() -> None:
    cluster, record = founded(5)
    cluster.kill("n4", "n5")
    assert elect(cluster, record).verdict is Verdict.WON
    cluster.kill("n3")
    for outcome in (who(cluster, record), elect(cluster, record, "n2")):
        assert outcome.verdict is Verdict.NO_QUORUM
        assert outcome.silent == ("n3", "n4", "n5")
        assert not outcome.may_take_effect


def test_an_election_can_require_more_votes_than_the_rule() -> None:
    cluster, record = founded(5)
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
    cluster, record = founded(5, seed=seed)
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


def test_a_watcher_sees_messages_answers_and_missing_voters() -> None:
    cluster, record = founded(5)
    cluster.down.update({"n3", "n4", "n5"})
    told: Told = []
    who(cluster, record, by=operations(cluster, told=told), timeout_s=2.0)
    sent = [event for event in told if isinstance(event, Sent)]
    assert [event.again for event in sent[:2]] == [False, True]
    got = [event for event in told if isinstance(event, Got)]
    assert {(event.node, event.counts) for event in got} == {("n1", True), ("n2", True)}
    waiting = next(event for event in told if isinstance(event, Waiting))
    assert (waiting.have, waiting.need, waiting.nodes) == (2, 3, ("n3", "n4", "n5"))


# Voters that lack the record.


@pytest.mark.parametrize("size", [5, 60])
def test_a_voter_that_missed_the_founding_gets_the_record_and_the_question_again(size: int) -> None:
    cluster = Cluster(size)
    record = cluster.record_of()
    cluster.enter(record, "n1", "n2")
    outcome = elect(cluster, record)
    assert outcome.verdict is Verdict.WON
    assert cluster.now_s < 0.4, "the operation does not wait for the next question"
    assert all(ledger.me().polity == POLITY for ledger in cluster.ledgers())
    assert any(isinstance(message, m.Offer) and message.chosen for message in cluster.sent)


def test_a_voter_that_is_an_epoch_behind_gets_the_newer_record() -> None:
    cluster, record = founded(5)
    newer = record._replace(epoch=3)
    cluster.enter(newer, "n1", "n2")
    outcome = elect(cluster, newer)
    assert outcome.verdict is Verdict.WON
    assert {ledger.me().epoch for ledger in cluster.ledgers()} == {3}


def test_the_record_is_offered_at_most_once_per_question() -> None:
    cluster = Cluster(5)
    record = cluster.record_of()
    cluster.enter(record, "n1", "n2", "n3", "n4")

    def refuse(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node == "n5":
            reply = m.Refusal(reply.attempt, voter_id(5), b"", 0, b"", m.UNFOUNDED)
        return [(node, codec.encode(reply))]

    cluster.tamper = refuse
    for purpose in (Purpose.QUERY, Purpose.ELECT):
        cluster.sent.clear()
        assert run(cluster, record, purpose, at_least=5 * (purpose is Purpose.ELECT), timeout_s=5.0)
        offers = sum(isinstance(message, m.Offer) for message in cluster.sent)
        assert 1 <= offers + (purpose is Purpose.QUERY) <= len(cluster.sent) - offers


def test_a_voter_without_a_polity_that_is_not_enrolled_gets_no_record() -> None:
    cluster = Cluster(["stranger", *node_names(5)])
    record = cluster.record_of(node_names(5))
    cluster.enter(record, *node_names(5))
    assert elect(cluster, record).verdict is Verdict.WON
    assert not any(isinstance(message, m.Offer) for message in cluster.sent)
    assert cluster.ledger("stranger").me().polity == m.NO_POLITY


# Several polities, and newer epochs.


def meeting() -> tuple[Cluster, Electorate]:
    cluster = Cluster([*node_names(3), "m1", "m2", "m3"])
    mine = cluster.record_of(node_names(3))
    cluster.enter(mine, *node_names(3))
    cluster.enter(cluster.record_of(["m1", "m2", "m3"], polity=b"polity-2"), "m1", "m2", "m3")
    return cluster, mine


def test_an_error_names_both_polities_of_a_cluster() -> None:
    cluster, record = meeting()
    cluster.down.add("n1")
    with pytest.raises(TwoPolities) as caught:
        who(cluster, record)
    assert f"n2, n3 in {POLITY.hex()}, which was asked" in str(caught.value)
    assert f"m1, m2, m3 in {b'polity-2'.hex()}" in str(caught.value)
    assert "--namespace" in caught.value.hint
    assert "`polity dissolve`" in caught.value.hint
    assert "may still take effect" not in caught.value.hint


def test_an_error_names_three_polities_with_their_nodes() -> None:
    error = two_polities(b"polity-1", {"n1": b"polity-1", "m1": b"polity-2", "k1": b"polity-3", "new": b""})
    told = [f"{node} in {polity.hex()}" for node, polity in (("n1", b"polity-1"), ("m1", b"polity-2"))]
    assert str(error).startswith("3 polities meet")
    assert all(words in str(error) for words in (*told, f"k1 in {b'polity-3'.hex()}"))
    assert "new" not in str(error)


def test_other_polities_can_be_ignored() -> None:
    cluster, record = meeting()
    it = cluster.operations()
    it.passes_over_others = True
    order = Order(Purpose.QUERY, ROLE, "n1", cluster.draws.id())
    assert it.run(order, record, local=None, timeout_s=TIMEOUT_S).verdict is Verdict.ANSWER
    assert it.list_roles(record, timeout_s=TIMEOUT_S) == ()
    assert {node for node, polity in it.polities.items() if polity == b"polity-2"} == {"m1", "m2", "m3"}


def test_an_election_that_another_polity_interrupts_may_take_effect() -> None:
    cluster, record = meeting()
    foreign_nodes = {"m1", "m2", "m3"}
    cluster.down.update(foreign_nodes)

    def wake_them(message: m.Query) -> None:
        if isinstance(message, m.Accept | m.Stand):
            cluster.down = {"n1"}

    cluster.on_ask = wake_them
    with pytest.raises(TwoPolities) as caught:
        elect(cluster, record)
    assert "may still take effect" in caught.value.hint


def slow_to_answer(cluster: Cluster, nodes: set[str], after_s: float) -> None:
    """Delay the answers of these nodes."""

    def delay(node: str, data: bytes) -> list[tuple[str, bytes]]:
        if node not in nodes:
            return [(node, data)]
        cluster.send_answer(node, data, after_s=after_s)
        return []

    cluster.tamper = delay


@pytest.mark.parametrize("purpose", Purpose)
def test_another_polity_is_reported_if_it_has_answered_when_the_outcome_is_known(purpose: Purpose) -> None:
    cluster, record = meeting()
    last = {Purpose.QUERY: m.Read, Purpose.FORGET: m.Read, Purpose.ELECT: m.Stand}.get(purpose, m.Accept)

    def wake_them_for_the_last_message(message: m.Query) -> None:
        cluster.down = set() if isinstance(message, last) else {"m1", "m2", "m3"}

    cluster.on_ask = wake_them_for_the_last_message
    with pytest.raises(TwoPolities) as caught:
        run(cluster, record, purpose)
    assert f"m1, m2, m3 in {b'polity-2'.hex()}" in str(caught.value)
    what = f"n1 holds {ROLE} (term 1)" if purpose is Purpose.ELECT else f"{ROLE} is vacant (term 0)"
    assert caught.value.hint.startswith(
        f"decided nevertheless in the polity that was asked: {what}; separate"
    )
    assert (cluster.ledger("n2").register(ROLE).confirmed.holder == "n1") == (purpose is Purpose.ELECT)


def test_a_list_of_roles_reports_another_polity_that_has_answered() -> None:
    cluster, record = meeting()
    with pytest.raises(TwoPolities):
        cluster.operations().list_roles(record, timeout_s=TIMEOUT_S)


def test_nobody_waits_for_voters_that_are_not_enrolled() -> None:
    cluster, record = meeting()
    slow_to_answer(cluster, {"m1", "m2", "m3"}, 0.2)
    assert elect(cluster, record).verdict is Verdict.WON
    assert who(cluster, record).verdict is Verdict.ANSWER
    assert cluster.now_s < 5 * ROUND_TRIP_S


def test_an_outcome_is_reported_even_if_the_agent_fails_right_after_it() -> None:
    cluster, record = founded(3)
    listen = cluster.network.listen

    def fail_after_the_vote(timeout_s: float) -> Heard | None:
        if cluster.news:
            raise SerfUnreachable("the agent is gone")
        return listen(timeout_s)

    cluster.network.listen = fail_after_the_vote  # type: ignore[method-assign]
    assert elect(cluster, record).verdict is Verdict.WON


@pytest.mark.parametrize("purpose", Purpose)
def test_an_operation_in_an_old_epoch_learns_the_new_record_and_continues(purpose: Purpose) -> None:
    cluster, record = founded(60)
    newer = record._replace(epoch=3)
    cluster.enter(newer)
    it = cluster.operations()
    outcome = it.run(
        Order(purpose, ROLE, "n1", cluster.draws.id()), record, local=m.Register(), timeout_s=TIMEOUT_S
    )
    assert outcome.verdict is {
        Purpose.ELECT: Verdict.WON,
        Purpose.QUERY: Verdict.ANSWER,
        Purpose.USE: Verdict.GUARD,
    }.get(purpose, Verdict.VACANT)
    assert it.electorate == newer
    assert all(news.epoch == 3 for news in cluster.news)


def test_one_voter_in_a_newer_epoch_brings_the_others_there() -> None:
    cluster, record = founded(5)
    cluster.enter(record._replace(epoch=3), "n4")
    assert recall(cluster, record, "n2", at_least=5).verdict is Verdict.VACANT
    assert elect(cluster, record).verdict is Verdict.WON
    assert {ledger.me().epoch for ledger in cluster.ledgers()} == {3}


def test_an_election_that_changes_the_epoch_takes_effect_once() -> None:
    cluster, record = founded(5)

    def on_ask(message: m.Query) -> None:
        if isinstance(message, m.Accept):
            cluster.on_ask = lambda message: None
            cluster.enter(record._replace(epoch=3))

    cluster.down.update({"n4", "n5"})  # without them there is no fast quorum
    cluster.on_ask = on_ask
    won = elect(cluster, record)
    assert (won.verdict, holds(won)) == (Verdict.WON, ("n1", 1))
    assert holds(who(cluster, record, "n2")) == ("n1", 1)


def test_an_unreadable_newer_record_leads_to_no_false_outcome() -> None:
    cluster, record = founded(3)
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
    order = Order(Purpose.ELECT, ROLE, "n1", cluster.draws.id(), at_least=3, patient=True)
    all_of_them = cluster.operations().run(
        order, old, local=None, timeout_s=5.0, at_least_of=lambda record: record.current.n
    )
    assert (all_of_them.verdict, all_of_them.required) == (Verdict.NO_QUORUM, 5)
    as_the_rule = cluster.operations().run(
        order, old, local=None, timeout_s=5.0, at_least_of=lambda record: 0
    )
    assert (as_the_rule.verdict, as_the_rule.required) == (Verdict.WON, 3)


def test_dead_old_voters_do_not_end_an_operation_that_fetches_a_newer_record() -> None:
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
    cluster, record = founded(5)
    for reason in (m.OTHER_POLITY, m.OLD_EPOCH, m.UNFOUNDED, m.BEHIND):
        cluster.send_answer("n2", m.Refusal(b"another!", voter_id(2), b"polity-2", 9, b"", reason), after_s=0)
    assert elect(cluster, record).verdict is Verdict.WON
    assert not any(isinstance(message, m.Offer) for message in cluster.sent)


# Answers that do not count.


def test_a_copied_ledger_on_another_node_does_not_count() -> None:
    cluster, record = founded(5)
    cluster.kill("n3", "n4", "n5")
    for copy in ("copy-1", "copy-2"):
        same_disk(cluster, "n3", copy)
    told: Told = []
    assert who(cluster, record, by=operations(cluster, told=told)).verdict is Verdict.NO_QUORUM
    assert elect(cluster, record, by=operations(cluster, told=told)).verdict is Verdict.NO_QUORUM
    got = {(event.node, event.counts) for event in told if isinstance(event, Got)}
    assert got == {("n1", True), ("n2", True), ("copy-1", False), ("copy-2", False)}


def remembered_by(runner: OperationRunner, before: Remembered | None = None) -> Remembered:
    return {**(before or {}), **runner.rollbacks.new_serials()}


@pytest.mark.parametrize("planted", [False, True], ids=["as shipped", "without the comparison"])
def test_a_rolled_back_voter_cannot_help_to_elect_a_second_holder(
    monkeypatch: pytest.MonkeyPatch, planted: bool
) -> None:
    """n1 and n2 elect n1. Then n2 is rolled back, and n3, whose voter has missed the election, stands."""
    cluster = Cluster(3)
    record = cluster.record_of(rule=QuorumRule(500_000, 2))
    cluster.enter(record)
    cluster.kill("n3")
    snapshot = deepcopy(cluster.ledger("n2"))
    assert holds(elect(cluster, record)) == ("n1", 1)
    first = cluster.operations()
    question = Order(Purpose.QUERY, ROLE, "n3", cluster.draws.id())
    assert holds(first.run(question, record, local=None, timeout_s=TIMEOUT_S)) == ("n1", 1)

    cluster.add("n2", snapshot)
    cluster.down, cluster.status = {"n1"}, {"n1": "failed"}
    if planted:
        monkeypatch.setattr(RollbackDetector, "check", lambda *_: True)
        monkeypatch.setattr(RollbackDetector, "has", lambda *_: False)
    told: Told = []
    second = operations(cluster, told=told, remembered=remembered_by(first))
    order = Order(Purpose.ELECT, ROLE, "n3", cluster.draws.id())
    outcome = second.run(order, record, local=None, timeout_s=TIMEOUT_S)
    if planted:
        assert holds(outcome) == ("n3", 1), "two holders of one term"
        return
    assert outcome.verdict in (Verdict.NO_QUORUM, Verdict.UNKNOWN)
    assert second.rollbacks.found == {"n2": snapshot.me().voter}
    assert ("n2", False, True) in {(e.node, e.counts, e.rolled_back) for e in told if isinstance(e, Got)}
    assert outcome.silent == ("n1", "n2")


def test_a_rollback_during_an_operation_is_noticed_with_the_next_question() -> None:
    cluster, record = founded(3)
    snapshot = deepcopy(cluster.ledger("n2"))
    runner = cluster.operations()
    order = Order(Purpose.ELECT, ROLE, "n1", cluster.draws.id())
    runner.run(order, record, local=None, timeout_s=TIMEOUT_S)
    assert not runner.rollbacks.found
    cluster.add("n2", snapshot)
    runner.run(order._replace(claim=cluster.draws.id()), record, local=None, timeout_s=TIMEOUT_S)
    assert set(runner.rollbacks.found) == {"n2"}


def test_nobody_waits_for_a_rolled_back_voter() -> None:
    cluster, record = founded(3)
    cluster.kill("n3")
    voter = cluster.ledger("n2").me().voter
    runner = operations(cluster, remembered={("n2", voter): ROLLED_BACK})
    outcome = runner.run(
        Order(Purpose.QUERY, ROLE, "n1", cluster.draws.id()), record, local=None, timeout_s=TIMEOUT_S
    )
    assert outcome.verdict is Verdict.NO_QUORUM
    assert cluster.now_s < TIMEOUT_S / 2


def test_a_rolled_back_voter_counts_in_no_list_of_roles_and_no_roll_call() -> None:
    cluster, record = founded(3)
    voter = cluster.ledger("n3").me().voter
    remembered = {("n3", voter): 1_000}
    assert set(operations(cluster, remembered=remembered).roll_call(timeout_s=1, enough=lambda _: False)) == {
        "n1",
        "n2",
    }
    cluster.kill("n2")
    with pytest.raises(NoQuorum, match="n3"):
        operations(cluster, remembered=remembered).list_roles(record, timeout_s=TIMEOUT_S)


@pytest.mark.parametrize("seed", range(20))
def test_no_sound_voter_is_refused_on_an_unreliable_network(seed: int) -> None:
    cluster, record = founded(3, seed=seed)
    cluster.faults = unreliable(0.1, 0.4, 0.5)
    remembered: Remembered = {}
    for number in range(8):
        node = f"n{number % 3 + 1}"
        runner = operations(cluster, remembered=remembered)
        purpose = (Purpose.ELECT, Purpose.RECALL, Purpose.QUERY)[number % 3]
        order = Order(purpose, ROLE, node, cluster.draws.id())
        runner.run(order, record, local=cluster.ledger(node).register(ROLE), timeout_s=5)
        assert not runner.rollbacks.found
        remembered = remembered_by(runner, remembered)
    for node in cluster.voters():
        me = cluster.ledger(node).me()
        assert remembered.get((node, me.voter), 0) <= me.serial
    assert len(remembered) == 3


def test_the_state_of_a_voter_that_is_not_enrolled_does_not_count() -> None:
    cluster, record = founded(5)
    cluster.kill("n3", "n4", "n5")

    def double(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.State)
        return [(node, data), ("stranger", codec.encode(reply._replace(voter=b"stranger")))]

    cluster.tamper = double
    assert who(cluster, record).verdict is Verdict.NO_QUORUM
    assert elect(cluster, record).verdict is Verdict.NO_QUORUM


def test_the_state_for_another_attempt_does_not_count() -> None:
    cluster, record = founded(5)

    def mix_up(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node in ("n3", "n4", "n5"):
            reply = reply._replace(attempt=b"another!")
        return [(node, codec.encode(reply))]

    cluster.tamper = mix_up
    told: Told = []
    outcome = who(cluster, record, by=operations(cluster, told=told), timeout_s=3.0)
    assert (outcome.verdict, outcome.silent) == (Verdict.NO_QUORUM, ("n3", "n4", "n5"))
    assert not any(event.counts for event in told if isinstance(event, Got) and event.node == "n3")


def test_undecodable_answers_are_counted_and_ignored() -> None:
    cluster, record = founded(5)
    cluster.tamper = lambda node, data: [(node, b"\xc1 what?"), (node, data)]
    assert elect(cluster, record).verdict is Verdict.WON
    assert cluster.network.undecodable >= 4


# Time limits.


@pytest.mark.parametrize("timeout_s", [0.05, 1.0, 7.3])
@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize("patient", [False, True])
def test_the_time_limit_holds_if_no_voter_answers(purpose: Purpose, timeout_s: float, patient: bool) -> None:
    cluster, record = founded(5)
    cluster.down.update(node_names(5))
    outcome = run(cluster, record, purpose, timeout_s=timeout_s, patient=patient)
    assert outcome.verdict is Verdict.NO_QUORUM
    assert not outcome.may_take_effect
    assert cluster.now_s <= timeout_s + SLACK_S


def test_an_operation_ends_early_if_too_few_voters_are_alive_unless_patient() -> None:
    cluster, record = founded(5)
    cluster.kill("n3", "n4", "n5")
    elect(cluster, record)
    assert cluster.now_s < 2.0
    began_s = cluster.now_s
    elect(cluster, record, patient=True, timeout_s=8.0)
    assert cluster.now_s - began_s == pytest.approx(8.0, abs=SLACK_S)


def test_a_patient_operation_succeeds_when_voters_return() -> None:
    cluster, record = founded(5)
    cluster.kill("n3", "n4", "n5")

    def come_back(message: m.Query) -> None:
        if cluster.now_s > 5.0:
            cluster.heal()

    cluster.on_ask = come_back
    assert elect(cluster, record, patient=True).verdict is Verdict.WON


def go_silent_at(cluster: Cluster, kind: type[m.Query]) -> None:
    """Lose all answers from the first message of this kind on. The voters still receive it."""

    def swallow(message: m.Query) -> None:
        if isinstance(message, kind):
            cluster.tamper = lambda node, data: []

    cluster.on_ask = swallow


@pytest.mark.parametrize("kind", [m.Stand, m.Accept])
@pytest.mark.parametrize("stopped", [False, True])
def test_an_election_stopped_after_its_proposal_is_unknown(kind: type[m.Query], stopped: bool) -> None:
    cluster, record = founded(5)
    if kind is m.Accept:
        cluster.kill("n5")
        cluster.status["n5"] = "alive"
        cluster.tamper = lambda node, data: [(node, data)] if node != "n4" else []
    go_silent_at(cluster, kind)
    outcome = elect(cluster, record, timeout_s=3.0, by=operations(cluster, stop_at_s=1.5 if stopped else inf))
    assert outcome.verdict is Verdict.UNKNOWN
    assert outcome.may_take_effect
    assert outcome.tenure is None
    assert outcome.silent == tuple(node_names(5))
    cluster.heal()
    assert holds(who(cluster, record, "n2")) == ("n1", 1)


def test_an_operation_stopped_before_its_proposal_is_no_quorum() -> None:
    cluster, record = founded(5)
    cluster.down.update({"n2", "n3", "n4", "n5"})
    outcome = elect(cluster, record, by=operations(cluster, stop_at_s=0.6))
    assert (outcome.verdict, outcome.may_take_effect) == (Verdict.NO_QUORUM, False)
    assert cluster.now_s <= 0.6 + SLACK_S
    cluster.down.clear()
    assert holds(who(cluster, record)) == (None, 0)


def test_a_decided_operation_reports_its_outcome_although_it_was_stopped() -> None:
    cluster, record = founded(5)
    got: list[Got] = []
    busy = cluster.operations(
        watch=lambda event: got.append(event) if isinstance(event, Got) else None,
        should_stop=lambda: len(got) >= record.current.f,
    )
    order = Order(Purpose.ELECT, ROLE, "n1", b"my claim")
    outcome = busy.run(order, record, local=m.Register(), timeout_s=TIMEOUT_S)
    assert (outcome.verdict, len(got)) == (Verdict.WON, 4)


@pytest.mark.parametrize("timeout_s", [0.0, -1.0, float("nan")])
def test_a_time_limit_of_zero_is_bad_input(timeout_s: float) -> None:
    cluster, record = founded(5)
    calls: list[Callable[[OperationRunner], object]] = [
        lambda c: c.learn_electorate(timeout_s=timeout_s),
        lambda c: c.list_roles(record, timeout_s=timeout_s),
        lambda c: c.roll_call(timeout_s=timeout_s, enough=lambda names: False),
        lambda c: c.found(node_names(3), POLITY, record.current.rule, timeout_s=timeout_s),
    ]
    for call in calls:
        with pytest.raises(BadInput):
            call(cluster.operations())
    with pytest.raises(BadInput):
        who(cluster, record, timeout_s=timeout_s)
    assert cluster.sent == []


# Learning the electorate.


@pytest.mark.parametrize("size", [3, 100])
def test_the_electorate_is_learned_in_pages(size: int) -> None:
    cluster, record = founded(size)
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) == record
    fetched = {message.page for message in cluster.sent if isinstance(message, m.Fetch)}
    assert len(fetched) == len(electorate_codec.pages(electorate_codec.encode_record(record)))
    assert (len(fetched) > 1) == (size == 100)


@pytest.mark.parametrize("seed", range(5))
def test_the_electorate_is_learned_although_messages_are_lost(seed: int) -> None:
    cluster, record = founded(40, seed=seed)
    cluster.faults = unreliable(0.3, 0.3)
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) == record


def test_there_is_no_polity_if_no_voter_has_entered_one() -> None:
    cluster = Cluster(5)
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) is None
    assert cluster.now_s < 1.0, "all voters have answered"


def test_one_voter_is_enough_to_learn_the_electorate() -> None:
    cluster = Cluster(5)
    record = cluster.record_of()
    cluster.enter(record, "n5")
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) == record


def test_slow_voters_get_time_before_the_answer_is_that_there_is_no_polity() -> None:
    cluster = Cluster(5)
    cluster.enter(cluster.record_of(), "n5")
    cluster.down.add("n5")
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) is None
    assert sum(isinstance(message, m.Fetch) for message in cluster.sent) == 3


def test_no_answer_at_all_is_no_quorum() -> None:
    cluster, _ = founded(5)
    cluster.kill(*node_names(5))
    with pytest.raises(NoQuorum, match="no voter of this cluster answered") as caught:
        cluster.operations().learn_electorate(timeout_s=TIMEOUT_S)
    assert "polity doctor" in caught.value.hint
    assert cluster.now_s < TIMEOUT_S


def test_a_page_with_garbage_is_ignored() -> None:
    cluster, record = founded(5)

    def lie(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node == "n1" and isinstance(reply, m.Page):
            reply = reply._replace(data=b"garbage")
        return [(node, codec.encode(reply))]

    cluster.tamper = lie
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) == record


def test_garbage_with_a_matching_digest_is_ignored() -> None:
    cluster, record = founded(5)

    def lie(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node == "n1" and isinstance(reply, m.Page):
            reply = reply._replace(data=b"garbage", digest=electorate_codec.digest(b"garbage"))
        return [(node, codec.encode(reply))]

    cluster.tamper = lie
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) == record


def test_an_error_says_that_all_records_were_unreadable() -> None:
    cluster, _ = founded(5)

    def lie(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.Page)
        future = b"\x94\x02" + reply.data[2:]
        return [(node, codec.encode(reply._replace(data=future, digest=electorate_codec.digest(future))))]

    cluster.tamper = lie
    with pytest.raises(NoQuorum, match=r"no voter .* can read") as caught:
        cluster.operations().learn_electorate(timeout_s=TIMEOUT_S)
    assert "version" in caught.value.hint
    assert cluster.network.undecodable


@pytest.mark.parametrize("garbled", [0, 1])
def test_one_garbled_page_does_not_prevent_learning_the_record(garbled: int) -> None:
    cluster, record = founded(100)

    def lie(node: str, data: bytes) -> Iterable[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if node == "n1" and isinstance(reply, m.Page) and reply.page == garbled:
            reply = reply._replace(data=b"garbage")
        return [(node, codec.encode(reply))]

    cluster.tamper = lie
    assert cluster.operations().learn_electorate(timeout_s=TIMEOUT_S) == record


def test_answers_to_another_question_are_ignored() -> None:
    cluster, record = founded(3)
    cluster.down.update(node_names(3))
    page = electorate_codec.encode_record(record)
    cluster.send_answer(
        "n1", m.Page(b"another!", voter_id(1), POLITY, 1, electorate_codec.digest(page), 0, 1, page)
    )
    roles = m.RoleList(b"another!", voter_id(1), POLITY, 1, ("ghost",), False)
    for number in (1, 2, 3):
        cluster.send_answer(f"n{number}", roles._replace(voter=voter_id(number)), after_s=3.0)
    with pytest.raises(NoQuorum):
        cluster.operations().learn_electorate(timeout_s=2.0)
    with pytest.raises(NoQuorum):
        cluster.operations().list_roles(record, timeout_s=5.0)


# Lists of roles, and roll calls.


def touch(cluster: Cluster, record: Electorate, node: str, roles: Iterable[str]) -> None:
    """Give one voter a trace of these roles."""
    for role in roles:
        handler.handle(
            cluster.ledger(node),
            m.Prepare(b"attempt!", record.polity, record.epoch, role, Ballot(1, b"attempt!")),
        )


def test_hundreds_of_long_names_are_listed_although_voters_know_different_ones() -> None:
    cluster, record = founded(5)
    roles = [f"{number:04d}-" + "a very long name of a röle " * 4 for number in range(300)]
    for at, role in enumerate(roles):
        for offset in range(3):
            touch(cluster, record, f"n{(at + offset) % 5 + 1}", [role])
    assert cluster.operations().list_roles(record, timeout_s=600.0) == tuple(roles)
    # Every decision has left a trace with a quorum, so two voters may be down.
    cluster.kill("n1", "n4")
    assert cluster.operations().list_roles(record, timeout_s=600.0) == tuple(roles)


@pytest.mark.parametrize("seed", range(3))
def test_lists_are_complete_although_messages_are_lost(seed: int) -> None:
    cluster, record = founded(5, seed=seed)
    roles = [f"role-{number}" for number in range(150)]
    for at, role in enumerate(roles):
        for offset in range(3):
            touch(cluster, record, f"n{(at + offset) % 5 + 1}", [role])
    cluster.faults = unreliable(0.2, 0.2, 0.2)
    listed = cluster.operations().list_roles(record, timeout_s=600.0)
    assert listed == tuple(sorted(roles))


def test_names_are_sorted_by_their_bytes() -> None:
    cluster, record = founded(3)
    roles = ["a", "z", "ä", "\uffee", "\U0001f600"]
    for node in node_names(3):
        touch(cluster, record, node, roles)
    assert cluster.operations().list_roles(record, timeout_s=TIMEOUT_S) == tuple(roles)


def test_the_list_is_empty_if_no_role_was_decided() -> None:
    cluster, record = founded(3)
    assert cluster.operations().list_roles(record, timeout_s=TIMEOUT_S) == ()


def test_a_list_of_roles_needs_a_quorum() -> None:
    cluster, record = founded(5)
    cluster.kill("n3", "n4", "n5")
    same_disk(cluster, "n3", "copy")
    with pytest.raises(NoQuorum, match="2 of 5 voters answered, 3 are needed; no answer from n3, n4, n5"):
        cluster.operations().list_roles(record, timeout_s=TIMEOUT_S)
    assert cluster.now_s < 2.0


def test_silent_voters_are_asked_less_and_less_often() -> None:
    def asked_s(answer_s: float) -> list[float]:
        cluster, record = founded(5)
        cluster.answer_s = answer_s
        cluster.down |= {"n3", "n4", "n5"}
        times: list[float] = []
        cluster.on_ask = lambda message: times.append(cluster.now_s)
        with pytest.raises(NoQuorum):
            cluster.operations().list_roles(record, timeout_s=TIMEOUT_S)
        return [at - times[0] for at in times]

    assert asked_s(0.0) == pytest.approx([0, 0.45, 0.9, 1.35, 1.8, 2.7, 4.5, 8.1, 11.7], abs=0.03)
    assert asked_s(0.6) == pytest.approx([0, 0.9, 1.8, 2.7, 3.6, 5.4, 9.0], abs=0.03)


def test_an_operation_asks_slow_voters_less_often() -> None:
    def asks(answer_s: float) -> int:
        cluster, record = founded(5)
        cluster.answer_s = answer_s
        cluster.down |= {"n3", "n4", "n5"}
        who(cluster, record, timeout_s=5.0)
        return len(cluster.sent)

    assert asks(1.0) < asks(0.0) - 1


def test_a_roll_call_returns_the_voters_that_answer_and_their_records() -> None:
    cluster, _ = founded(3)
    cluster.down.add("n2")
    present = cluster.operations().roll_call(timeout_s=TIMEOUT_S, enough=lambda names: len(names) >= 3)
    assert {node: page.polity for node, page in present.items()} == {"n1": POLITY, "n3": POLITY}
    assert len(cluster.sent) == 4, "a living voter may have missed some questions"
    assert cluster.now_s < 2.0
    began_s = cluster.now_s
    cluster.down.clear()
    assert len(cluster.operations().roll_call(timeout_s=9.0, enough=lambda names: len(names) >= 3)) == 3
    assert cluster.now_s - began_s < 0.1


def test_a_roll_call_waits_longer_for_awaited_nodes() -> None:
    def present(*awaited: str) -> set[str]:
        cluster, _ = founded(3)
        cluster.down.add("n2")
        cluster.on_ask = lambda message: cluster.down.clear() if len(cluster.sent) > 5 else None
        found = cluster.operations().roll_call(
            timeout_s=TIMEOUT_S, enough=lambda names: False, awaited=awaited
        )
        assert cluster.now_s < 5.0
        return set(found)

    assert present() == present("n1") == {"n1", "n3"}
    assert present("n2") == {"n1", "n2", "n3"}
    assert present("n9") == {"n1", "n2", "n3"}


def test_an_agent_that_fails_after_a_proposal_leaves_the_outcome_unknown() -> None:
    cluster, record = founded(5)

    def fail(message: m.Query) -> None:
        if isinstance(message, m.Stand):
            raise SerfUnreachable("the agent went away", hint="start it")

    cluster.on_ask = fail
    with pytest.raises(OutcomeUnknown, match=r"the agent went away.*may have taken effect") as unknown:
        elect(cluster, record)
    assert "polity who" in unknown.value.hint


def test_an_agent_that_fails_before_a_proposal_is_a_serf_error() -> None:
    cluster, record = founded(5)

    def fail(message: m.Query) -> None:
        raise SerfUnreachable("the agent went away")

    cluster.on_ask = fail
    with pytest.raises(SerfUnreachable):
        who(cluster, record)
    with pytest.raises(SerfUnreachable):
        recall(cluster, record)


def test_a_failed_announcement_does_not_change_the_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, record = founded(5)

    def fail(news: m.Announce) -> None:
        raise SerfTimeout("no answer to: event")

    monkeypatch.setattr(cluster.network, "announce", fail)
    assert elect(cluster, record).verdict is Verdict.WON


@pytest.mark.parametrize("purpose", [Purpose.ELECT, Purpose.RECALL])
def test_an_operation_stopped_at_its_start_sends_nothing(purpose: Purpose) -> None:
    cluster, record = founded(5)
    cluster.sent.clear()
    outcome = run(cluster, record, purpose, hint=True, by=operations(cluster, stop_at_s=0.0))
    assert (outcome.verdict, outcome.may_take_effect) == (Verdict.NO_QUORUM, False)
    assert cluster.sent == []


def test_a_list_of_roles_offers_the_record_to_a_voter_that_missed_the_founding() -> None:
    cluster = Cluster(3)
    record = cluster.record_of()
    cluster.enter(record, "n1", "n2")
    assert cluster.operations().list_roles(record, timeout_s=5.0) == ()
    assert cluster.ledger("n3").me().polity == record.polity


@pytest.mark.parametrize(
    ("says_s", "floor"),
    [(1_800_000_000.9999, 1_800_000_000_999), (-5.0, 0), (1e18, MAX_TIME_ROUND), (0.0, 0)],
)
def test_rounds_grow_with_the_clock_up_to_what_voters_accept(
    says_s: float, floor: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(broadcast, "time", lambda: says_s)
    assert SystemDraws().round_floor() == floor


def test_a_clock_in_the_next_century_does_not_block_a_role(monkeypatch):
    """Voters that missed the election of that clock must accept the ballots that follow it."""
    cluster, record = founded(5)

    def decide(purpose, says_s, *down):
        monkeypatch.setattr(broadcast, "time", lambda: says_s)
        cluster.down = set(down)
        runner = OperationRunner(cluster.network, clock=cluster.clock, draws=SystemDraws())
        order = Order(purpose, ROLE, "n1", runner.draws.id())
        return runner.run(order, record, local=m.Register(), timeout_s=TIMEOUT_S).verdict

    assert decide(Purpose.ELECT, 1e18, "n4", "n5") is Verdict.WON
    assert decide(Purpose.RECALL, 1_800_000_000.0, "n2", "n3") is Verdict.RECALLED


@pytest.mark.parametrize("final", [True, False])
def test_a_final_recall_ends_elections_with_an_unknown_outcome(final: bool) -> None:
    cluster, record = founded(5)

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


def test_voters_log_the_vacancy_of_a_stand_that_they_missed() -> None:
    cluster, record = founded(5)
    assert elect(cluster, record).verdict is Verdict.WON
    cluster.on_ask = lambda message: setattr(
        cluster, "down", {"n1", "n3", "n4", "n5"} if isinstance(message, m.Accept) else set()
    )
    recall(cluster, record, "n3", timeout_s=3.0)
    cluster.heal()
    assert holds(elect(cluster, record, "n2", hint=True)) == ("n2", 3)
    cluster.kill("n2")
    found = cluster.operations().list_tenures(record, ROLE, current=None, limit=9, timeout_s=TIMEOUT_S)
    assert [entry.term for entry in found] == [3, 2, 1]


def test_the_log_of_a_role_comes_from_a_quorum() -> None:
    cluster, record = founded(5)
    for number in range(12):
        node = f"n{number % 5 + 1}"
        assert elect(cluster, record, node).verdict is Verdict.WON
        if number == 3:
            cluster.kill("n5")
        run(cluster, record, Purpose.RECALL, node)
    it = operations(cluster)
    found = it.list_tenures(record, ROLE, current=None, limit=100, timeout_s=TIMEOUT_S)
    assert [entry.term for entry in found] == list(range(24, 0, -1))
    assert [entry.holder for entry in found[::-1][:4]] == ["n1", None, "n2", None]
    few = it.list_tenures(record, ROLE, current=None, limit=3, timeout_s=TIMEOUT_S)
    assert few == found[:3]
    assert it.list_tenures(record, "another", current=None, limit=9, timeout_s=TIMEOUT_S) == []
    cluster.kill("n3", "n4")
    with pytest.raises(NoQuorum, match="n3, n4, n5"):
        it.list_tenures(record, ROLE, current=None, limit=9, timeout_s=TIMEOUT_S)


def test_only_the_voter_of_a_node_can_say_when_a_command_ended_there() -> None:
    cluster, _ = founded(3)

    def tell(node: str, data: bytes) -> list[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        assert isinstance(reply, m.RunEnd)
        return [(node, codec.encode(reply._replace(term=int(node[1:]))))]

    cluster.tamper = tell
    assert cluster.operations().ask_end(ROLE, "n2", polity=POLITY, timeout_s=TIMEOUT_S) == 2
    other = cluster.operations().ask_end(ROLE, "n2", polity=b"polity-2", timeout_s=TIMEOUT_S)
    assert other == 0, "the terms of another polity do not count"
    cluster.kill("n2")
    began = cluster.now_s
    assert cluster.operations().ask_end(ROLE, "n2", polity=POLITY, timeout_s=TIMEOUT_S) is None
    assert cluster.now_s - began < 1.5
