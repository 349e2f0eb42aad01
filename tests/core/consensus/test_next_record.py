"""Choosing the next voter record: with no change, an already accepted record, or a competing change."""

import pytest

from polity_cli.core.client import queries
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import reconfiguration
from polity_cli.core.consensus.operation import Purpose
from polity_cli.core.consensus.reconfiguration_state import ReconfigurationVerdict as Verdict
from polity_cli.core.wire import voter_list_codec
from polity_cli.system.clock import Deadline
from tests.core.consensus.changes import die_after
from tests.proofs.simulator.calls import PATIENT_S, Died, alter, ask, holds
from tests.proofs.simulator.cluster import bootstrapped, unreliable, voter_set
from tests.proofs.simulator.network import Seeded


@pytest.mark.parametrize("wanted", ["nothing", "the present voters"])
def test_a_quorum_must_confirm_that_there_is_nothing_to_do(wanted: str) -> None:
    cluster, record = bootstrapped(3)
    target = None if wanted == "nothing" else record.current
    assert alter(cluster, record, target).verdict is Verdict.NOTHING
    assert all(isinstance(message, m.Read) for message in cluster.sent)
    assert cluster.sent
    cluster.down.update({"n2", "n3"})
    assert alter(cluster, record, target, timeout_s=3.0).verdict is Verdict.NO_QUORUM


def test_a_node_that_missed_a_change_does_not_rely_on_its_own_voter_list() -> None:
    cluster, record = bootstrapped(4)
    cluster.down.add("n4")
    assert alter(cluster, record, voter_set(1, 2, 3)).verdict is Verdict.CHANGED
    cluster.down = {"n1", "n2", "n3"}
    alone = alter(cluster, record, record.current, node="n4", timeout_s=3.0)
    assert alone.verdict is Verdict.NO_QUORUM
    cluster.down.clear()
    assert alter(cluster, record, record.current, node="n4").verdict is Verdict.OVERTAKEN


def test_a_node_with_no_change_of_its_own_commits_a_pending_voter_list() -> None:
    cluster, record = bootstrapped(3, 4)
    die_after(cluster, 3)  # prepare, offer, accept
    with pytest.raises(Died):
        alter(cluster, record, voter_set(1, 2, 3, 4))
    assert all(ledger.me().epoch < 2 for ledger in cluster.ledgers())
    outcome = alter(cluster, record, None, node="n2")
    assert (outcome.verdict, outcome.voter_list.voter_sets) == (Verdict.CHANGED, (voter_set(1, 2, 3, 4),))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_two_changes_at_once_happen_one_after_the_other(seed: int) -> None:
    cluster, record = bootstrapped(3, 6, seed=seed)
    cluster.faults = unreliable(0.1, 0.1, 0.2, 0.5)
    ask(cluster, record, Purpose.ELECT, "n1")
    targets = [voter_set(1, 2, 3, 4), voter_set(4, 5, 6)]
    begun = reconfiguration.start(
        record, targets[1], node="n2", alive=None, now_s=0.0, rng=Seeded(99), codec=voter_list_codec
    )
    stray = begun.send  # the prepare of another node, which arrives again and again
    asked = 0

    def rival(message: m.Query) -> None:
        nonlocal asked
        asked += 1
        if asked % 5 == 0 and asked < 40:
            for prepare in stray:
                for node in ("n1", "n2", "n3"):
                    cluster.send_query(node, prepare)

    cluster.on_ask = rival
    for at, target in enumerate(targets):
        known = queries.learn_voter_list(cluster.broadcaster(), deadline=Deadline(PATIENT_S))
        assert known is not None
        outcome = alter(cluster, known, target, node=f"n{at + 1}")
        while outcome.verdict is not Verdict.CHANGED or outcome.voter_list.voter_sets != (target,):
            outcome = alter(cluster, outcome.voter_list, target)
    cluster.faults = ()
    cluster.kill("n1", "n2", "n3")
    assert holds(ask(cluster, outcome.voter_list, Purpose.QUERY, "n4")) == ("n1", 1)


def test_an_accepted_voter_list_is_completed_before_the_requested_one() -> None:
    cluster, record = bootstrapped(3, 6)
    # The first node dies when only one voter has accepted its record.
    heard = 0

    def on_ask(message: m.Query) -> None:
        nonlocal heard
        if isinstance(message, m.Accept):
            cluster.down.update({"n2", "n3"})
            heard += 1
        elif heard:
            raise Died

    cluster.on_ask = on_ask
    with pytest.raises(Died):
        alter(cluster, record, voter_set(1, 2, 3, 4))
    cluster.heal()
    outcome = alter(cluster, record, voter_set(4, 5, 6), node="n2")
    assert (outcome.verdict, outcome.voter_list.voter_sets) == (Verdict.CHANGED, (voter_set(1, 2, 3, 4),))
