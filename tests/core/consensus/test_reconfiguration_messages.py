"""A membership change copes with late replies, and sends no more than the voters can handle."""

import pytest

from polity_cli.core.consensus import epochs, horizon
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.wire import voter_list_codec
from tests.core.consensus.candidates import standing
from tests.core.consensus.changes import OTHERS, with_roles
from tests.core.consensus.coordinators import DIRECT_BYTES, Coordinator
from tests.proofs.simulator.cluster import Cluster, voter_set
from tests.proofs.simulator.voter_lists import MAJORITY, POLITY, voter_id

ALL = range(1, 7)
HIGH = Ballot(2**42, b"proposer")


def at(phase, epoch, roles=1, **options):
    return Coordinator(with_roles(roles)[0], OTHERS, **options).run_until(phase, epoch)


def test_a_late_promise_is_not_taken_for_the_acceptance_of_a_role():
    coordinator = at(Phase.CARRY, 2)
    promises = [(node, *coordinator.replies(node)) for node in ALL]
    for node, reply in promises * 2:
        coordinator.receive(node, reply)
    assert coordinator.phase is Phase.CARRY


def test_a_late_promise_does_not_undo_the_acceptance_of_a_record():
    coordinator = at(Phase.PREPARE, 1)
    (promise,) = coordinator.replies(1)
    coordinator.run_until(Phase.ACCEPT, 1).hear(1)
    coordinator.receive(1, promise)
    assert coordinator.hear(2, 3) is Phase.ENTER


def test_a_late_promise_is_not_taken_for_a_rival():
    coordinator = at(Phase.PREPARE, 1)
    (promise,) = coordinator.replies(1)
    coordinator.run_until(Phase.ACCEPT, 1).receive(1, promise)
    assert coordinator.phase is Phase.ACCEPT


def test_a_refusal_that_names_no_newer_epoch_does_not_end_a_change():
    coordinator = at(Phase.PREPARE, 1)
    coordinator.receive(1, m.Refusal(coordinator.change.attempt, voter_id(1), POLITY, 1, b"", m.OLD_EPOCH))
    assert coordinator.phase is Phase.PREPARE


def test_nothing_is_proposed_if_the_voters_are_as_wanted_and_no_promise_shows_a_change():
    cluster = Cluster(6)
    record = cluster.bootstrap(3, MAJORITY)
    Coordinator(cluster, OTHERS).run_until(Phase.ACCEPT, 1).hear(1)
    coordinator = Coordinator(cluster, record.current)
    assert coordinator.hear(1, 2) is Phase.PREPARE
    coordinator.hear(2, 3)
    assert coordinator.change.outcome.verdict is Verdict.NOTHING


def test_a_change_ends_as_soon_as_all_new_voters_have_entered_the_record():
    assert at(Phase.ENTER, 2).hear(4, 5, 6) is Phase.DONE


def test_no_request_is_repeated_while_replies_to_it_keep_arriving():
    coordinator = at(Phase.PREPARE, 1)
    coordinator.now_s = due_s = coordinator.change.wake_at_s
    coordinator.receive(9, *coordinator.replies(1))
    assert coordinator.change.wake_at_s == due_s
    coordinator.hear(1)
    assert coordinator.change.wake_at_s > due_s


def test_agents_wait_for_the_lists_of_all_live_voters():
    cluster = Cluster(6)
    cluster.bootstrap(3, MAJORITY)
    coordinator = Coordinator(cluster, OTHERS, message_bytes=DIRECT_BYTES).run_until(Phase.LIST, 2)
    assert coordinator.hear(1, 2, 4, 5, 6) is Phase.LIST
    assert coordinator.hear(3) is Phase.PREPARE


def test_only_one_batch_of_roles_is_in_flight():
    assert len(at(Phase.CARRY, 2, roles=20).sent) == 1


