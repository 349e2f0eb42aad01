"""Which change to the voter list is due in each situation."""

import random

import pytest

from polity_cli.core.config.settings import ReconcileSettings, load
from polity_cli.core.consensus.quorum import QuorumPercentage
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.absences import VoterMemory
from polity_cli.core.membership.placement import NodePosition, positions_of
from polity_cli.core.membership.policy import Absence, VoterFacts, next_change
from polity_cli.core.membership.readiness import why_not_ready
from polity_cli.core.transport.port import Node
from polity_cli.errors import BadConfiguration
from tests.proofs.simulation.voter_list import permanent_policy
from tests.proofs.simulator.cluster import voter_set
from tests.proofs.simulator.voter_lists import POLITY, voter_id

DEFAULTS = ReconcileSettings()


def names(digits):
    return frozenset(f"n{digit}" for digit in digits)


def facts_of(
    listed,
    alive,
    *,
    gone_s=10,
    status="failed",
    min_votes=2,
    permanent="",
    leaving="",
    drained="",
    rebooting="",
    trim=False,
    zones="",
    last_resort=False,
):
    """Each string has one digit per node, except that `zones` has a letter or "-" for n1, n2 and so on."""
    return VoterFacts(
        voter_set(*map(int, listed), rule=QuorumPercentage(0.5, min_votes)),
        responding={f"n{digit}": voter_id(int(digit)) for digit in alive},
        candidates=sorted(names(alive)),
        absent=dict.fromkeys(names(listed) - names(alive), Absence(status, gone_s)),
        replaceable=names(listed + alive) - names(permanent),
        leaving=names(leaving),
        drained=names(drained + rebooting),
        rebooting=names(rebooting),
        may_trim=trim,
        may_shrink_to_one=last_resort,
        positions={f"n{number}": NodePosition(zone.strip("-")) for number, zone in enumerate(zones, 1)},
    )


def result(facts, settings=DEFAULTS, policy=next_change):
    change = policy(facts, settings)
    voters = change.applied_to(facts.voters) if change else facts.voters
    return "".join(sorted(entry.node[1] for entry in voters.voters))


def last_resort(listed, alive, leaving, min_votes=1, **options):
    return facts_of(listed, alive, leaving=leaving, min_votes=min_votes, last_resort=True, **options)


