"""What all operations share: observers, foreign clusters, rollbacks, timeouts and agent failures."""

from collections.abc import Callable
from copy import deepcopy
from math import inf

import pytest

from polity_cli.core.client import queries
from polity_cli.core.client.broadcast import (
    Broadcaster,
    Replied,
    Sent,
    SystemRandomness,
    Waiting,
    multiple_clusters_error,
)
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import MAX_TIME_ROUND
from polity_cli.core.consensus.operation import Order, Purpose, Verdict
from polity_cli.core.consensus.quorum import QuorumRule
from polity_cli.core.consensus.rollback import ROLLED_BACK, RollbackDetector
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.bootstrap import run_bootstrap
from polity_cli.core.transport.port import Received
from polity_cli.errors import BadInput, NoQuorum, OutcomeUnknown, SerfUnreachable, TwoPolities
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.simulator.calls import TIMEOUT_S, elect, holds, operations, recall, run, who
from tests.proofs.simulator.cluster import ROUND_TRIP_S, Cluster, bootstrapped, node_names, unreliable
from tests.proofs.simulator.faults import Slow
from tests.proofs.simulator.source import replace_source
from tests.proofs.simulator.voter_lists import POLITY, ROLE

# The longest wait between two looks at the clock.
SLACK_S = 0.25

DeliveryStage = list[Sent | Replied | Waiting]
LatestTenure = dict[tuple[str, bytes], int]


# What a watcher sees, and how often voters are asked.


def test_a_watcher_sees_messages_answers_and_missing_voters() -> None:
    cluster, record = bootstrapped(5)
    cluster.down.update({"n3", "n4", "n5"})
    told: DeliveryStage = []
    who(cluster, record, by=operations(cluster, told=told), timeout_s=2.0)
    sent = [event for event in told if isinstance(event, Sent)]
    assert [event.again for event in sent[:2]] == [False, True]
    got = [event for event in told if isinstance(event, Replied)]
    assert {(event.node, event.counts) for event in got} == {("n1", True), ("n2", True)}
    waiting = next(event for event in told if isinstance(event, Waiting))
    assert (waiting.have, waiting.need, waiting.nodes) == (2, 3, ("n3", "n4", "n5"))


def test_an_operation_asks_slow_voters_less_often() -> None:
    def asks(answer_s: float) -> int:
        cluster, record = bootstrapped(5)
        cluster.answer_s = answer_s
        cluster.down |= {"n3", "n4", "n5"}
        who(cluster, record, timeout_s=5.0)
        return len(cluster.sent)

    assert asks(1.0) < asks(0.0) - 1


# Several polities.


def meeting() -> tuple[Cluster, VoterList]:
    cluster = Cluster([*node_names(3), "m1", "m2", "m3"])
    cluster.bootstrap_another("m1", "m2", "m3")
    return cluster, cluster.bootstrap(3)


def test_an_error_lists_both_polity_clusters_in_one_serf_cluster() -> None:
    cluster, record = meeting()
    cluster.down.add("n1")
    with pytest.raises(TwoPolities) as caught:
        who(cluster, record)
    assert f"n2, n3 in {POLITY.hex()}, which received this request" in str(caught.value)
    assert f"m1, m2, m3 in {b'polity-2'.hex()}" in str(caught.value)
    assert "a different namespace" in caught.value.hint
    assert "`polity dissolve`" in caught.value.hint
    assert "may still take effect" not in caught.value.hint


def test_an_error_lists_three_clusters_with_their_nodes() -> None:
    error = multiple_clusters_error(
        b"polity-1", {"n1": b"polity-1", "m1": b"polity-2", "k1": b"polity-3", "new": b""}
    )
    told = [
        f"{node} in {cluster_id.hex()}" for node, cluster_id in (("n1", b"polity-1"), ("m1", b"polity-2"))
    ]
    assert str(error).startswith("3 separate polity clusters")
    assert all(words in str(error) for words in (*told, f"k1 in {b'polity-3'.hex()}"))
    assert "new" not in str(error)


def test_foreign_clusters_can_be_ignored() -> None:
    cluster, record = meeting()
    it = cluster.broadcaster()
    it.ignores_other_clusters = True
    order = Order(Purpose.QUERY, ROLE, "n1", cluster.rng.id())
    assert (
        run_operation(it, order, record, local=None, deadline=Deadline(TIMEOUT_S)).verdict is Verdict.ANSWER
    )
    assert queries.list_roles(it, record, deadline=Deadline(TIMEOUT_S)) == ()
    assert {node for node, cluster_id in it.cluster_id_by_node.items() if cluster_id == b"polity-2"} == {
        "m1",
        "m2",
        "m3",
    }


