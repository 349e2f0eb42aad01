"""Bootstrap: the state machine, and single and concurrent bootstraps on the simulated network."""

import random
from collections.abc import Iterable
from math import inf

import pytest

from polity_cli.core.client.broadcast import Sent, Waiting
from polity_cli.core.consensus import bootstrap, epochs
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.bootstrap import Bootstrap, BootstrapOutcome
from polity_cli.core.consensus.bootstrap import BootstrapPhase as Phase
from polity_cli.core.consensus.bootstrap import BootstrapVerdict as Verdict
from polity_cli.core.consensus.machine import Step
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.consensus.quorum import QuorumPercentage, SimpleMajority
from polity_cli.core.consensus.tenure import VOTER_LIST
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.operations.bootstrap import run_bootstrap
from polity_cli.core.voter import handler
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.errors import BadInput, FoundingRefused
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.bootstraps import accept
from tests.proofs.simulator.calls import TIMEOUT_S, operations
from tests.proofs.simulator.cluster import Cluster, node_names, unreliable
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.network import Seeded
from tests.proofs.simulator.voter_lists import POLITY, voter_id

MINE = POLITY
OTHER = b"polity-2"
SLACK_S = 0.25
ONE_IS_ENOUGH = QuorumPercentage(0.5, 1)


def bootstrap_cluster(cluster, nodes=(), *, cluster_id=MINE, timeout_s=TIMEOUT_S, **options):
    """Found a polity with these nodes of a cluster, or with all."""
    runner = operations(cluster, **options)
    return run_bootstrap(
        runner, nodes or cluster.voters(), cluster_id, SimpleMajority, deadline=Deadline(timeout_s)
    )


def entered(cluster: Cluster) -> set[bytes]:
    """The polities that the voters have entered, with NO_POLITY for none."""
    return {ledger.me().polity for ledger in cluster.ledgers()}


# Foundings without other proposers.


@pytest.mark.parametrize("size", [3, 5, 100])
def test_a_cluster_is_bootstrapped_and_all_voters_join_it(size: int) -> None:
    cluster = Cluster(size)
    outcome = bootstrap_cluster(cluster)
    assert (outcome.verdict, outcome.polity) == (Verdict.BOOTSTRAPPED, MINE)
    assert outcome.record == cluster.record_of()
    digest = voter_list_codec.digest(voter_list_codec.encode_record(outcome.record))
    assert {ledger.me()[1:4] for ledger in cluster.ledgers()} == {(MINE, 1, digest)}
    offers = {message.page for message in cluster.sent if isinstance(message, m.Offer)}
    assert (len(offers) > 1) == (size == 100), "a large record has several pages"


def test_a_bootstrap_takes_four_messages() -> None:
    cluster = Cluster(3)
    bootstrap_cluster(cluster)
    kinds = [type(message) for message in cluster.sent]
    assert kinds == [m.Prepare, m.Offer, m.Accept, m.Offer]
    assert [message.chosen for message in cluster.sent if isinstance(message, m.Offer)] == [False, True]


@pytest.mark.parametrize("seed", range(10))
def test_a_bootstrap_succeeds_on_an_unreliable_network(seed: int) -> None:
    cluster = Cluster(7, seed=seed)
    cluster.faults = unreliable(0.2, 0.2, 0.2)
    outcome = bootstrap_cluster(cluster, timeout_s=120.0)
    assert outcome.verdict is Verdict.BOOTSTRAPPED
    assert outcome.record == cluster.record_of()


def test_a_bootstrap_succeeds_even_if_a_voter_misses_its_end() -> None:
    cluster = Cluster(3)

    def cut(message: m.Query) -> None:
        if isinstance(message, m.Offer) and message.chosen:
            cluster.down.add("n3")

    cluster.on_ask = cut
    assert bootstrap_cluster(cluster).verdict is Verdict.BOOTSTRAPPED
    assert entered(cluster) == {MINE, m.NO_POLITY}
    cluster.down.clear()
    cluster.on_ask = lambda message: None
    again = bootstrap_cluster(cluster, cluster_id=OTHER)
    assert (again.verdict, again.polity) == (Verdict.ALREADY, MINE)


