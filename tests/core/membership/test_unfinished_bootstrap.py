"""What `polity doctor`, `polity dissolve` and the next attempt make of an interrupted bootstrap."""

import pytest

from polity_cli.core.membership.bootstrap import bootstrap_cluster
from polity_cli.core.membership.dissolve import take_inventory
from polity_cli.doctor.finding import FAIL, WARN
from polity_cli.doctor.voter_list import check_voter_list
from polity_cli.errors import FoundingRefused
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.bootstraps import accept
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.voter_lists import voter_id

FIRST, LATE = ["n1", "n2", "n3"], ["n4", "n5", "n6"]


@pytest.fixture
def group(simulated):
    cluster = simulated(0, 6)
    accept(cluster, cluster.record_of(FIRST), FIRST)
    return cluster


def diagnosis(group):
    (finding,) = check_voter_list(group.session("n4"), True, {}, 5)
    return finding


def may_dissolve(group, node):
    return take_inventory(group.session(node), deadline=Deadline(15)) is not None


def bootstrap(group):
    return bootstrap_cluster(group.session("n4"), deadline=Deadline(15))[0]


def replace_ledger(group, node):
    group.add(node, MemoryLedger(voter_id(10 + int(node[1:]))))


def test_a_bootstrap_that_can_finish_is_neither_disturbed_nor_abandoned(group):
    before = [ledger.me() for ledger in group.ledgers()]
    assert diagnosis(group).level == WARN
    assert not may_dissolve(group, "n1")
    assert [ledger.me() for ledger in group.ledgers()] == before
    assert bootstrap(group) == group.record_of(FIRST)


def test_a_dead_tagged_node_blocks_it_but_is_no_reason_to_abandon_it(group):
    group.kill("n6")
    with pytest.raises(FoundingRefused, match=r"no answer from n6 \(failed\)") as caught:
        bootstrap(group)
    finding = diagnosis(group)
    assert (finding.level, finding.text) == (FAIL, str(caught.value))
    assert not may_dissolve(group, "n1")
    group.status["n6"] = None
    assert bootstrap(group) == group.record_of(FIRST)


def test_doctor_only_warns_before_the_first_attempt(simulated):
    cluster = simulated(0, 6)
    cluster.kill("n6")
    assert diagnosis(cluster).level == WARN


def test_a_failed_voter_is_first_removed_from_serf(group):
    group.kill("n3")
    assert "`serf force-leave -prune n3`, then `polity dissolve` on n1, n2." in diagnosis(group).advice


def test_a_bootstrap_is_not_abandoned_once_a_node_uses_its_list(group):
    group.enter(group.record_of(FIRST), "n2")
    group.kill("n3")
    assert not may_dissolve(group, "n1")


@pytest.mark.parametrize("obstacle", ["left", "forgotten", "new ledger", "second list"])
def test_dissolving_the_listed_nodes_removes_the_obstacle(group, obstacle):
    if obstacle == "new ledger":
        replace_ledger(group, "n3")
    elif obstacle == "second list":
        accept(group, group.record_of(LATE, b"polity-2"), LATE)
    else:
        group.kill("n3")
        group.status["n3"] = "left" if obstacle == "left" else None
    nodes = [node for node in group.voters() if may_dissolve(group, node)]
    assert nodes in ([FIRST, LATE] if obstacle == "second list" else [["n1", "n2"]])
    while nodes:
        with pytest.raises(FoundingRefused, match="cannot finish") as caught:
            bootstrap(group)
        finding = diagnosis(group)
        assert (finding.level, finding.advice) == (FAIL, caught.value.hint)
        assert f"run `polity dissolve` on {', '.join(nodes)}." in finding.advice
        assert may_dissolve(group, nodes[0])
        replace_ledger(group, nodes.pop(0))
    assert bootstrap(group)
