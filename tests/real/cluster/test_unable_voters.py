"""A spare replaces a voter that Serf shows as alive, but that cannot vote."""

import sqlite3
import time
from contextlib import closing
from dataclasses import replace

import pytest

from polity_cli.core.voter.ledger import ledger_path
from polity_cli.devcluster import DevNode
from tests.real.cluster.autoscaling import record_of, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import ask, ok
from tests.real.cluster.unable_voters import (
    GRACE_S,
    IMPATIENT_AGENT,
    impatient_options,
    logs_of,
    query_count,
    wait_for_log,
)
from tests.support import disks

pytestmark = pytest.mark.slow
SILENT = "its polity agent does not answer"
ALL_TURNS_S = 15
"""Long enough for each agent to make a change, if it wanted to."""


@pytest.fixture
def group(cluster, tmp_path):
    return cluster(3, **impatient_options(tmp_path))


def bootstrap(group):
    wait_for_agents(group)
    ok(ask(group["n2"], "found", "--expect", "3", "--wait"))
    ok(ask(group["n2"], "elect", "report"))


def add_spare(group):
    spare = group.add_node()
    wait_for_voters(spare, "n1 n2 n3")
    return spare


def restart(node, *options, **env):
    command = (*IMPATIENT_AGENT, *options)
    node.settings = replace(node.settings, agent_command=command, env={**node.settings.env, **env})
    node.kill_voter()
    node.start_voter()


def fill_disk(node):
    disks.fill(node.state_dir)


def damage_ledger(node):
    """Zero the page with the roles, under the running agent."""
    path = ledger_path(str(node.state_dir), "polity", node.name)
    with open(path, "r+b", buffering=0) as file, closing(sqlite3.connect(path, timeout=30)) as ledger:
        [(page,)] = ledger.execute("SELECT rootpage FROM sqlite_master WHERE name = 'register'")
        [(size,)] = ledger.execute("PRAGMA page_size")
        [(version,)] = ledger.execute("PRAGMA user_version")
        ledger.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        file.seek((page - 1) * size)
        file.write(bytes(size))
        ledger.execute(f"PRAGMA user_version = {version}")  # a commit makes the agent drop its cache


def check_swap(group, disable, reason):
    """n1 fails, because it has the first turn to change the voter list."""
    bootstrap(group)
    add_spare(group)
    n1, n2, n3, n4 = group.nodes
    disable(n1)
    ok(ask(n2, "elect", "other"))
    wait_for_voters(n4, "n2 n3 n4")
    wait_for_log([n2, n3], reason)
    wait_for_log([n2, n3], "n1 is no longer a voter")
    n3.kill_voter()
    assert ask(n4, "who", "report", "--wait").data["holder"] == "n2"


@pytest.mark.release
def test_a_frozen_agent_is_replaced(group):
    check_swap(group, DevNode.pause_voter, SILENT)


def test_a_voter_with_a_full_disk_is_replaced(group):
    with disks.small_disk(group["n1"]):
        check_swap(group, fill_disk, "is full")


def test_a_voter_with_a_damaged_ledger_is_replaced(group):
    check_swap(group, damage_ledger, "is damaged")


@pytest.mark.release
def test_a_voter_with_a_hung_disk_is_replaced(group, tmp_path):
    restart(group["n1"], **disks.stallable(tmp_path))
    check_swap(group, disks.stall, "its disk hangs")


@pytest.mark.release
def test_a_voter_whose_serf_has_restarted_without_the_agent_is_replaced(group):
    def restart_only_serf(node):
        node.kill()
        node.spawn_serf()

    check_swap(group, restart_only_serf, SILENT)


def test_a_dead_agent_is_logged_and_stays_on_the_list_until_there_is_a_spare(group):
    bootstrap(group)
    n1, n2, n3 = group.nodes
    n3.kill_voter()
    wait_for_log([n1], "n3 has been unable to vote")
    wait_for_log([n1], "no more voters may fail: 2 of 3 are needed, and n3 cannot vote")
    n3.start_voter()
    wait_for_log([n1], "n3 can vote again")
    n2.kill_voter()
    wait_for_log([n1], "n2 has been unable to vote")
    assert record_of(n1).epoch == 1
    wait_for_voters(group.add_node(), "n1 n3 n4")


@pytest.mark.parametrize("direct", ["true", pytest.param("false", marks=pytest.mark.release)])
def test_an_idle_group_sends_no_queries(group, tmp_path, direct):
    bootstrap(group)
    n1, _, n3 = group.nodes
    if direct == "false":
        (config := tmp_path / "indirect.toml").write_text("[direct]\nenabled = false")
        restart(n3, POLITY_CONFIG=str(config))
        time.sleep(ALL_TURNS_S)
    before = query_count(n1), logs_of(group.nodes).count("unable to vote")
    time.sleep(2 * GRACE_S)
    assert (query_count(n1), logs_of(group.nodes).count("unable to vote")) == before


@pytest.mark.release
def test_a_drained_voter_keeps_its_vote(group):
    bootstrap(group)
    add_spare(group)
    n1, _, n3, _ = group.nodes
    ok(ask(n3, "drain"))
    n3.kill_voter()
    wait_for_log([n1], "n3 has been unable to vote")
    time.sleep(ALL_TURNS_S)
    assert record_of(n1).epoch == 1
    ask(n1, "undrain", "n3")
    wait_for_voters(n1, "n1 n2 n4")


def start_in_zones(group):
    """The only spare is in the zone of n1, so zone balancing prefers n3."""
    for node, zone in zip(group.nodes, "abc", strict=True):
        restart(node, "--zone", zone)
    bootstrap(group)
    group.settings = replace(group.settings, agent_command=(*IMPATIENT_AGENT, "--zone", "a"))


@pytest.mark.release
def test_zone_balancing_does_not_return_the_vote_at_once(group):
    start_in_zones(group)
    n3, n4 = group["n3"], add_spare(group)
    n3.kill_voter()
    wait_for_voters(n4, "n1 n2 n4")
    n3.start_voter()
    wait_for_voters(n3, "n1 n2 n4")
    time.sleep(ALL_TURNS_S)
    assert record_of(n4).epoch == 3