def test_an_existing_cluster_is_reported() -> None:
    cluster = Cluster(3)
    record = bootstrap_cluster(cluster).record
    assert record is not None
    cluster.sent.clear()
    again = bootstrap_cluster(cluster, cluster_id=OTHER)
    assert (again.verdict, again.polity) == (Verdict.ALREADY, MINE)
    assert again.digest == voter_list_codec.digest(voter_list_codec.encode_record(record))
    assert again.record is None
    assert len(cluster.sent) == 1
    assert entered(cluster) == {MINE}


# All voters must answer.


def test_unresponsive_nodes_prevent_a_bootstrap_and_are_listed() -> None:
    cluster = Cluster(5)
    cluster.down.update({"n2", "n4"})
    told: list[object] = []
    outcome = bootstrap_cluster(cluster, timeout_s=3.0, told=told)
    assert (outcome.verdict, outcome.missing) == (Verdict.MISSING, ("n2", "n4"))
    assert outcome.mine == tuple(node_names(5))
    assert cluster.now_s <= 3.0 + SLACK_S
    assert all(ledger.register(VOTER_LIST).accepted.round == 0 for ledger in cluster.ledgers())
    waiting = next(event for event in told if isinstance(event, Waiting))
    assert (waiting.have, waiting.need, waiting.nodes) == (3, 5, ("n2", "n4"))
    assert [event.again for event in told if isinstance(event, Sent)][:3] == [False, True, True]
    cluster.down.clear()
    assert bootstrap_cluster(cluster).verdict is Verdict.BOOTSTRAPPED


@pytest.mark.parametrize("stopped", [False, True])
def test_missing_acceptances_leave_the_outcome_unknown_until_the_bootstrap_is_repeated(stopped: bool) -> None:
    cluster = Cluster(3)

    def swallow(message: m.Query) -> None:
        if isinstance(message, m.Accept):
            cluster.tamper = lambda node, data: [] if node == "n3" else [(node, data)]

    cluster.on_ask = swallow
    outcome = bootstrap_cluster(cluster, timeout_s=3.0, stop_at_s=1.0 if stopped else inf)
    assert (outcome.verdict, outcome.missing) == (Verdict.UNKNOWN, ("n3",))
    assert entered(cluster) == {m.NO_POLITY}
    cluster.heal()
    again = bootstrap_cluster(cluster, cluster_id=OTHER)
    assert (again.verdict, again.polity) == (Verdict.BOOTSTRAPPED, MINE), (
        "it was founded, so it is carried through"
    )


def test_two_nodes_with_the_same_voter_id_prevent_a_bootstrap() -> None:
    cluster = Cluster(4)
    cluster.add("n4", MemoryLedger(voter_id(2)))
    outcome = bootstrap_cluster(cluster)
    assert (outcome.verdict, outcome.missing) == (Verdict.CLONED, ("n2", "n4"))
    assert not any(isinstance(message, m.Offer | m.Accept) for message in cluster.sent)


def test_answers_of_other_nodes_do_not_count() -> None:
    cluster = Cluster([*node_names(3), "stranger"])
    outcome = bootstrap_cluster(cluster, node_names(3))
    assert outcome.record is not None
    assert [e.node for e in outcome.record.voters] == node_names(3)
    assert cluster.ledger("stranger").me().polity == MINE, "it has overheard the bootstrap"


def test_an_unsafe_rule_is_refused_before_any_message() -> None:
    cluster = Cluster(2)
    with pytest.raises(BadInput):
        bootstrap_cluster(cluster)
    assert cluster.sent == []


# Records of earlier bootstraps.


def test_a_voter_list_that_all_its_voters_accepted_is_completed() -> None:
    cluster = Cluster(3)
    earlier = cluster.record_of(cluster_id=OTHER)
    accept(cluster, earlier, node_names(3))
    outcome = bootstrap_cluster(cluster)
    assert (outcome.verdict, outcome.polity, outcome.record) == (Verdict.BOOTSTRAPPED, OTHER, earlier)
    assert entered(cluster) == {OTHER}


