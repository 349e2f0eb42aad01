"""Which replies let a membership change advance, and what it does when they do not come."""

import pytest

from polity_cli.core.consensus import carry_over, horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO, Ballot
from polity_cli.core.consensus.reconfiguration import ASKS, ENTER_ASKS, LIST_ASKS
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.tenure import VACANT, VOTER_LIST
from polity_cli.core.wire import codec
from tests.core.consensus.coordinators import DIRECT_BYTES, Coordinator
from tests.proofs.simulator.cluster import Cluster, voter_set
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY, voter_id

NEW = voter_set(4, 5, 6, rule=MAJORITY)
GROWN = voter_set(1, 2, 3, 4, rule=MAJORITY)
HEAD = b"attempt1", POLITY, 1
LOW, HIGH = Ballot(1, b"proposer"), Ballot(2**42, b"proposer")
HELD = VACANT.filled_by("n1", b"claim--1")
STEPS = [
    (Phase.PREPARE, 1, (1, 2)),
    (Phase.OFFER, 1, (1, 2)),
    (Phase.ACCEPT, 1, (1, 2)),
    (Phase.ENTER, 1, (1, 2, 4, 5)),
    (Phase.LIST, 2, (1, 2, 4, 5)),
    (Phase.CARRY, 2, (1, 2, 4, 5)),
    (Phase.SURVEY, 2, (1, 2)),
    (Phase.LEASE, 2, (1, 2, 4, 5)),
    (Phase.PREPARE, 2, (1, 2, 4, 5)),
    (Phase.OFFER, 2, (1, 2, 4, 5)),
    (Phase.ACCEPT, 2, (1, 2, 4, 5)),
]
"""The phases of a change from n1, n2 and n3 to NEW, with the epoch and a smallest quorum of each."""


@pytest.fixture
def cluster():
    """n1 to n3 vote, and n1 holds a role with a lease."""
    made = Cluster(6)
    made.bootstrap(3, MAJORITY)
    send(made, m.Accept(*HEAD, "job", LOW, HELD), 1, 2, 3)
    send(made, m.Renew(*HEAD, "job", "n1", 1, 60), 1, 2, 3)
    return made


def send(cluster, message, *nodes):
    for node in nodes:
        cluster.send_query(f"n{node}", message)


def at(cluster, phase, epoch, **options):
    return Coordinator(cluster, NEW, **options).run_until(phase, epoch)


@pytest.mark.parametrize("last", [0, -1])
@pytest.mark.parametrize(("phase", "epoch", "quorum"), STEPS)
def test_each_phase_needs_its_quorums_and_counts_no_copy_of_a_voter(cluster, phase, epoch, quorum, last):
    coordinator, node = at(cluster, phase, epoch), quorum[last]
    sent = coordinator.sent
    (reply,) = coordinator.replies(node)
    coordinator.hear(*[other for other in quorum if other != node] * 2)
    coordinator.receive(9, reply)
    coordinator.receive(node, reply._replace(attempt=b"another!"))
    assert coordinator.sent is sent
    assert coordinator.receive(node, reply)


def test_a_late_copy_of_a_reply_never_completes_a_later_phase(cluster):
    coordinator, earlier = Coordinator(cluster, NEW), []
    for phase, epoch, quorum in [*STEPS, (Phase.ENTER, 2, ())]:
        coordinator.run_until(phase, epoch)
        assert not any(coordinator.receive(node, reply) for node, reply in earlier)
        assert coordinator.phase is phase
        earlier += [(node, *coordinator.replies(node)) for node in quorum]


@pytest.mark.parametrize(("phase", "epoch"), [step[:2] for step in STEPS])
def test_one_lost_request_is_repeated_unchanged(cluster, phase, epoch):
    coordinator = at(cluster, phase, epoch)
    sent, coordinator.sent = coordinator.sent, ()
    assert coordinator.wake() is phase
    assert coordinator.sent == sent
    assert coordinator.change.wake_at_s > coordinator.now_s


@pytest.mark.parametrize("phase", [Phase.PREPARE, Phase.ACCEPT])
def test_a_ballot_that_stays_unanswered_is_replaced_by_a_higher_one(cluster, phase):
    coordinator = at(cluster, phase, 1)
    first = coordinator.sent[0].ballot
    assert coordinator.wake(ASKS) is Phase.YIELD
    assert coordinator.wake() is Phase.PREPARE
    assert coordinator.sent[0].ballot.round > first.round