def test_an_election_interrupted_by_a_foreign_cluster_may_take_effect() -> None:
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


@pytest.mark.parametrize("purpose", Purpose)
def test_a_foreign_cluster_that_answers_before_the_outcome_is_reported(purpose: Purpose) -> None:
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
        f"the request was completed in the cluster that received it: {what}; disconnect"
    )
    assert (cluster.ledger("n2").register(ROLE).confirmed.holder == "n1") == (purpose is Purpose.ELECT)


def test_a_role_listing_reports_a_foreign_cluster_that_answered() -> None:
    cluster, record = meeting()
    with pytest.raises(TwoPolities):
        queries.list_roles(cluster.broadcaster(), record, deadline=Deadline(TIMEOUT_S))


def test_an_operation_does_not_wait_for_nodes_outside_the_voter_set() -> None:
    cluster, record = meeting()
    cluster.faults = [Slow(node, 0.2) for node in ("m1", "m2", "m3")]
    assert elect(cluster, record).verdict is Verdict.WON
    assert who(cluster, record).verdict is Verdict.ANSWER
    assert cluster.now_s < 5 * ROUND_TRIP_S


# Ledgers that were rolled back.


def remembered_by(runner: Broadcaster, before: LatestTenure | None = None) -> LatestTenure:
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
    first = cluster.broadcaster()
    question = Order(Purpose.QUERY, ROLE, "n3", cluster.rng.id())
    assert holds(run_operation(first, question, record, local=None, deadline=Deadline(TIMEOUT_S))) == (
        "n1",
        1,
    )

    cluster.add("n2", snapshot)
    cluster.down, cluster.status = {"n1"}, {"n1": "failed"}
    if planted:
        monkeypatch.setattr(RollbackDetector, "check", lambda *_: True)
        monkeypatch.setattr(RollbackDetector, "has", lambda *_: False)
    told: DeliveryStage = []
    second = operations(cluster, told=told, remembered=remembered_by(first))
    order = Order(Purpose.ELECT, ROLE, "n3", cluster.rng.id())
    outcome = run_operation(second, order, record, local=None, deadline=Deadline(TIMEOUT_S))
    if planted:
        assert holds(outcome) == ("n3", 1), "two holders of one term"
        return
    assert outcome.verdict in (Verdict.NO_QUORUM, Verdict.UNKNOWN)
    assert second.rollbacks.found == {"n2": snapshot.me().voter}
    assert ("n2", False, True) in {(e.node, e.counts, e.rolled_back) for e in told if isinstance(e, Replied)}
    assert outcome.silent == ("n1", "n2")


def test_a_rollback_during_an_operation_is_detected_on_the_next_request() -> None:
    cluster, record = bootstrapped(3)
    snapshot = deepcopy(cluster.ledger("n2"))
    runner = cluster.broadcaster()
    order = Order(Purpose.ELECT, ROLE, "n1", cluster.rng.id())
    run_operation(runner, order, record, local=None, deadline=Deadline(TIMEOUT_S))
    assert not runner.rollbacks.found
    cluster.add("n2", snapshot)
    run_operation(
        runner,
        order._replace(claim=cluster.rng.id()),
        record,
        local=None,
        deadline=Deadline(TIMEOUT_S),
    )
    assert set(runner.rollbacks.found) == {"n2"}


def test_nobody_waits_for_a_rolled_back_voter() -> None:
    cluster, record = bootstrapped(3)
    cluster.kill("n3")
    voter = cluster.ledger("n2").me().voter
    runner = operations(cluster, remembered={("n2", voter): ROLLED_BACK})
    outcome = run_operation(
        runner,
        Order(Purpose.QUERY, ROLE, "n1", cluster.rng.id()),
        record,
        local=None,
        deadline=Deadline(TIMEOUT_S),
    )
    assert outcome.verdict is Verdict.NO_QUORUM
    assert cluster.now_s < TIMEOUT_S / 2