def test_a_large_voter_list_of_an_earlier_bootstrap_is_fetched_in_pages() -> None:
    cluster = Cluster(100)
    earlier = cluster.record_of(cluster_id=OTHER)
    accept(cluster, earlier, node_names(100))
    outcome = bootstrap_cluster(cluster, timeout_s=60.0)
    assert (outcome.verdict, outcome.record) == (Verdict.BOOTSTRAPPED, earlier)
    fetched = {message.page for message in cluster.sent if isinstance(message, m.Fetch)}
    assert fetched == set(range(len(voter_list_codec.pages(voter_list_codec.encode_record(earlier)))))


def test_a_voter_list_that_one_of_its_voters_lacks_can_be_replaced() -> None:
    cluster = Cluster(3)
    accept(cluster, cluster.record_of(cluster_id=OTHER), ["n1", "n2"])
    outcome = bootstrap_cluster(cluster)
    assert (outcome.verdict, outcome.polity) == (Verdict.BOOTSTRAPPED, MINE)
    assert entered(cluster) == {MINE}


def test_of_two_earlier_voter_lists_the_one_that_may_be_chosen_is_completed() -> None:
    cluster = Cluster(3)
    accept(cluster, cluster.record_of(cluster_id=OTHER), ["n1", "n2"])
    later = cluster.record_of(cluster_id=b"polity-3")
    accept(cluster, later, ["n1", "n2", "n3"], round_=2)
    assert bootstrap_cluster(cluster).record == later


def test_an_earlier_voter_list_with_other_voters_stops_a_bootstrap() -> None:
    cluster = Cluster([*node_names(3), "m1", "m2"])
    earlier = cluster.record_of(["n3", "m1", "m2"], cluster_id=OTHER)
    accept(cluster, earlier, ["n3", "m1", "m2"])
    outcome = bootstrap_cluster(cluster, node_names(3))
    assert outcome.verdict is Verdict.CLASH
    assert outcome.mine == ("n1", "n2", "n3")
    assert outcome.other is not None
    assert {e.node for e in outcome.other.voters} == {"n3", "m1", "m2"}
    assert not any(isinstance(message, m.Accept) for message in cluster.sent)


def test_an_earlier_voter_list_with_more_voters_stops_a_bootstrap() -> None:
    cluster = Cluster(5)
    accept(cluster, cluster.record_of(cluster_id=OTHER), node_names(5))
    assert bootstrap_cluster(cluster, node_names(3)).verdict is Verdict.CLASH
    assert (again := bootstrap_cluster(cluster)).verdict is Verdict.BOOTSTRAPPED
    assert again.polity == OTHER, "the earlier bootstrap is completed"


def test_an_earlier_voter_list_that_cannot_be_chosen_any_more_is_replaced() -> None:
    cluster = Cluster([*node_names(3), "m1"])
    accept(cluster, cluster.record_of(["n2", "n3", "m1"], cluster_id=OTHER), ["n2", "m1"])
    outcome = bootstrap_cluster(cluster, node_names(3))
    assert (outcome.verdict, outcome.polity) == (Verdict.BOOTSTRAPPED, MINE)


def test_a_voter_that_accepted_another_bootstrap_voter_list_does_not_adopt_ours() -> None:
    cluster = Cluster([*node_names(3), "m1", "m2"])
    accept(cluster, cluster.record_of(["m1", "m2"], cluster_id=OTHER, rule=ONE_IS_ENOUGH), ["m1"])
    with cluster.without("m1"):
        record = bootstrap_cluster(cluster, node_names(3)).record
    for offer in epochs.offers(b"attempt!", record, voter_list_codec, chosen=True):
        cluster.send_query("m1", offer)
    assert cluster.ledger("m1").me().polity == m.NO_POLITY


def interrupted(size: int = 4) -> tuple[Cluster, VoterList]:
    """Return nodes of which the first three have accepted a list of themselves, and that list."""
    cluster = Cluster(size)
    earlier = cluster.record_of(node_names(3), cluster_id=OTHER)
    accept(cluster, earlier, node_names(3))
    return cluster, earlier


def test_an_interrupted_bootstrap_finishes_although_more_nodes_have_arrived() -> None:
    cluster, earlier = interrupted(5)
    outcome = bootstrap_cluster(cluster)
    assert (outcome.verdict, outcome.record) == (Verdict.BOOTSTRAPPED, earlier)
    assert {ledger.me()[1:4] for ledger in cluster.ledgers()} == {(OTHER, 1, outcome.digest)}


