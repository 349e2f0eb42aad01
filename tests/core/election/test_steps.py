"""The options of an election hold on its way through the bootstrap and the check for a drain."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.election import steps
from polity_cli.core.election.request import ElectionRequest
from polity_cli.errors import FoundingRefused
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.groups import scripted_group as scripted_group


def elect(cluster, **options):
    return elect_role(cluster.session("n1"), "job", deadline=Deadline(60), **options)


def test_the_first_election_bootstraps_a_cluster_in_which_one_of_three_may_fail(simulated):
    cluster = simulated(0, 3)
    elect(cluster)
    assert cluster.session("n2").voter_list().current.q == 2


@pytest.mark.parametrize(("options", "expires"), [({}, False), ({"leased": True}, True)])
def test_a_role_expires_only_if_it_was_requested_with_a_lease(simulated, options, expires):
    assert elect(simulated(3), **options).tenure.kind.expires is expires


@pytest.mark.parametrize(("leaves_slot_free", "second"), [(False, Verdict.TAKEN), (True, Verdict.WON)])
def test_a_slot_is_won_only_once_unless_it_was_left_free(simulated, leaves_slot_free, second):
    cluster = simulated(3)
    elect(cluster, slot="7", leaves_slot_free=leaves_slot_free)
    cluster.session("n1").recall("job")
    assert elect(cluster, slot="7").verdict is second


@pytest.mark.parametrize("is_run", [False, True])
def test_an_election_needs_the_demanded_votes_and_waits_for_them_only_if_it_should_retry(simulated, is_run):
    cluster = simulated(3)
    cluster.kill("n3")
    cluster.at(30, cluster.heal)
    options = {"quorum_func": lambda voters: voters, "checks_eligibility": not is_run}
    assert elect(cluster, **options).verdict is Verdict.NO_QUORUM
    assert elect(cluster, retry=True, **options).verdict is Verdict.WON


def test_an_election_leaves_the_bootstrap_to_a_large_group_whose_tags_arrive_late(scripted_group):
    group = scripted_group(0, 10)
    group.tags = {node: {"auto": "", "expects": 0} for node in group.voters()}
    group.on_ask = lambda _: group.tags.clear()
    with pytest.raises(FoundingRefused, match="too little time is left"):
        elect_role(group.session("n1"), "job", deadline=Deadline(15))


@pytest.mark.parametrize("has_waited", [False, True])
def test_a_bootstrap_with_little_time_left_is_refused_only_after_a_wait(simulated, monkeypatch, has_waited):
    waits = iter([has_waited])
    monkeypatch.setattr(steps, "wait_for_group_start", lambda *_: next(waits, False))
    with pytest.raises(FoundingRefused, match="too little time") if has_waited else nullcontext():
        assert elect_role(simulated(0, 3).session("n1"), "job", deadline=Deadline(5)).verdict is Verdict.WON


@pytest.mark.parametrize(("notes_holder", "notes"), [(True, 1), (False, 0)])
def test_a_loss_gives_the_holders_reason_only_on_request(simulated, monkeypatch, notes_holder, notes):
    add_holder_note = Mock()
    monkeypatch.setattr(steps, "add_holder_note", add_holder_note)
    cluster = simulated(3)
    elect(cluster)
    request = ElectionRequest("job", notes_holder=notes_holder)
    assert steps.run_election(cluster.session("n2"), request, Deadline(5)).error.holder == "n1"
    assert add_holder_note.call_count == notes


def test_reading_a_held_role_counts_as_one_round_trip(simulated):
    cluster = simulated(3)
    elect(cluster)
    assert elect(cluster).round_trips == 1
