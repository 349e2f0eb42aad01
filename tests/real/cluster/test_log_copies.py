"""The roles' logs survive the replacement of all voters, on real Serf agents."""

import time

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import OPTIONS, TIMEOUT_S, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import ask, ask_all, ok
from tests.support.releases import LATEST, exported, install

pytestmark = pytest.mark.slow


def make_history(node):
    """Return the log of a role with three terms, once any later entry would get another time."""
    ok(ask(node, "elect", "report", "--reason", "the first"))
    ok(ask(node, "resign", "report", "--reason", "the second"))
    ok(ask(node, "pause", "report", "--reason", "the third"))
    time.sleep(2)
    return log_of(node)


def log_of(node, *options):
    return ask(node, "log", "report", *options).data.get("tenures", [])


def reasons(log):
    return [(entry["term"], entry["holder"], entry["reason"]) for entry in log]


def test_the_log_survives_when_five_voters_leave_at_once(cluster):
    made = cluster(5, **OPTIONS)
    old = list(made.nodes)
    wait_for_agents(made)
    expected = make_history(old[0])
    times = {(entry["term"], entry["seen"]) for node in old for entry in log_of(node, "--cached")}
    new = [made.add_node() for _ in range(3)]
    wait_for_agents(made, "[0-9a-f]{8}")

    for answer in ask_all(old, "leave"):
        ok(answer)
    for node in old:
        node.kill()

    wait_for_voters(new[0], "n6 n7 n8")
    for node in new:
        log = log_of(node, "--cached")
        assert reasons(log) == reasons(expected)
        assert {(entry["term"], entry["seen"]) for entry in log} <= times


def test_a_new_voter_copies_the_log_from_the_latest_release(cluster, tmp_path):
    made = cluster(3, **OPTIONS)
    source = exported(LATEST, tmp_path)
    for node in made.nodes:
        install(node, source)
    wait_for_agents(made)
    expected = make_history(made["n1"])
    new = made.add_node()
    wait_for(lambda: reasons(log_of(new, "--cached")) == reasons(expected), TIMEOUT_S, "the copy")

    (marker,) = wait_for(lambda: list(new.state_dir.glob("*.logs-copied")), TIMEOUT_S, "the end of the copy")
    new.kill_voter()
    marker.unlink()
    new.start_voter()
    wait_for(marker.exists, TIMEOUT_S, "the restarted agent to resume the copy")


@pytest.mark.alone
@pytest.mark.release
def test_a_new_hook_copies_the_log_when_it_checks_the_voter_list(cluster):
    made = cluster(3, voters="hook")
    expected = make_history(made["n1"])
    new = made.add_node()
    ok(ask(made["n1"], "voters", "add", new.name))
    assert reasons(log_of(new, "--cached")) != reasons(expected)
    ok(ask(new, "voters", "tend"))
    assert reasons(log_of(new, "--cached")) == reasons(expected)