@pytest.mark.parametrize(
    ("kind", "verdict"),
    [(m.Prepare, Verdict.MISSING), (m.Offer, Verdict.MISSING), (m.Accept, Verdict.UNKNOWN)],
)
def test_finishing_needs_the_new_nodes_in_every_phase(kind: type, verdict: Verdict) -> None:
    cluster, _ = interrupted()
    cluster.on_ask = lambda message: isinstance(message, kind) and cluster.kill("n4")
    outcome = bootstrap_cluster(cluster)
    assert (outcome.verdict, outcome.missing) == (verdict, ("n4",))
    assert entered(cluster) == {m.NO_POLITY}


@pytest.mark.parametrize("asked", [4, 6])
def test_a_second_list_that_may_be_chosen_stops_a_bootstrap(asked: int) -> None:
    cluster, _ = interrupted(6)
    accept(cluster, cluster.record_of(["n4", "n5", "n6"], cluster_id=b"polity-3"), ["n4", "n5", "n6"])
    outcome = bootstrap_cluster(cluster, node_names(asked))
    assert (outcome.verdict, outcome.missing) == (Verdict.CLASH, tuple(node_names(6)[asked:]))
    assert outcome.accepted_by + outcome.missing == tuple(e.node for e in outcome.other.voters)
    assert not any(isinstance(message, m.Accept) for message in cluster.sent)


def test_a_second_list_that_cannot_be_chosen_is_no_obstacle() -> None:
    cluster, earlier = interrupted(5)
    accept(cluster, cluster.record_of(["n3", "n4", "n5"], cluster_id=b"polity-3"), ["n4"], round_=2)
    assert bootstrap_cluster(cluster, node_names(4)).record == earlier
    assert cluster.ledger("n4").me().polity == OTHER


def test_a_node_with_a_new_ledger_neither_confirms_nor_rules_out_a_list() -> None:
    cluster, earlier = interrupted()
    cluster.add("n3", MemoryLedger(voter_id(9)))
    outcome = bootstrap_cluster(cluster)
    assert (outcome.verdict, outcome.other) == (Verdict.CLASH, earlier)
    assert (outcome.accepted_by, outcome.missing) == (("n1", "n2"), ("n3",))


def test_a_node_that_accepted_a_list_without_being_on_it_stops_another_bootstrap() -> None:
    cluster, earlier = interrupted(6)
    accept(cluster, earlier, ["n4"])
    outcome = bootstrap_cluster(cluster, ["n4", "n5", "n6"])
    assert (outcome.verdict, outcome.accepted_by) == (Verdict.CLASH, ("n4",))


def test_an_unreadable_earlier_voter_list_stops_a_bootstrap_with_a_hint() -> None:
    cluster = Cluster(3)
    earlier = cluster.record_of(cluster_id=OTHER)
    old_digest = accept(cluster, earlier, node_names(3))
    future = b"\x94\x02" + voter_list_codec.encode_record(earlier)[2:]

    def upgrade(node: str, data: bytes) -> list[tuple[str, bytes]]:
        reply = codec.decode_reply(data)
        if isinstance(reply, m.State) and reply.tenure.holder == old_digest.hex():
            reply = reply._replace(tenure=reply.tenure._replace(holder=voter_list_codec.digest(future).hex()))
        if isinstance(reply, m.Page):
            reply = reply._replace(digest=voter_list_codec.digest(future), page=0, pages=1, data=future)
        return [(node, codec.encode(reply))]

    cluster.tamper = upgrade
    with pytest.raises(FoundingRefused, match="version 2") as caught:
        bootstrap_cluster(cluster)
    assert caught.value.hint


# The state machine.

RNG = Seeded(7)


def begun(size: int = 3) -> Bootstrap:
    return bootstrap.start(node_names(size), MINE, ONE_IS_ENOUGH, now_s=0.0, rng=RNG).state


def promise(f: Bootstrap, number: int, promised: Ballot | None = None) -> m.State:
    zero = m.Register()
    ballot = f.ballot if promised is None else promised
    return m.State(
        f.attempt,
        voter_id(number),
        m.NO_POLITY,
        0,
        ballot,
        zero.accepted,
        zero.tenure,
        zero.accepted,
        zero.tenure,
    )


