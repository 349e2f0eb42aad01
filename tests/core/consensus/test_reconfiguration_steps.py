"""How a voter change sends its records, waits for competing changes, and finishes."""

from types import SimpleNamespace

import pytest

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.operation import Verdict as Ended
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationPhase as Phase
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.consensus.reconfiguration_steps import back_off, finish
from polity_cli.core.wire import voter_list_codec
from tests.core.consensus.changes import GROWING, kinds
from tests.proofs.simulator.calls import alter, ask, holds
from tests.proofs.simulator.cluster import bootstrapped, voter_set


@pytest.mark.slow
def test_a_change_of_a_hundred_voters_takes_two_messages_for_each_voter_list() -> None:
    cluster, record = bootstrapped(100)
    assert ask(cluster, record, Purpose.ELECT, "n1").verdict is Ended.WON
    cluster.sent.clear()
    outcome = alter(cluster, record, voter_set(*range(1, 100)))
    assert (outcome.verdict, len(outcome.voter_list.voters)) == (Verdict.CHANGED, 99)
    assert (kinds(cluster)["Delta"], kinds(cluster)["Offer"]) == (4, 0)
    assert holds(ask(cluster, outcome.voter_list, Purpose.QUERY, "n2")) == ("n1", 1)


def test_voters_that_cannot_use_a_delta_get_the_pages_once() -> None:
    cluster, record = bootstrapped(60, 64)
    outcome = alter(cluster, record, voter_set(*range(1, 65)))
    assert (outcome.verdict, outcome.voter_list.current.n) == (Verdict.CHANGED, 64)
    assert all(cluster.ledger(f"n{n}").me().epoch == 3 for n in range(1, 65))
    pages = len(
        voter_list_codec.pages(voter_list_codec.encode_record(record.joint_with(voter_set(*range(1, 65)))))
    )
    offers = [message for message in cluster.sent if isinstance(message, m.Offer)]
    assert pages > 1
    assert len(offers) == pages


def test_the_wait_for_a_competing_change_doubles_up_to_a_limit():
    rng = SimpleNamespace(jitter=lambda: 1.0)
    waits = [
        back_off(GROWING.with_proposal(attempts=count), 100.0, rng).state.wake_at_s for count in range(1, 5)
    ]
    assert waits == [102.0, 104.0, 108.0, 108.0]


@pytest.mark.parametrize("proposed", [False, True])
def test_a_superseded_change_may_take_effect_only_if_it_has_proposed_its_voter_list(proposed):
    assert (
        finish(GROWING.with_proposal(is_sent=proposed), Verdict.OVERTAKEN).state.outcome.may_take_effect
        is proposed
    )


def test_voters_are_reported_as_unresponsive_only_if_they_had_time_and_are_needed():
    def silent(verdict, asks, **state):
        return finish(GROWING._replace(**state).with_asking(asks=asks), verdict).state.outcome.silent

    assert silent(Verdict.NO_QUORUM, asks=2) == ("n0", "n1", "n2")
    assert silent(Verdict.NO_QUORUM, asks=1) == ()
    assert silent(Verdict.NO_QUORUM, asks=2, phase=Phase.YIELD) == ()
    assert silent(Verdict.NOTHING, asks=2) == ()