@pytest.mark.parametrize("phase", [Phase.PREPARE, Phase.ACCEPT])
def test_a_change_backs_off_once_a_rival_has_left_it_no_quorum_and_then_outbids_it(cluster, phase):
    coordinator = at(cluster, phase, 1)
    send(cluster, m.Prepare(*HEAD, VOTER_LIST, HIGH), 1, 2)
    assert coordinator.hear(1, 3) is phase
    assert coordinator.hear(2) is Phase.YIELD
    coordinator.wake()
    assert coordinator.sent[0].ballot.round > HIGH.round


def test_a_voter_that_has_missed_the_proposed_record_gets_it_and_then_accepts(cluster):
    coordinator = at(cluster, Phase.OFFER, 1)
    coordinator.hear(1, 2)
    assert coordinator.hear(1, 3) is Phase.ACCEPT
    coordinator.wake()  # The first offer is lost.
    coordinator.hear(3)
    assert coordinator.hear(3) is Phase.ENTER
    assert cluster.ledger("n3").me().epoch == 1


def test_a_voter_that_has_missed_the_joint_record_enters_it_and_then_counts(cluster):
    coordinator = at(cluster, Phase.ENTER, 1)
    coordinator.hear(1, 2, 4, 5)
    assert coordinator.hear(1, 3, 4, 5) is Phase.LIST
    assert coordinator.hear(3) is Phase.CARRY


def test_the_record_that_was_accepted_at_the_highest_ballot_is_completed(cluster):
    Coordinator(cluster, GROWN).run_until(Phase.ACCEPT, 1).hear(1)
    Coordinator(cluster, NEW).run_until(Phase.ACCEPT, 1, (2, 3)).hear(2, 3)
    last = Coordinator(cluster, voter_set(1, rule=MAJORITY)).run_until(Phase.ACCEPT, 1, (1, 2))
    assert last.change.successor.goal == NEW


@pytest.mark.parametrize(("phase", "may_take_effect"), [(Phase.PREPARE, False), (Phase.ENTER, True)])
def test_a_change_stops_when_another_node_has_finished_one(cluster, phase, may_take_effect):
    slow = at(cluster, phase, 1)
    at(cluster, Phase.DONE, 3)
    slow.hear(1)
    assert (slow.change.outcome.verdict, slow.change.outcome.may_take_effect) == (
        Verdict.OVERTAKEN,
        may_take_effect,
    )


def test_a_change_is_finished_once_a_quorum_of_the_new_voters_has_entered_the_last_record(cluster):
    coordinator = at(cluster, Phase.ENTER, 2)
    coordinator.hear(1, 2, 3, 4)
    assert coordinator.wake(ENTER_ASKS + 1) is Phase.ENTER
    assert coordinator.give_up().verdict is Verdict.UNFINISHED
    coordinator.hear(5)
    assert coordinator.give_up().verdict is Verdict.CHANGED


def test_the_last_new_voter_gets_a_few_chances_to_enter_the_record(cluster):
    coordinator = at(cluster, Phase.ENTER, 2)
    coordinator.hear(4, 5)
    assert coordinator.wake(ENTER_ASKS - 1) is Phase.ENTER
    assert coordinator.wake() is Phase.DONE


@pytest.mark.parametrize(("options", "gives_up"), [({}, True), ({"retry": True}, False)])
def test_without_a_live_quorum_a_change_gives_up_unless_it_should_retry(cluster, options, gives_up):
    coordinator = Coordinator(cluster, NEW, alive=[1], **options)
    assert coordinator.wake(ENTER_ASKS - 1) is Phase.PREPARE
    assert (coordinator.wake() is Phase.DONE) is gives_up


@pytest.mark.parametrize(
    ("phase", "asks", "simpler"),
    [
        (Phase.LIST, LIST_ASKS, m.ListRoles),
        (Phase.CARRY, carry_over.ASKS, m.Prepare),
        (Phase.SURVEY, LIST_ASKS, m.Renew),
        (Phase.LEASE, LIST_ASKS, m.Renew),
    ],
)
@pytest.mark.parametrize("alive", [None, [1]])
def test_only_live_voters_that_stay_silent_are_asked_role_by_role(cluster, phase, asks, simpler, alive):
    coordinator = at(cluster, phase, 2, retry=True)
    coordinator.wake(asks, alive)
    assert isinstance(coordinator.sent[0], simpler) is (alive is None)