def on_reply(f: Bootstrap, number: int, reply: m.Reply) -> Step[Bootstrap]:
    return bootstrap.on_reply(f, f"n{number}", reply, 0.1, RNG, voter_list_codec)


def test_the_voter_list_is_offered_after_the_last_promise() -> None:
    f = begun()
    for number in (1, 2, 2, 1):
        move = on_reply(f, number, promise(f, number))
        f = move.state
        assert (f.phase, move.send) == (Phase.ROLL_CALL, ())
    move = on_reply(f, 3, promise(f, 3))
    assert move.state.phase is Phase.OFFER
    assert [type(message) for message in move.send] == [m.Offer]


def test_answers_to_other_attempts_and_of_other_nodes_are_ignored() -> None:
    f = begun()
    assert on_reply(f, 1, promise(f, 1)._replace(attempt=b"another!")).state is f
    assert on_reply(f, 9, promise(f, 9)).state is f
    assert on_reply(f, 1, promise(f, 1, Ballot(0, b""))).state.done_by == frozenset(), (
        "a lower promise does not count"
    )
    assert on_reply(f, 1, m.Holding(f.attempt, voter_id(1), b"", 0, b"", True)).state.done_by == frozenset()


def test_busy_voters_are_not_asked_again_while_answers_still_arrive() -> None:
    f = begun()
    late_s = f.wake_at_s - 0.01
    late = bootstrap.on_reply(f, "n1", promise(f, 1), late_s, RNG, voter_list_codec).state
    assert late.wake_at_s == late_s + f.wait_s > f.wake_at_s
    slow = f._replace(pace=RetryTiming().for_answers_after(2.0))
    assert slow.wait_s > 2 * f.wait_s


def test_a_bootstrap_yields_to_a_higher_promise_and_then_retries() -> None:
    f = begun()
    high = Ballot(41, b"somebody")
    yielded = on_reply(f, 1, promise(f, 1, high)).state
    assert yielded.phase is Phase.YIELD
    low_s, high_s = bootstrap.YIELD_S
    assert 0.1 + low_s <= yielded.wake_at_s <= 0.1 + high_s
    assert on_reply(yielded, 2, promise(yielded, 2)).state is yielded
    move = bootstrap.wake(yielded, yielded.wake_at_s, RNG)
    assert move.state.phase is Phase.ROLL_CALL
    assert move.state.ballot > high
    assert move.state.attempt != f.attempt
    assert bootstrap.give_up(yielded).state.outcome == BootstrapOutcome(Verdict.CLASH, f.nodes)


def test_many_nodes_are_asked_less_often() -> None:
    """Without this, a bootstrap with a hundred real voters on two busy cores took more than a minute."""

    def third_ask_s(nodes: int) -> float:
        f = bootstrap.start(node_names(nodes), MINE, SimpleMajority, now_s=0.0, rng=RNG).state
        second = bootstrap.wake(f, f.wake_at_s, RNG).state
        return second.wake_at_s

    assert third_ask_s(100) > 2 * third_ask_s(5)


def test_a_voter_that_has_lost_the_voter_list_gets_it_again() -> None:
    f = begun()
    for number in (1, 2, 3):
        f = on_reply(f, number, promise(f, number)).state
    for number in (1, 2, 3):
        f = on_reply(f, number, m.Holding(f.attempt, voter_id(number), b"", 0, b"", True)).state
    assert f.phase is Phase.ACCEPT
    move = on_reply(f, 2, m.Refusal(f.attempt, voter_id(2), b"", 0, b"", m.NO_RECORD))
    assert move.state.phase is Phase.OFFER
    assert move.state.waiting_for == ("n1", "n2", "n3")


def test_a_finished_bootstrap_ignores_all_events() -> None:
    over = bootstrap.give_up(begun()).state
    assert over.outcome is not None
    assert over.outcome.verdict is Verdict.MISSING
    assert on_reply(over, 1, promise(over, 1)) == Step(over)
    assert bootstrap.wake(over, 9.0, RNG) == Step(over)
    assert bootstrap.give_up(over) == Step(over)


