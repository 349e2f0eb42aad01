"""A repeated request is marked, so that the transport can try a more reliable route, and it still fits."""

import pytest

from polity_cli.core.consensus import carry_over, epochs, horizon, proposer, reconfiguration
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import MAX_ROUND, Ballot
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import RoleCopyBatch
from polity_cli.core.consensus.tenure import MAX_NODE_BYTES, MAX_TERM, Tenure
from polity_cli.core.wire import codec, voter_list_codec
from tests.core.consensus.candidates import POLITY, standing
from tests.core.consensus.changes import GROWING, OTHERS, with_roles
from tests.core.consensus.coordinators import Coordinator
from tests.proofs.simulator.cluster import voter_set


@pytest.fixture
def carrying():
    return Coordinator(with_roles(1)[0], OTHERS).run_until(Phase.CARRY, 2)


def behind(attempt):
    return m.Refusal(attempt, b"voter001", POLITY, 1, b"", m.BEHIND)


def receive(candidate, reply):
    step = proposer.on_reply(candidate.c, "n1", reply, candidate.now_s, candidate.rng, voter_list_codec)
    candidate.c = step.state
    return step


def test_a_batch_is_marked_when_it_is_repeated_after_a_timeout_or_an_offer(carrying):
    change, rng = carrying.change, carrying.cluster.rng
    assert reconfiguration.wake(change, change.wake_at_s, rng, None, voter_list_codec).again
    assert reconfiguration.on_reply(
        change, "n1", behind(carrying.sent[0].attempt), 0, rng, voter_list_codec
    ).again


def test_a_voter_that_ignores_a_repeated_batch_is_reported_as_silent(carrying):
    carrying.hear(1, 2, 4, 5, 6)
    carrying.wake()
    assert carrying.give_up().silent == ("n3",)


def test_an_election_that_has_fetched_a_newer_record_passes_it_on_and_repeats_its_request():
    candidate = standing()
    assert receive(candidate, behind(candidate.c.attempt)).again
    newer = candidate.voter_list._replace(epoch=3, voter_sets=(voter_set(*range(60)),))
    pages = epochs.offers(b"", newer, voter_list_codec, chosen=True)
    step = receive(
        candidate, m.Refusal(candidate.c.attempt, b"voter001", POLITY, 3, pages[0].digest, m.OLD_EPOCH)
    )
    for page in pages:
        (fetch,) = step.send
        step = receive(
            candidate,
            m.Page(fetch.attempt, b"voter001", POLITY, 3, page.digest, page.page, page.pages, page.data),
        )
    assert candidate.c.voter_list == newer
    assert receive(candidate, behind(candidate.c.attempt)).again


def test_a_horizon_makes_a_change_list_the_roles_again_only_in_the_joint_epoch():
    inherited = horizon.NextHorizon(horizon.at(5, 1000))
    assert not inherited.needs_new_lists(GROWING.voter_list)
    assert inherited.needs_new_lists(GROWING.voter_list.joint_with(OTHERS))


def test_a_batch_is_split_so_that_each_message_fits_a_limit_that_has_dropped():
    roles = tuple(f"role {number}" for number in range(6))
    tenure = Tenure(MAX_TERM - 1, "n" * MAX_NODE_BYTES, b"claim--3", b"claim--2claim--1")
    batch = RoleCopyBatch(roles, 0, b"attempt1", Ballot(MAX_ROUND, b"attempt1"), (tenure,) * len(roles))
    for limit in range(260, codec.QUERY_BYTES, 5):
        messages = carry_over.messages(GROWING._replace(message_bytes=limit), batch)
        assert all(message.tenures and len(codec.encode(message)) <= limit for message in messages)
        assert tuple(role for message in messages for role, _ in message.tenures) == roles