CASES = {
    "additions stop at five": (facts_of("123", "1234567"), "12345"),
    "permanent nodes are always added": (facts_of("12345", "1234567", permanent="7"), "123457"),
    "an addition drops a dead voter at once": (facts_of("123", "124", gone_s=0), "124"),
    "a short absence is tolerated": (facts_of("12345", "12346", gone_s=9), "12345"),
    "a spare replaces a failed voter": (facts_of("12345", "123467"), "12346"),
    "a spare replaces a voter that left": (facts_of("12345", "12346", status="left"), "12346"),
    "a failed permanent voter stays": (facts_of("12345", "12346", permanent="5", gone_s=9999), "12345"),
    "a long list keeps its size": (facts_of("1234567", "12345689"), "1234568"),
    "four shrink to three": (facts_of("1234", "123"), "123"),
    "five stay while one is gone": (facts_of("12345", "1234", gone_s=9999), "12345"),
    "five wait for the grace period": (facts_of("12345", "123", gone_s=899), "12345"),
    "five shrink to three": (facts_of("12345", "123", gone_s=900), "123"),
    "three stay": (facts_of("123", "12", gone_s=9999, min_votes=1), "123"),
    "the stored minimum is respected": (facts_of("12345", "12345", leaving="45", min_votes=3), "1235"),
    "a drained voter stays": (facts_of("12345", "12346", drained="5", gone_s=899), "12345"),
    "a drained voter is replaced in the end": (facts_of("12345", "12346", drained="5", gone_s=900), "12346"),
    "a drained voter is replaced if at risk": (facts_of("123", "124", drained="3"), "124"),
    "four with a drained voter shrink": (facts_of("1234", "123", drained="4"), "123"),
    "a drained voter may restart Serf": (facts_of("1234", "123", drained="4", gone_s=9), "1234"),
    "a rolling reboot keeps the vote": (facts_of("1234", "123", rebooting="4", gone_s=9999), "1234"),
    "a rebooting voter becomes the last one": (last_resort("123", "123", "1", rebooting="3"), "3"),
    "a drained spare is skipped": (facts_of("1234", "123456", drained="5"), "12346"),
    "a drained voter can leave": (facts_of("1234", "1234", drained="4", leaving="4"), "123"),
    "a leaving spare is skipped": (facts_of("12345", "1234567", leaving="16"), "23457"),
    "a leave allows for reboots": (facts_of("12345", "12345", drained="45", leaving="1"), "12345"),
    "a leave keeps the quorum": (facts_of("12345", "123", permanent="45", leaving="1"), "12345"),
    "a trim keeps permanent voters": (facts_of("1234567", "1234567", permanent="7", trim=True), "12347"),
    "a trim removes dead voters first": (facts_of("1234567", "234567", gone_s=0, trim=True), "23456"),
    "a trim keeps all zones": (facts_of("1234567", "1234567", zones="aaaabbc", trim=True), "12567"),
    "a crowded zone gives up votes": (facts_of("12345", "12345678", zones="aaaaabbc"), "12678"),
    "two zones cannot be made safe": (facts_of("12345", "12345678", zones="aaaaabbb"), "12345"),
    "a safe list is not improved": (facts_of("12345", "1234567", zones="aabbcde"), "12345"),
    "a spare of unknown zone is no gain": (facts_of("12345", "123456", zones="aaabb-"), "12345"),
    "zones wait for a missing voter": (facts_of("12345", "12346", zones="aaabbc", gone_s=0), "12345"),
    "a replacement suits the zones": (facts_of("12345", "1234678", zones="aabbca-c"), "12348"),
    "any zone is better than no voter": (facts_of("12345", "12346", zones="aabbca"), "12346"),
    "a second node stays a spare": (facts_of("1", "12", min_votes=1), "1"),
    "a second permanent node is added": (facts_of("1", "12", min_votes=1, permanent="2"), "12"),
    "one voter grows to three": (facts_of("1", "123", min_votes=1), "123"),
    "two voters stay": (facts_of("12", "12", min_votes=1), "12"),
    "the only vote moves": (facts_of("1", "123", min_votes=1, leaving="1"), "2"),
    "a leave first waits for a spare": (facts_of("123", "123", min_votes=1, leaving="1"), "123"),
    "three shrink to one": (last_resort("123", "123", "1"), "2"),
    "a late spare is still preferred": (last_resort("123", "1234", "1"), "234"),
    "a minimum of two forbids one voter": (last_resort("123", "123", "1", min_votes=2), "123"),
    "the last voter responds": (last_resort("123", "13", "1"), "3"),
    "the last voter is not drained": (last_resort("123", "123", "1", drained="2"), "3"),
    "the last voter is the permanent one": (last_resort("123", "123", "1", permanent="3"), "3"),
    "two permanent voters both stay": (last_resort("123", "123", "1", permanent="23"), "123"),
    "not all can leave": (last_resort("123", "123", "123"), "123"),
}


@pytest.mark.parametrize("case", CASES)
def test_each_situation_gives_the_expected_next_voter_list(case):
    facts, expected = CASES[case]
    assert result(facts) == expected


def settings_of(tmp_path, line):
    (tmp_path / "polity.toml").write_text(f"[voters]\n{line}")
    return load(config=str(tmp_path / "polity.toml"), environ={}).reconcile


@pytest.mark.parametrize(
    ("line", "facts", "expected"),
    [
        ("leave_grace_s = 900", facts_of("12345", "12346", status="left", gone_s=899), "12345"),
        ("leave_grace_s = 900", facts_of("123", "124", status="left"), "1234"),
        ("leave_grace_s = 1", facts_of("12345", "123", status="left", gone_s=1), "123"),
        ("strike_failed_after_s = 0", facts_of("12345", "12346", gone_s=9999), "12345"),
        ("strike_failed_after_s = 60", facts_of("12345", "123", gone_s=60), "123"),
        ("leave_grace_s = 1", facts_of("12345", "12346", status="left", drained="5"), "12345"),
        ("strike_failed_after_s = 0", facts_of("1234", "123", drained="4", gone_s=9999), "1234"),
        ("max_voters = 7", facts_of("123", "12345678"), "1234567"),
        ("tend_every_s = 0", facts_of("1234", "12356", leaving="1"), "2345"),
        ("tend_every_s = 0", facts_of("12345", "123456", zones="aaabbc"), "12345"),
        ("tend_every_s = 0", last_resort("12", "12", "1"), "2"),
    ],
)
def test_explicit_settings_apply_to_replaceable_voters(tmp_path, line, facts, expected):
    assert result(facts, settings_of(tmp_path, line)) == expected


@pytest.mark.parametrize("value", ["2", "101", "4.5", "true", '"five"'])
def test_an_invalid_max_voters_is_rejected(tmp_path, value):
    with pytest.raises(BadConfiguration, match="whole number from 3 to 100"):
        settings_of(tmp_path, f"max_voters = {value}")