def confirmation(f: Bootstrap, number: int) -> m.Reply:
    """Return the reply with which a node completes the current phase."""
    holding = m.Holding(f.attempt, voter_id(number), m.NO_POLITY, 0, b"", True)
    return {
        Phase.ROLL_CALL: promise(f, number),
        Phase.OFFER: holding,
        Phase.ACCEPT: promise(f, number)._replace(accepted=f.ballot),
        Phase.ENTER: holding._replace(polity=MINE, epoch=1, digest=f.digest),
    }[f.phase]


def confirmed(f: Bootstrap, numbers: Iterable[int] = (1, 2, 3)) -> Bootstrap:
    for number in numbers:
        f = on_reply(f, number, confirmation(f, number)).state
    return f


PHASES = [Phase.ROLL_CALL, Phase.OFFER, Phase.ACCEPT, Phase.ENTER]
HIGH = Ballot(41, b"somebody")


def reached(phase: Phase) -> Bootstrap:
    f = begun()
    for _ in range(PHASES.index(phase)):
        f = confirmed(f)
    assert f.phase is phase
    return f


def woken(f: Bootstrap) -> Bootstrap:
    return bootstrap.wake(f, f.wake_at_s, RNG).state


def retried(f: Bootstrap) -> Bootstrap:
    return woken(on_reply(f, 1, promise(f, 1, HIGH)).state)


def refusal(f: Bootstrap, reason: int, digest: bytes = b"") -> m.Refusal:
    return m.Refusal(f.attempt, voter_id(1), OTHER, 1, digest, reason)


@pytest.mark.parametrize("phase", PHASES)
def test_each_phase_needs_every_node(phase: Phase) -> None:
    f = confirmed(reached(phase), [1, 3, 3])
    assert f.progress == (phase.value, 2, 3, ("n2",))
    assert confirmed(f, [2]).phase is [*PHASES, Phase.DONE][PHASES.index(phase) + 1]


@pytest.mark.parametrize(
    ("phase", "flaw"),
    [
        (Phase.OFFER, {"complete": False}),
        (Phase.ACCEPT, {"accepted": Ballot(0, b"earlier!")}),
        (Phase.ENTER, {"digest": b""}),
    ],
)
def test_a_reply_counts_only_if_the_node_did_what_was_asked(phase: Phase, flaw: dict) -> None:
    f = reached(phase)
    assert not on_reply(f, 1, confirmation(f, 1)._replace(**flaw)).state.done_by


def test_only_replies_of_its_nodes_to_its_attempt_matter() -> None:
    f = begun()
    assert f.counts("n1", promise(f, 1))
    assert not f.counts("n9", promise(f, 9))
    assert not f.counts("n1", promise(begun(), 1))


@pytest.mark.parametrize("phase", PHASES)
def test_a_higher_promise_interrupts_only_the_phases_that_use_the_ballot(phase: Phase) -> None:
    f = reached(phase)
    expected = Phase.YIELD if phase in (Phase.ROLL_CALL, Phase.ACCEPT) else phase
    assert on_reply(f, 1, promise(f, 1, HIGH)).state.phase is expected


def test_a_retry_needs_new_promises_but_does_not_send_the_same_list_again() -> None:
    f = retried(reached(Phase.ACCEPT))
    assert (f.promises, f.waiting_for) == ((), f.nodes)
    assert bootstrap.give_up(f).state.outcome.verdict is Verdict.UNKNOWN
    assert confirmed(f).phase is Phase.ACCEPT


@pytest.mark.parametrize("phase", PHASES)
def test_a_node_of_another_cluster_ends_the_bootstrap(phase: Phase) -> None:
    f = reached(phase)
    outcome = on_reply(f, 1, refusal(f, m.BOOTSTRAPPED, b"theirs")).state.outcome
    assert outcome == BootstrapOutcome(Verdict.ALREADY, f.nodes, polity=OTHER, digest=b"theirs")


def test_a_refusal_that_shows_our_list_counts_only_as_entering() -> None:
    f = reached(Phase.ENTER)
    assert on_reply(f, 1, refusal(f, m.BOOTSTRAPPED, f.digest)).state.done_by == {"n1"}
    f = reached(Phase.ACCEPT)
    assert on_reply(f, 1, refusal(f, m.BOOTSTRAPPED, f.digest)).state.outcome.verdict is Verdict.ALREADY