def test_a_role_that_an_election_has_outbid_is_retried_alone_and_then_only_after_a_pause():
    coordinator = at(Phase.CARRY, 2)

    def outbid():
        ballot = HIGH._replace(round=coordinator.sent[0].ballot.round + 1)
        coordinator.cluster.send_query("n1", m.Prepare(b"attempt2", POLITY, 2, "customer 0000", ballot))
        return coordinator.receive(1, *coordinator.replies(1))

    assert isinstance(outbid()[0], m.Prepare)
    assert not outbid()
    coordinator.run_until(Phase.DONE, 3)


def test_a_voter_that_is_still_in_the_old_epoch_can_help_to_carry_roles_over():
    cluster = Cluster(6)
    cluster.bootstrap(3, MAJORITY)
    cluster.send_query("n1", m.Prepare(b"attempt2", POLITY, 1, "job", HIGH))
    coordinator = Coordinator(cluster, OTHERS).run_until(Phase.CARRY, 2, (1, 2, 4, 5, 6))
    coordinator.hear(1, 4, 5, 6, 3)
    coordinator.hear(3)
    assert isinstance(coordinator.sent[0], m.AcceptMany)


def test_a_long_record_is_sent_as_a_delta_and_in_full_only_when_that_fails():
    cluster = Cluster(61)
    cluster.bootstrap(60)
    coordinator = Coordinator(cluster, voter_set(*range(1, 62))).run_until(Phase.OFFER, 1, range(1, 32))
    assert isinstance(coordinator.sent[0], m.Delta)
    coordinator.wake()
    assert isinstance(coordinator.sent[0], m.Offer)
    assert not coordinator.receive(1, coordinator.replies(1)[0])
    coordinator.run_until(Phase.ENTER, 1, range(1, 32))
    coordinator.hear(61)
    coordinator.hear(61)
    assert cluster.ledger("n61").me().epoch == 2


def test_there_is_no_delta_for_a_record_that_differs_too_much():
    base = Cluster(3).record_of()
    joint = base.joint_with(voter_set(*range(4, 200)))
    assert epochs.delta(b"attempt1", base, joint, voter_list_codec, chosen=False) is None


@pytest.mark.parametrize(("epochs_named", "fetches"), [([1], 0), ([3, 3], 1), ([3, 5], 2)])
def test_an_operation_fetches_each_newer_record_once(epochs_named, fetches):
    candidate = standing()
    state, sent = candidate.c, []
    for epoch in epochs_named:
        refusal = m.Refusal(state.attempt, voter_id(1), POLITY, epoch, bytes([epoch]) * 16, m.OLD_EPOCH)
        state, messages, _ = epochs.on_reply(
            state, "n1", refusal, None, None, candidate.rng, voter_list_codec
        )
        sent += messages
    assert len(sent) == fetches


def test_a_horizon_does_not_replace_a_tenure_that_was_decided_at_its_own_ballot():
    ballot = horizon.at(5, 1000)
    register = m.Register(ballot, ballot, VACANT.filled_by("n1", b"claim--1"))
    assert horizon.applied(register, ballot, ballot) == register


def test_the_first_change_does_not_wait_for_horizons_because_no_role_was_deleted_before_it():
    cluster = Cluster(6)
    cluster.bootstrap(3, MAJORITY)
    assert Coordinator(cluster, OTHERS).run_until(Phase.PREPARE, 2).hear(2, 3, 4, 5, 6) is Phase.OFFER


def test_roles_beyond_the_first_page_are_carried_over_one_by_one():
    assert len(at(Phase.DONE, 3, roles=70, message_bytes=0).change.outcome.carried) == 70


def test_voters_that_left_batches_unanswered_are_not_asked_for_a_list_of_leases():
    coordinator = at(Phase.PREPARE, 1, roles=0, message_bytes=0)
    coordinator.cluster.send_query("n1", m.Renew(b"attempt2", POLITY, 1, "job", "n1", 1, 60))
    assert coordinator.run_until(Phase.LIST, 2).hear(*ALL) is Phase.LEASE