def test_a_rolled_back_voter_does_not_count_in_role_listings_or_roll_calls() -> None:
    cluster, record = bootstrapped(3)
    voter = cluster.ledger("n3").me().voter
    remembered = {("n3", voter): 1_000}
    assert set(
        queries.roll_call(
            operations(cluster, remembered=remembered),
            deadline=Deadline(1),
            enough=lambda _: False,
        )
    ) == {
        "n1",
        "n2",
    }
    cluster.kill("n2")
    with pytest.raises(NoQuorum, match="n3"):
        queries.list_roles(operations(cluster, remembered=remembered), record, deadline=Deadline(TIMEOUT_S))


@pytest.mark.parametrize("seed", range(20))
def test_no_healthy_voter_is_rejected_on_an_unreliable_network(seed: int) -> None:
    cluster, record = bootstrapped(3, seed=seed)
    cluster.faults = unreliable(0.1, 0.4, 0.5)
    remembered: LatestTenure = {}
    for number in range(8):
        node = f"n{number % 3 + 1}"
        runner = operations(cluster, remembered=remembered)
        purpose = (Purpose.ELECT, Purpose.RECALL, Purpose.QUERY)[number % 3]
        order = Order(purpose, ROLE, node, cluster.rng.id())
        run_operation(
            runner,
            order,
            record,
            local=cluster.ledger(node).register(ROLE),
            deadline=Deadline(5),
        )
        assert not runner.rollbacks.found
        remembered = remembered_by(runner, remembered)
    for node in cluster.voters():
        me = cluster.ledger(node).me()
        assert remembered.get((node, me.voter), 0) <= me.serial
    assert len(remembered) == 3


# Time limits.


@pytest.mark.parametrize("timeout_s", [0.05, 1.0, 7.3])
@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize("retry", [False, True])
def test_the_time_limit_holds_if_no_voter_answers(purpose: Purpose, timeout_s: float, retry: bool) -> None:
    cluster, record = bootstrapped(5)
    cluster.down.update(node_names(5))
    outcome = run(cluster, record, purpose, timeout_s=timeout_s, retry=retry)
    assert outcome.verdict is Verdict.NO_QUORUM
    assert not outcome.may_take_effect
    assert cluster.now_s <= timeout_s + SLACK_S


def test_without_retry_an_operation_fails_early_if_too_few_voters_are_alive() -> None:
    cluster, record = bootstrapped(5)
    cluster.kill("n3", "n4", "n5")
    elect(cluster, record)
    assert cluster.now_s < 2.0
    began_s = cluster.now_s
    elect(cluster, record, retry=True, timeout_s=8.0)
    assert cluster.now_s - began_s == pytest.approx(8.0, abs=SLACK_S)


def test_a_retrying_operation_succeeds_when_voters_return() -> None:
    cluster, record = bootstrapped(5)
    cluster.kill("n3", "n4", "n5")

    def come_back(message: m.Query) -> None:
        if cluster.now_s > 5.0:
            cluster.heal()

    cluster.on_ask = come_back
    assert elect(cluster, record, retry=True).verdict is Verdict.WON


def go_silent_at(cluster: Cluster, kind: type[m.Query]) -> None:
    """Lose all answers from the first message of this kind on. The voters still receive it."""

    def swallow(message: m.Query) -> None:
        if isinstance(message, kind):
            cluster.tamper = lambda node, data: []

    cluster.on_ask = swallow


@pytest.mark.parametrize("kind", [m.Stand, m.Accept])
@pytest.mark.parametrize("stopped", [False, True])
def test_an_election_stopped_after_its_proposal_has_an_unknown_outcome(
    kind: type[m.Query], stopped: bool
) -> None:
    cluster, record = bootstrapped(5)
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


def test_an_operation_stopped_before_its_proposal_reports_no_quorum() -> None:
    cluster, record = bootstrapped(5)
    cluster.down.update({"n2", "n3", "n4", "n5"})
    outcome = elect(cluster, record, by=operations(cluster, stop_at_s=0.6))
    assert (outcome.verdict, outcome.may_take_effect) == (Verdict.NO_QUORUM, False)
    assert cluster.now_s <= 0.6 + SLACK_S
    cluster.down.clear()
    assert holds(who(cluster, record)) == (None, 0)


def test_a_decided_operation_reports_its_outcome_although_it_was_stopped() -> None:
    cluster, record = bootstrapped(5)
    got: list[Replied] = []
    stop = Stop()

    def watch(event):
        if isinstance(event, Replied):
            got.append(event)
        if len(got) >= record.current.f:
            stop.set()

    busy = cluster.broadcaster(watch=watch, stop=stop)
    order = Order(Purpose.ELECT, ROLE, "n1", b"my claim")
    outcome = run_operation(busy, order, record, local=m.Register(), deadline=Deadline(TIMEOUT_S))
    assert (outcome.verdict, len(got)) == (Verdict.WON, 4)