@pytest.mark.parametrize(
    ("phase", "reason"),
    [(Phase.ROLL_CALL, m.NO_RECORD), (Phase.ENTER, m.NO_RECORD), (Phase.ACCEPT, m.UNUSABLE)],
)
def test_other_refusals_are_ignored(phase: Phase, reason: int) -> None:
    f = reached(phase)
    assert on_reply(f, 1, refusal(f, reason)) == Step(f)


def test_a_second_ledger_on_a_node_stops_a_bootstrap_until_it_has_proposed_and_never_counts() -> None:
    f = reached(Phase.OFFER)
    outcome = on_reply(f, 1, confirmation(f, 9)).state.outcome
    assert (outcome.verdict, outcome.missing) == (Verdict.CLONED, ("n1",))
    f = reached(Phase.ACCEPT)
    assert on_reply(f, 1, confirmation(f, 9)) == Step(f)


@pytest.mark.parametrize(
    ("phase", "verdict", "may_take_effect"),
    [
        (Phase.ROLL_CALL, Verdict.MISSING, False),
        (Phase.OFFER, Verdict.MISSING, False),
        (Phase.ACCEPT, Verdict.UNKNOWN, True),
        (Phase.ENTER, Verdict.BOOTSTRAPPED, True),
    ],
)
def test_a_timeout_reports_how_far_the_bootstrap_got(
    phase: Phase, verdict: Verdict, may_take_effect: bool
) -> None:
    over = bootstrap.give_up(reached(phase)).state
    assert (over.outcome.verdict, over.outcome.may_take_effect) == (verdict, may_take_effect)
    assert bootstrap.give_up(over) == Step(over)


def test_after_a_rival_nodes_count_as_missing_only_once_they_were_asked_three_times() -> None:
    f = woken(retried(begun()))
    assert bootstrap.give_up(f).state.outcome.verdict is Verdict.CLASH
    assert bootstrap.give_up(woken(f)).state.outcome.verdict is Verdict.MISSING


@pytest.mark.parametrize("phase", PHASES)
def test_requests_are_repeated_and_only_the_last_phase_may_end_without_replies(phase: Phase) -> None:
    f = reached(phase)
    for _ in range(bootstrap.ENTER_ASKS - 1):
        step = bootstrap.wake(f, f.wake_at_s, RNG)
        assert (len(step.send), step.again) == (1, True)
        assert step.state.wake_at_s > f.wake_at_s
        f = step.state
    assert woken(f).phase is (Phase.DONE if phase is Phase.ENTER else phase)


# Concurrent bootstraps.