@pytest.mark.parametrize("address", ["10.0.{}.{}:7946", "fd00:{}::{}:7946", "fd00:{}:a:b:c:d:e:{}:7946"])
def test_addresses_choose_the_spare_but_cause_no_change(address):
    members = [
        Node(f"n{number}", "alive", True, address.format(subnet, number))
        for number, subnet in enumerate("1122113", 1)
    ]
    positions = positions_of(members)
    assert result(facts_of("12345", "1234567")._replace(positions=positions)) == "12345"
    replacing = facts_of("12345", "123467")._replace(positions=positions)
    assert result(replacing) == "12347"
    assert result(replacing._replace(unreported=names("7"))) == "12346"


def test_a_spare_with_a_copied_ledger_is_not_added():
    facts = facts_of("123", "12456")
    copies = {"n4": voter_id(3), "n5": voter_id(6)}
    assert next_change(facts._replace(responding=facts.responding | copies), DEFAULTS) is None


@pytest.mark.parametrize("size", [3, 4, 5, 7])
def test_permanent_voters_follow_the_rules_of_the_previous_release(size):
    rng = random.Random(size)
    everyone = "123456789"
    for _ in range(300):
        alive = "".join(rng.sample(everyone, rng.randint(2, 9)))
        facts = facts_of(
            everyone[:size],
            alive,
            min_votes=rng.randint(1, 3),
            permanent=everyone,
            drained=rng.choice(everyone),
            trim=True,
        )
        absent = {
            node: Absence(rng.choice(["left", "failed"]), rng.choice([0, 60, 900]))
            for node in sorted(facts.absent)
        }
        facts = facts._replace(absent=absent)
        settings = ReconcileSettings(strike_failed_after_s=rng.choice([None, 60]))
        assert result(facts, settings) == result(facts, settings, permanent_policy), facts


def test_the_cluster_is_ready_only_if_any_node_may_be_lost():
    facts = facts_of("123", "123")
    record = VoterList(POLITY, 1, (facts.voters,))
    assert why_not_ready(record, facts.responding, ()) == ""
    assert "n3 is leaving" in why_not_ready(record, facts.responding, ["n3"])
    assert "n3 cannot vote" in why_not_ready(record, facts.responding | {"n3": voter_id(9)}, ())
    assert "n3 is drained" in why_not_ready(record, facts.responding, (), ["n3"])
    assert "changing" in why_not_ready(record.joint_with(voter_set(1, 2, 4)), facts.responding, ())


def test_a_spare_that_was_absent_gets_a_healthy_voters_place_only_after_a_minute(tmp_path):
    def voters_at(now_s, status="alive"):
        memory = VoterMemory(str(tmp_path), "polity", "n1")
        absences = memory.absences([Node("n6", status, True)], [], now_s)
        assert ("n6" in absences.at(now_s)) == (status != "alive")
        return result(facts_of("12345", "123456", zones="aaabbc")._replace(returned=absences.returned(now_s)))

    assert voters_at(0) == "12456"
    voters_at(10, "failed")
    assert [voters_at(now_s) for now_s in (20, 79, 80, 81)] == ["12345", "12345", "12456", "12456"]


def test_a_voter_stays_replaceable_until_it_is_seen_as_permanent(tmp_path):
    def replaceable(*members):
        return VoterMemory(str(tmp_path), "polity", "n1").replaceable(members, ["n2", "n3"])

    assert replaceable(Node("n2", "alive", True, auto="new")) == {"n2"}
    assert replaceable(Node("n2", "alive", False)) == {"n2"}, "Serf has restarted there"
    assert replaceable() == {"n2"}, "Serf has forgotten it"
    assert replaceable(Node("n2", "alive", True)) == set()
    assert replaceable() == set()


def with_unable_n5(listed, alive):
    facts = facts_of(listed, alive)
    absent = {node: absence for node, absence in facts.absent.items() if node != "n5"}
    return facts._replace(absent=absent, unable={"n5": 120})


def test_the_only_spare_replaces_a_voter_that_is_gone_rather_than_one_that_may_be_repaired():
    assert next_change(with_unable_n5("12345", "1236"), DEFAULTS).remove == {"n4"}


@pytest.mark.parametrize(("on_probation", "chosen"), [("6", "n7"), ("7", "n6"), ("67", "n6")])
def test_a_spare_on_probation_is_the_last_choice(on_probation, chosen):
    facts = with_unable_n5("12345", "123467")._replace(on_probation=names(on_probation))
    assert [entry.node for entry in next_change(facts, DEFAULTS).add] == [chosen]


def test_an_unable_voter_stays_if_automatic_changes_are_disabled_or_it_has_just_recovered():
    assert next_change(with_unable_n5("12345", "12346"), DEFAULTS._replace(tend_every_s=0)) is None
    assert next_change(with_unable_n5("12345", "123456"), DEFAULTS) is None
