"""What `polity doctor` reports about the zones of five voters."""

import pytest

from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.quorum_health import quorum_health
from polity_cli.core.transport.port import Node
from polity_cli.doctor.finding import OK, WARN
from polity_cli.doctor.zones import check_zones
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import voter_id


def health_of(answering, *voter_sets):
    answers = {f"n{digit}": voter_id(int(digit)) for digit in answering}
    return quorum_health(VoterList(b"polity-1", 1, voter_sets), answers)


def findings(zones, answering="12345", auto="new", new_voters=()):
    members = [
        Node(f"n{number}", "alive", True, auto=auto, zone=zone.strip("-"))
        for number, zone in enumerate(zones, 1)
    ]
    return list(check_zones(health_of(answering, voter_set(1, 2, 3, 4, 5), *new_voters), members))


def test_a_cluster_without_zones_gets_no_finding():
    assert findings("------") == []


@pytest.mark.parametrize(
    ("arguments", "level", "text", "advice"),
    [
        (["aabbc"], OK, "survives", ""),
        (["aaabbb"], WARN, "zone a would end the quorum: it has 3 voters (n1, n2, n3)", "add nodes"),
        (["aaabbc"], WARN, "zone a", "the agents move votes"),
        (["aaabbc", "12345", ""], WARN, "zone a", "permanent voters"),
        (["aabbc", "1235"], WARN, "zone a", "unreachable voters"),
        (["aab--"], WARN, "n4, n5", "--zone"),
        (["aaAbc"], WARN, "differ only in case, but count as separate zones: A on n3; a on n1, n2", "one"),
        (["aabbcC"], WARN, "C on n6; c on n5", "one spelling"),
        (["AABBc"], OK, "survives", ""),
    ],
)
def test_each_layout_gets_suitable_advice(arguments, level, text, advice):
    (finding,) = findings(*arguments)
    assert finding.level == level
    assert text in finding.text
    assert advice in finding.advice


def test_the_spelling_of_a_terminated_node_is_ignored():
    members = [Node("n1", "alive", True, zone="a"), Node("n2", "left", True, zone="A")]
    assert list(check_zones(health_of("1", voter_set(1, 2, 3)), members)) == []


def test_during_a_change_the_zones_of_the_old_voters_matter_too():
    (finding,) = findings("aaabcdef", "12345678", new_voters=[voter_set(4, 5, 6, 7, 8)])
    assert (finding.level, finding.text[:13]) == (WARN, "losing zone a")
    assert "polity voters sync" in finding.advice


def test_zones_are_not_called_safe_while_the_old_voters_have_no_quorum():
    assert findings("aabbcdef", "45678", new_voters=[voter_set(4, 5, 6, 7, 8)]) == []