@pytest.mark.parametrize(("phase", "kind"), [(Phase.SURVEY, m.ListLeases), (Phase.LEASE, m.RenewMany)])
@pytest.mark.parametrize("message_bytes", [0, DIRECT_BYTES])
def test_a_change_waits_for_silent_voters_rather_than_share_a_long_lease(cluster, phase, kind, message_bytes):
    send(cluster, m.Renew(*HEAD, "job", "n1", 1, 61), 1, 2, 3)
    coordinator = at(cluster, phase, 2, message_bytes=message_bytes)
    coordinator.wake(3 * LIST_ASKS)
    assert isinstance(coordinator.sent[0], kind)
    coordinator.run_until(Phase.DONE, 3)
    assert cluster.ledger("n4").lease("job") == m.Leased("n1", 1, 61, 0)


def test_a_page_that_no_longer_fits_is_split_and_its_replies_do_not_count(cluster):
    roles = [letter * 100 for letter in "abcdefghij"]
    for role in roles:
        send(cluster, m.Renew(*HEAD, role, "n1", 1, 3600), 1, 2, 3)
    coordinator = at(cluster, Phase.LEASE, 2, message_bytes=DIRECT_BYTES)
    coordinator.hear(1, 2, 4)
    (late,) = coordinator.replies(5)
    coordinator.change = coordinator.change._replace(message_bytes=codec.QUERY_BYTES)
    coordinator.wake()
    assert len(codec.encode(coordinator.sent[0])) <= codec.QUERY_BYTES
    coordinator.receive(5, late)
    assert not coordinator.change.answered
    coordinator.run_until(Phase.DONE, 3)
    assert {cluster.ledger("n6").lease(role) for role in roles} == {m.Leased("n1", 1, 3600, 0)}


def test_without_batches_a_role_and_its_lease_still_reach_the_new_voters(cluster):
    send(cluster, m.Accept(*HEAD, "missed by n1", LOW, HELD), 2, 3)
    coordinator = at(cluster, Phase.LIST, 2, message_bytes=0)
    assert coordinator.hear(1, 4, 5, 6) is Phase.LIST
    assert coordinator.hear(2) is Phase.CARRY
    coordinator.run_until(Phase.DONE, 3)
    assert cluster.ledger("n4").register("missed by n1").tenure == HELD
    assert cluster.ledger("n4").lease("job").older_s >= 60


@pytest.mark.parametrize(
    ("target", "options", "first"),
    [
        (GROWN, {"message_bytes": DIRECT_BYTES}, Phase.LIST),
        (GROWN, {"message_bytes": DIRECT_BYTES, "alive": [1, 2, 4]}, Phase.PREPARE),
        (GROWN, {}, Phase.PREPARE),
        (NEW, {"message_bytes": DIRECT_BYTES}, Phase.PREPARE),
    ],
)
def test_the_early_pass_needs_direct_connections_and_both_quorums_among_the_old_voters(
    cluster, target, options, first
):
    assert Coordinator(cluster, target, **options).phase is first


@pytest.mark.parametrize("phase", [Phase.LIST, Phase.CARRY])
def test_an_early_pass_that_is_stuck_leaves_its_roles_to_the_joint_epoch(cluster, phase):
    send(cluster, m.Accept(*HEAD, "missed by n3", LOW, HELD), 1, 2)
    coordinator = Coordinator(cluster, GROWN, message_bytes=DIRECT_BYTES).run_until(phase, 1)
    assert coordinator.wake(LIST_ASKS - 1) is phase
    assert coordinator.wake() is Phase.PREPARE
    coordinator.run_until(Phase.DONE, 3, (1, 2, 4))
    assert cluster.ledger("n4").register("missed by n3").tenure == HELD


@pytest.mark.parametrize("message_bytes", [0, DIRECT_BYTES])
@pytest.mark.parametrize("is_accepting", [False, True])
def test_a_role_that_changes_while_it_is_carried_over_keeps_its_newer_tenure(
    cluster, message_bytes, is_accepting
):
    send(cluster, m.Accept(*HEAD, "other", LOW, HELD), 1, 2, 3)
    coordinator = at(cluster, Phase.CARRY, 2, message_bytes=message_bytes)
    if is_accepting:
        coordinator.hear(1, 2, 4, 5)
    newer = HELD.emptied(b"claim--2")
    send(cluster, m.Accept(b"attempt2", POLITY, 2, "job", HIGH, newer), 2, 3)
    coordinator.run_until(Phase.DONE, 3)
    assert [cluster.ledger("n4").register(role).tenure for role in ("job", "other")] == [newer, HELD]


