"""In a large group, waiting for other agents and asking only a few nodes never get in the way."""

import logging
from pathlib import Path

import pytest

from polity_cli.core.client.first_list import AUTOMATIC_SUFFIX
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import ReconcileSettings
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.messages import Read
from polity_cli.core.consensus.operation import Verdict
from polity_cli.core.membership.reconcile import reconcile
from polity_cli.core.membership.voter_watch import VoterWatch
from polity_cli.core.operations.voter_list import fetch_voter_list
from polity_cli.errors import FoundingRefused
from polity_cli.system.clock import Deadline
from tests.proofs.simulation.group_start import NODES, new_group
from tests.proofs.simulator.elections import elect_role
from tests.proofs.simulator.voter_lists import MAJORITY

FIRST, LAST = NODES[0], NODES[-1]


@pytest.fixture
def group():
    """Twenty nodes whose agents answer, but do nothing by themselves."""
    with new_group(1) as made:
        made.down.clear()
        yield made


def enter_first_list(group, nodes=NODES):
    group.enter(group.record_of(nodes, b"first" + AUTOMATIC_SUFFIX, MAJORITY), *nodes)
    group.sleep(2)


def elect(group, timeout_s=15):
    """Return the verdict or error of an election, and its simulated duration."""
    group.sleep(2)
    started_s = group.now_s
    (result,) = group.run_on(
        [LAST], lambda session: elect_role(session, "a", deadline=Deadline(timeout_s)).verdict
    )
    return result, group.now_s - started_s


@pytest.mark.parametrize(("expect", "wait_s"), [(0, 0), (11, 20)])
def test_an_election_bootstraps_if_no_agent_does(group, expect, wait_s):
    group.expect = expect
    result, took_s = elect(group, 30)
    assert result is Verdict.WON
    assert wait_s < took_s < wait_s + 5


def test_an_election_that_began_before_all_agents_waits_for_the_trim(group):
    group.down.update(NODES)
    enter_first_list(group, NODES[:-1])
    group.at(group.now_s + 3, group.show_tags_at_once, NODES)
    result, took_s = elect(group)
    assert (result, took_s > 10) == (Verdict.WON, True)


def test_a_command_without_the_ledger_waits_for_the_trim_without_asking_all(group):
    Path(group.ledger(LAST).path).unlink()
    group.at(group.now_s + 4, group.enter, group.record_of(NODES, b"first" + AUTOMATIC_SUFFIX, MAJORITY))
    asked = set()
    group.at(group.now_s + 11, lambda: asked.update(group.contacts[LAST]))
    assert elect(group)[0] is Verdict.WON
    assert asked == {LAST}


def test_a_list_that_is_never_trimmed_delays_no_election(group):
    enter_first_list(group)
    result, took_s = elect(group)
    assert (result, took_s < 2) == (Verdict.WON, True)


def test_an_election_reports_the_failed_node_that_blocks_the_bootstrap(group):
    group.sleep(2)
    group.kill("n07")
    error, _ = elect(group)
    assert isinstance(error, FoundingRefused)
    assert "n07 (failed)" in str(error)


@pytest.mark.slow
def test_a_blocked_bootstrap_points_to_the_log_of_the_first_agent(group, caplog):
    caplog.set_level(logging.WARNING)
    group.sleep(2)
    group.down.add("n07")
    group.start_agents([LAST])
    group.at(group.now_s + 4, group.start_agents, [FIRST])
    error, _ = elect(group)
    assert f"`polity agent` on {FIRST}" in error.hint
    group.sleep(60)
    assert sum(f"`polity agent` on {FIRST}" in message for message in caplog.messages) == 1


@pytest.mark.parametrize(("silent", "asked"), [(1, 3), (3, 6), (6, 20)])
def test_a_new_node_asks_more_nodes_if_the_first_are_silent(group, silent, asked):
    enter_first_list(group, NODES[:-1])
    group.down.update(NODES[:silent])
    assert group.run_on([LAST], lambda session: fetch_voter_list(session, Deadline(15))) == [None]
    assert group.record_on(LAST) == group.record_on(FIRST)
    assert len(group.contacts[LAST]) == asked


def test_the_trim_reads_only_the_drains_that_exist_and_keeps_those_nodes(group):
    enter_first_list(group)
    with group.without(FIRST):
        group.run_on([LAST], lambda session: session.elect(mark_of(LAST)))
        group.sleep(1)

    def trim(session):
        return reconcile(session, ReconcileSettings(), state_dir=group.folder, wait=session.stop.wait)

    assert group.run_on([FIRST], trim) == [True]
    voters = {entry.node for entry in group.record_on(FIRST).voters}
    assert (len(voters), LAST in voters) == (5, True)
    read = {message.role for message in group.sent if isinstance(message, Read)}
    assert read & set(map(mark_of, NODES)) == {mark_of(LAST)}


@pytest.mark.parametrize(("voters", "watched"), [(5, 4), (20, 0)])
def test_voters_do_not_watch_one_another_before_the_trim(group, monkeypatch, voters, watched):
    monkeypatch.setattr(Session, "has_agent", True)
    asked = set()
    monkeypatch.setattr(VoterWatch, "_find_faults", lambda _, session, nodes: asked.update(nodes) or {})
    enter_first_list(group, NODES[:voters])
    assert group.run_on([FIRST], VoterWatch(group.client(FIRST), lambda: None)._check) == [None]
    assert len(asked) == watched
