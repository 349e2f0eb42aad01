"""What the agents have heard from a node outweighs Serf's view that it is gone."""

from math import inf

import pytest

from polity_cli.core.client import sightings
from polity_cli.core.transport.sightings import CONTACTS, KEPT_S, LAST_WIN, Sightings
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.groups import scripted_group as scripted_group
from tests.proofs.simulator.voter_lists import voter_id

OLD, NEW = "192.0.2.1", "192.0.2.2"


def greeted(members):
    """At time 100, n1 greets from its new address, and reports a win at time 99."""
    seen = Sightings()
    seen.observe(members, 100)
    seen.record("n1", NEW, 99, 100)
    return seen


def test_an_unknown_node_has_neither_won_nor_been_heard():
    assert greeted({}).win_age_s("n2", 101) == inf
    assert not greeted({}).is_heard_despite_serf("n2", 101)


@pytest.mark.parametrize("members", [{}, {"n1": OLD}])
def test_a_win_counts_for_a_minute_while_serf_ignores_the_node(members):
    seen = greeted(members)
    seen.observe({}, 101)
    assert seen.win_age_s("n1", 130) == 31
    seen.observe({}, 101 + KEPT_S)
    assert seen.win_age_s("n1", 101 + KEPT_S) == inf


@pytest.mark.parametrize("members", [{}, {"n1": NEW}])
def test_a_win_does_not_protect_a_node_that_serf_has_seen_fail_since(members):
    seen = greeted(members)
    seen.observe({"n1": NEW}, 101)
    assert seen.win_age_s("n1", 102) == 3
    seen.observe({}, 103)
    assert seen.win_age_s("n1", 104) == inf


def test_a_win_does_not_count_if_the_agent_could_have_missed_a_failure():
    assert greeted({"n1": NEW}).win_age_s("n1", 110) == inf


def test_a_node_that_serf_ignores_is_heard_until_two_greetings_are_missing():
    assert greeted({}).is_heard_despite_serf("n1", 110)
    assert not greeted({}).is_heard_despite_serf("n1", 115)
    assert not greeted({"n1": NEW}).is_heard_despite_serf("n1", 101)


@pytest.fixture
def group(scripted_group):
    return scripted_group(5, 6)


@pytest.fixture
def session(group):
    made = group.session("n1")
    made.voter_list()
    made.members()
    return made


@pytest.mark.parametrize(
    ("ages", "has_won"),
    [
        ({"n1": inf, "n2": None, "n3": 30.0}, True),
        ({"n1": inf, "n2": None, "n3": 31.0}, False),
        ({"n5": 1.0, "n6": 1.0}, False),
        ({}, False),
    ],
)
def test_one_other_voter_of_a_quorum_is_enough_to_confirm_a_recent_win(group, session, ages, has_won):
    group.answers = {(node, LAST_WIN): {"age_s": age_s} for node, age_s in ages.items()}
    assert sightings.has_won_within(session, "n5", 30, Deadline(15)) is has_won


def test_only_a_link_that_stays_broken_is_reported(group, session):
    group.answers = {(node, CONTACTS): {"unreachable": ["n3", "n6"]} for node in ("n1", "n2")}
    group.at(group.now_s + 0.5, group.answers.update, {("n1", CONTACTS): {}})
    assert sightings.unreachable_voters(session, ["n1", "n2", "n3"]) == {"n2": ["n3"]}


@pytest.mark.parametrize(("witness", "heard"), [("n2", {"n5"}), ("n1", set()), ("n4", set()), ("n6", set())])
def test_a_second_opinion_must_come_from_another_voter_that_is_not_in_doubt(group, session, witness, heard):
    group.answers[witness, CONTACTS] = {"heard": ["n3", "n5"]}
    assert sightings.heard_by_voters(session, group.record, ["n4", "n5"]) == heard


def test_a_quorum_includes_voters_that_are_only_heard_but_none_that_has_lost_its_ledger(group, session):
    answers = {"n1": voter_id(1), "n2": voter_id(2)}
    assert sightings.is_quorum_heard(session, group.record, answers) is False
    group.answers["n2", CONTACTS] = {"heard": ["n3"]}
    assert sightings.is_quorum_heard(session, group.record, answers) is True
    assert sightings.is_quorum_heard(session, group.record, answers | {"n3": b"new-disk"}) is False


def test_only_contacts_since_the_start_of_a_check_count(group, session, monkeypatch):
    started_s, counted_since = group.now_s, []

    def ask_agents(nodes, topic, body, deadline):
        counted_since.append(group.now_s - body["fresh_s"])
        return [("n2", {})]

    monkeypatch.setattr(group, "ask_agents", ask_agents)
    sightings.heard_by_voters(session, group.record, ["n5"])
    assert min(counted_since) == pytest.approx(started_s)


def test_a_hung_agent_leaves_time_to_ask_the_others_again(group, session, monkeypatch):
    answers = [{"unreachable": ["n3"]}, {}]

    def ask_agents(nodes, topic, body, deadline):
        yield "n1", answers.pop(0)
        if "n2" in nodes:
            group.sleep(deadline.left_s())

    monkeypatch.setattr(group, "ask_agents", ask_agents)
    assert not sightings.unreachable_voters(session, ["n1", "n2", "n3"])