def test_a_role_that_does_not_fit_into_the_replies_is_carried_over_alone(cluster):
    send(cluster, m.Accept(*HEAD, "other", LOW, HELD), 1, 2, 3)
    coordinator = at(cluster, Phase.CARRY, 2)
    for node in (1, 2, 4, 5):
        (reply,) = coordinator.replies(node)
        coordinator.receive(node, reply._replace(registers=reply.registers[:1], more=True))
    coordinator.wake(carry_over.ASKS)
    assert coordinator.sent[0].tenures == (("job", HELD),)
    assert coordinator.run_until(Phase.DONE, 3).change.outcome.carried == ("job", "other")


HORIZON = horizon.at(1, 1000)


def with_horizon(cluster, *nodes):
    """Moves the cluster to epoch 3, in which only these voters know a horizon."""
    cluster.record = cluster.enter(cluster.record._replace(epoch=3))
    for node in nodes:
        with cluster.ledger(f"n{node}").transaction(VOTER_LIST) as transaction:
            transaction.save(m.Register(LOW, confirmed_ballot=HORIZON, confirmed=horizon.vacancy(HORIZON)))


def test_an_old_voter_whose_list_was_used_must_show_its_horizon(cluster):
    with_horizon(cluster, 3)
    coordinator = Coordinator(cluster, NEW).run_until(Phase.LIST, 4)
    coordinator.run_until(Phase.PREPARE, 4, (2, 3, 5, 6))
    assert coordinator.hear(1, 2, 4, 5) is Phase.PREPARE
    assert coordinator.hear(3) is Phase.OFFER
    coordinator.run_until(Phase.DONE, 5)
    assert cluster.ledger("n4").register("unknown").tenure.term == 1000


def test_the_roles_are_listed_again_without_a_voter_that_has_died_before_showing_its_horizon(cluster):
    with_horizon(cluster)
    coordinator = at(cluster, Phase.PREPARE, 4)
    coordinator.run_until(Phase.LIST, 4, (2, 3, 4, 5))
    coordinator.run_until(Phase.DONE, 5, (2, 3, 4, 5))


def test_an_acceptance_of_the_last_record_counts_only_if_it_shows_the_horizon(cluster):
    with_horizon(cluster, 1, 2, 3)
    coordinator = at(cluster, Phase.PREPARE, 4)
    prepare_attempt = coordinator.change.attempt
    coordinator.run_until(Phase.ACCEPT, 4).hear(1, 2, 4)
    (reply,) = coordinator.replies(5)
    assert not coordinator.receive(5, reply._replace(confirmed_ballot=ZERO))
    assert not coordinator.receive(5, reply._replace(attempt=prepare_attempt))
    assert coordinator.receive(5, reply)


@pytest.mark.parametrize("shown", [{"epoch": 2}, {"polity": b"another!", "epoch": 9}])
def test_a_voter_that_shows_another_record_neither_counts_as_entered_nor_ends_the_change(cluster, shown):
    coordinator = at(cluster, Phase.ENTER, 2)
    coordinator.hear(4)
    (reply,) = coordinator.replies(5)
    coordinator.receive(5, reply._replace(**shown))
    assert coordinator.give_up().verdict is Verdict.UNFINISHED


def test_a_finished_change_keeps_its_outcome_after_a_late_refusal(cluster):
    coordinator = at(cluster, Phase.DONE, 3)
    coordinator.receive(4, m.Refusal(coordinator.change.attempt, voter_id(4), POLITY, 5, b"", m.OLD_EPOCH))
    assert (coordinator.change.outcome.verdict, coordinator.change.outcome.may_take_effect) == (
        Verdict.CHANGED,
        False,
    )


def test_a_horizon_makes_a_change_ask_for_ballots_even_without_batches(cluster):
    with_horizon(cluster, 1, 2, 3)
    coordinator = Coordinator(cluster, NEW, message_bytes=0).run_until(Phase.LIST, 4)
    assert isinstance(coordinator.sent[0], m.ListBallots)