class Race:
    """Concurrent bootstraps whose messages and answers arrive one by one in a random order.

    Messages may be lost, doubled and overtaken. `chosen` are the records that were accepted by all of
    their members at one ballot, whatever became of them later.
    """

    def __init__(self, seed: int, plans: list[list[str]]) -> None:
        self.random = random.Random(seed)
        self.rng = Seeded(seed)
        names = sorted({name for plan in plans for name in plan})
        self.voters = {name: MemoryLedger(voter_id(at)) for at, name in enumerate(names, 1)}
        self.node_of = {ledger.me().voter: name for name, ledger in self.voters.items()}
        self.accepted: dict[tuple[Ballot, str], set[bytes]] = {}
        self.chosen: dict[bytes, VoterList] = {}
        self.bootstrappers: list[Bootstrap] = []
        self.underway: list[tuple[int, str, bytes, bool]] = []
        self.now_s = 0.0
        self.loss = self.random.choice([0.0, 0.1, 0.3])
        self.doubling = self.random.choice([0.0, 0.2])
        self.records: dict[str, VoterList] = {}
        for at, plan in enumerate(plans):
            self.bootstrappers.append(begun())
            cluster_id = at.to_bytes(8, "big")
            self.move(at, bootstrap.start(plan, cluster_id, ONE_IS_ENOUGH, now_s=0.0, rng=self.rng))

    def move(self, at: int, move: Step[Bootstrap]) -> None:
        self.bootstrappers[at] = move.state
        record = move.state.record
        if record is not None:
            # By its own digest: while an earlier record is learned, the bootstrap's is that one's.
            self.records[voter_list_codec.digest(voter_list_codec.encode_record(record)).hex()] = record
        for message in move.send:
            for name in self.voters:
                self.post(at, name, codec.encode(message), True)

    def post(self, at: int, node: str, data: bytes, to_voter: bool) -> None:
        copies = (self.random.random() >= self.loss) * (1 + (self.random.random() < self.doubling))
        self.underway += [(at, node, data, to_voter)] * copies

    def step(self) -> None:
        if self.underway and self.random.random() < 0.97:
            at, node, data, to_voter = self.underway.pop(self.random.randrange(len(self.underway)))
            if to_voter:
                reply = handler.answer(self.voters[node], data)
                assert reply is not None
                self.note(node)
                self.post(at, node, reply, False)
            else:
                f = self.bootstrappers[at]
                reply_ = codec.decode_reply(data)
                self.move(at, bootstrap.on_reply(f, node, reply_, self.now_s, self.rng, voter_list_codec))
        else:
            at = self.random.randrange(len(self.bootstrappers))
            self.now_s = max(self.now_s, self.bootstrappers[at].wake_at_s)
            self.move(at, bootstrap.wake(self.bootstrappers[at], self.now_s, self.rng))

    def note(self, node: str) -> None:
        """Write down what a voter has accepted, and judge."""
        ledger = self.voters[node]
        register = ledger.register(VOTER_LIST)
        if register.tenure.holder is None:
            return
        by = self.accepted.setdefault((register.accepted, register.tenure.holder), set())
        by.add(ledger.me().voter)
        record = self.records[register.tenure.holder]
        if {e.voter for e in record.voters} <= by:
            self.chosen[voter_list_codec.digest(voter_list_codec.encode_record(record))] = record
        self.evaluate()

    def evaluate(self) -> None:
        taken: set[bytes] = set()
        for record in self.chosen.values():
            members = {e.voter for e in record.voters}
            assert not members & taken, "two polities with a common voter"
            taken |= members
        for ledger in self.voters.values():
            me = ledger.me()
            assert me.polity == m.NO_POLITY or me.digest in self.chosen, (
                "a voter entered a record that was not chosen"
            )
        for f in self.bootstrappers:
            if f.outcome is not None and f.outcome.verdict is Verdict.BOOTSTRAPPED:
                assert f.digest in self.chosen, "a founding is reported that did not succeed"

    def run(self, steps: int) -> None:
        for _ in range(steps):
            if all(f.phase is Phase.DONE for f in self.bootstrappers):
                break
            self.step()
            self.evaluate()


OVERLAPS = {
    "the same": [["a", "b", "c"], ["a", "b", "c"]],
    "one more": [["a", "b", "c"], ["a", "b", "c", "d"]],
    "one shared": [["a", "b", "c"], ["c", "d", "e"]],
    "three founders": [["a", "b"], ["b", "c"], ["c", "a"]],
    "apart": [["a", "b"], ["c", "d"]],
}


@pytest.mark.slow
@pytest.mark.parametrize("plan", OVERLAPS)
def test_two_bootstraps_with_a_common_voter_never_both_succeed(plan: str) -> None:
    both = one = 0
    for seed in range(150):
        race = Race(seed, OVERLAPS[plan])
        race.run(1500)
        both += len(race.chosen) >= 2
        one += len(race.chosen) >= 1
    assert one > 60, "most races must have a winner to test anything"
    assert (both > 0) == (plan == "apart")


def test_bootstraps_with_the_same_voters_eventually_agree() -> None:
    for seed in range(60):
        race = Race(seed, OVERLAPS["the same"])
        race.loss = 0.0
        race.run(20_000)
        outcomes = [f.outcome for f in race.bootstrappers]
        assert all(
            o is not None and o.verdict in (Verdict.BOOTSTRAPPED, Verdict.ALREADY) for o in outcomes
        ), seed
        [cluster_id] = {o.polity for o in outcomes if o is not None}
        assert {ledger.me().polity for ledger in race.voters.values()} <= {cluster_id, m.NO_POLITY}
