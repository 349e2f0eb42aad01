"""What `polity doctor` reports about the voters, on the simulated network."""

from contextlib import nullcontext

import pytest

from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.voter_list import Enrolled, first_record
from polity_cli.core.membership.voters import read_voter_status
from polity_cli.doctor.finding import FAIL, OK, WARN
from polity_cli.doctor.voter_list import check_voter_list
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import voter_id


def findings(cluster, node, others=None, forgotten=()):
    """The findings on a node, by check. Its Serf has forgotten some nodes."""
    cluster.status |= dict.fromkeys(forgotten)
    return {found.check: found for found in check_voter_list(cluster.session(node), True, others or {}, 5)}


def test_an_isolated_node_is_told_to_join_and_not_to_remove_the_others(simulated):
    cluster = simulated(3)
    cluster.kill("n2", "n3")
    found = findings(cluster, "n1", forgotten=("n2", "n3"))
    assert found["alone"].level == FAIL
    assert "serf join" in found["alone"].advice
    assert "forgotten voters" not in found


def test_an_isolated_node_with_a_new_disk_is_not_told_to_bootstrap_again(simulated):
    cluster = simulated(3, 4)
    cluster.kill("n1", "n2", "n3")
    found = findings(cluster, "n4", forgotten=("n1", "n2", "n3"))
    assert "join it instead" in found["electorate"].advice


def test_a_voter_that_serf_has_forgotten_is_reported(simulated):
    cluster = simulated(4)
    cluster.kill("n4")
    found = findings(cluster, "n1", forgotten=("n4",))
    assert found["forgotten voters"].level == WARN
    assert "polity voters remove n4" in found["forgotten voters"].advice
    assert "no answer from n4 (unknown to Serf)" in found["quorum"].text


def test_a_single_voter_is_advised_to_add_more_voters(simulated):
    cluster = simulated(0, 1)
    cluster.enter(first_record(b"polity-1", [Enrolled(voter_id(1), "n1")], QuorumPercentage(0.5, 1)), "n1")
    assert findings(cluster, "n1")["quorum"].advice == "run 3 voters or more"


@pytest.mark.parametrize(("dead", "can_replace"), [(("n5",), True), (("n3", "n4", "n5"), False)])
def test_a_renamed_node_may_take_the_place_of_its_old_name_if_there_is_a_quorum(simulated, dead, can_replace):
    cluster = simulated(5, 6)
    cluster.kill(*dead)
    advice = findings(cluster, "n6", ["n5"])["enrolment"].advice
    assert "restore its old name" in advice
    assert ("polity voters replace n5 n6" in advice) == can_replace


def test_a_renamed_node_that_is_already_a_voter_is_told_to_remove_its_old_name(simulated):
    cluster = simulated(4)
    cluster.kill("n3")
    found = findings(cluster, "n4", ["n3", "n2"])
    assert found["former name"].advice == "if so, run `polity voters remove n3`"


@pytest.mark.parametrize("status", ["left", "failed"])
def test_a_voter_that_has_left_is_reported_even_if_more_failures_are_tolerated(simulated, status):
    cluster = simulated(5)
    cluster.kill("n5")
    cluster.status["n5"] = status
    advised = [found.text for found in findings(cluster, "n1").values() if "voters sync" in found.advice]
    assert advised == (["n5: left Serf, but still on the voter list"] if status == "left" else [])


def test_other_nodes_report_that_a_voter_has_another_disk(simulated):
    cluster = simulated(5)
    cluster.add("n5", MemoryLedger(voter_id(6)))
    found = findings(cluster, "n1")["new ledgers"]
    assert (found.level, found.text[:3]) == (WARN, "n5:")
    assert "polity voters sync" in found.advice
    assert "new ledgers" not in findings(cluster, "n5"), "the check of its enrolment reports it"


def test_live_but_unresponsive_voters_are_not_reported_as_missing(simulated):
    cluster = simulated(3)
    cluster.kill("n1", "n2", "n3")
    cluster.status |= {"n1": "alive", "n2": "alive", "n3": "failed"}
    found = findings(cluster, "n1")["electorate"]
    assert found.level == FAIL
    assert found.advice.startswith("Serf shows these voters alive: n1, n2. They may be overloaded")


@pytest.mark.parametrize(
    ("dead", "level", "margin", "text"),
    [
        ((), OK, 1, "3 of 3 old voters answer"),
        (("n5",), WARN, 0, "2 of 3 new voters answer"),
        (("n4", "n5"), FAIL, -1, "1 of 3 new voters answer, the quorum is 2, no answer from n4 (failed), n5"),
        (("n1", "n2"), FAIL, -1, "1 of 3 old voters answer"),
    ],
)
def test_during_a_change_doctor_and_voters_report_the_weaker_voter_set(simulated, dead, level, margin, text):
    cluster = simulated(0, 5)
    stable = first_record(b"polity-1", voter_set(1, 2, 3).voters, QuorumPercentage(0.5, 1))
    joint = stable.joint_with(voter_set(3, 4, 5, rule=stable.current.rule))
    cluster.enter(joint, "n1", "n2", "n3", "n4", "n5")
    cluster.kill(*dead)
    found = findings(cluster, "n3")["quorum"]
    assert (found.level, found.text[: len(text)]) == (level, text)
    assert read_voter_status(cluster.session("n3"), deadline=Deadline(5)).quorum_margin == margin
    # The status and `/ready` rely on reads, so those must fail in the same cases.
    with pytest.raises(NoQuorum, match="both the old and the new voters") if margin < 0 else nullcontext():
        cluster.session("n3").tenure_of("ready", deadline=Deadline(5))
    with pytest.raises(NoQuorum, match="both the old and the new voters") if margin < 0 else nullcontext():
        cluster.session("n3").holders(deadline=Deadline(5))