@pytest.mark.parametrize("timeout_s", [0.0, -1.0, float("nan")])
def test_a_time_limit_of_zero_is_bad_input(timeout_s: float) -> None:
    cluster, record = bootstrapped(5)
    calls: list[Callable[[Broadcaster], object]] = [
        lambda c: queries.learn_voter_list(c, deadline=Deadline(timeout_s)),
        lambda c: queries.list_roles(c, record, deadline=Deadline(timeout_s)),
        lambda c: queries.roll_call(c, deadline=Deadline(timeout_s), enough=lambda names: False),
        lambda c: run_bootstrap(c, node_names(3), POLITY, record.current.rule, deadline=Deadline(timeout_s)),
    ]
    for call in calls:
        with pytest.raises(BadInput):
            call(cluster.broadcaster())
    with pytest.raises(BadInput):
        who(cluster, record, timeout_s=timeout_s)
    assert cluster.sent == []


@pytest.mark.parametrize("purpose", [Purpose.ELECT, Purpose.RECALL])
def test_an_operation_stopped_at_its_start_sends_nothing(purpose: Purpose) -> None:
    cluster, record = bootstrapped(5)
    cluster.sent.clear()
    outcome = run(cluster, record, purpose, hint=True, by=operations(cluster, stop_at_s=0.0))
    assert (outcome.verdict, outcome.may_take_effect) == (Verdict.NO_QUORUM, False)
    assert cluster.sent == []


# An agent that fails.


def test_an_outcome_is_reported_even_if_the_agent_fails_right_after_it() -> None:
    cluster, record = bootstrapped(3)
    listen = cluster.network.listen

    def fail_after_the_vote(timeout_s: float) -> Received | None:
        if cluster.news:
            raise SerfUnreachable("the agent is gone")
        return listen(timeout_s)

    cluster.network.listen = fail_after_the_vote
    assert elect(cluster, record).verdict is Verdict.WON


def test_an_agent_that_fails_after_a_proposal_leaves_the_outcome_unknown() -> None:
    cluster, record = bootstrapped(5)

    def fail(message: m.Query) -> None:
        if isinstance(message, m.Stand):
            raise SerfUnreachable("the agent went away", hint="start it")

    cluster.on_ask = fail
    with pytest.raises(OutcomeUnknown, match=r"the agent went away.*may have taken effect") as unknown:
        elect(cluster, record)
    assert "polity who" in unknown.value.hint


def test_an_agent_that_fails_before_a_proposal_is_a_serf_error() -> None:
    cluster, record = bootstrapped(5)

    def fail(message: m.Query) -> None:
        raise SerfUnreachable("the agent went away")

    cluster.on_ask = fail
    with pytest.raises(SerfUnreachable):
        who(cluster, record)
    with pytest.raises(SerfUnreachable):
        recall(cluster, record)


# Clocks.


@pytest.mark.parametrize(
    ("says_s", "floor"),
    [(1_800_000_000.9999, 1_800_000_000_999), (-5.0, 0), (1e18, MAX_TIME_ROUND), (0.0, 0)],
)
def test_rounds_grow_with_the_clock_up_to_what_voters_accept(
    says_s: float, floor: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace_source(monkeypatch, time=lambda: says_s)
    assert SystemRandomness().round_floor() == floor


def test_a_clock_in_the_next_century_does_not_block_a_role(monkeypatch):
    """Voters that missed the election of that clock must accept the ballots that follow it."""
    cluster, record = bootstrapped(5)

    def decide(purpose, says_s, *down):
        replace_source(monkeypatch, time=lambda: says_s)
        cluster.down = set(down)
        runner = Broadcaster(cluster.network, rng=SystemRandomness())
        order = Order(purpose, ROLE, "n1", runner.rng.id())
        return run_operation(runner, order, record, local=m.Register(), deadline=Deadline(TIMEOUT_S)).verdict

    assert decide(Purpose.ELECT, 1e18, "n4", "n5") is Verdict.WON
    assert decide(Purpose.RECALL, 1_800_000_000.0, "n2", "n3") is Verdict.RECALLED
