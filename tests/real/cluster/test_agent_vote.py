"""`polity agent --vote` and `polity elect` on a Serf cluster whose configuration does not mention polity."""

import os
import re
import signal
from contextlib import ExitStack

import pytest

from polity_cli import NoQuorum, OutcomeUnknown, Polity, SimpleMajority
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import NO_QUORUM, UNFIT, ask, ok


def tags_of(node):
    with node.serf() as serf:
        return next(member.tags for member in serf.members() if member.name == node.name)


def wait_for_tag(node):
    wait_for(lambda: tags_of(node).get("polity") == "voter", 60, f"the voter tag of {node.name}")


def suggested_command(answer):
    return re.search(r"`polity (.+?)`", answer.data["hint"])[1].split()


@pytest.mark.slow
def test_the_errors_lead_a_single_machine_to_its_first_election(cluster):
    (node,) = cluster(1, voters="none").nodes
    without_agent = ask(node, "elect", "primary")
    assert without_agent.code == NO_QUORUM
    assert suggested_command(without_agent) == ["agent", "--install"]
    with node.popen("agent", "--vote", "--expect", "3"):  # what that installs; only hosts may have a crontab
        wait_for_tag(node)
        alone = ask(node, "elect", "primary")
        assert alone.code == UNFIT
        ok(ask(node, *suggested_command(alone)))
        assert node.polity("elect", "primary").stdout == "n1 holds primary (term 1)\n"
        wait_for(lambda: "polity-direct" in tags_of(node), 30, "the agent to publish its port")
    assert suggested_command(ask(node, "who", "primary", "--timeout", "1")) == ["agent", "--install"]


@pytest.mark.slow
def test_three_nodes_elect_and_still_vote_after_serf_restarts(cluster):
    made = cluster(3, voters="none", rpc_auth="secret", serf_config={"tags": {"role": "web"}})
    n1, n2, n3 = made.nodes
    with ExitStack() as stack:
        for node in (n1, n2):
            stack.enter_context(node.popen("agent", "--vote"))
            wait_for_tag(node)
        too_few = ask(n1, "elect", "primary", "--timeout", "4")
        assert too_few.code == UNFIT
        assert "found" not in too_few.data["hint"], "only a lone node is told to bootstrap by itself"
        with n3.popen("agent", "--vote"):
            wait_for_tag(n3)
            ok(ask(n3, "elect", "primary"))

        n2.restart()
        wait_for_tag(n2)
        with n1.serf() as serf:
            serf.tags({"until": "reload"})
        os.kill(n1.serf_pid, signal.SIGHUP)
        wait_for(lambda: "until" not in tags_of(n1), 30, "Serf to reload")
        wait_for_tag(n1)
        assert tags_of(n1)["role"] == "web"
        n3.kill()
        ok(ask(n1, "recall", "primary", "--holder", "n3", "--wait"))


@pytest.mark.slow
def test_an_agent_that_cannot_vote_exits_and_leaves_no_tag(cluster):
    (node,) = cluster(1, voters="none", serf_config={"tags": {"long": "x" * 495}}).nodes
    done = node.polity("agent", "--vote")
    assert done.returncode == UNFIT
    assert "shorten this node's other tags by 22 bytes" in done.stderr
    assert "already has the tag long=x" in node.polity("agent", "--vote", "--namespace", "long").stderr
    with node.serf() as serf:
        serf.tags(delete=["long"])
    assert node.polity("agent", "--vote", "--state-dir", "/dev/null/state").returncode == UNFIT
    assert "polity" not in tags_of(node)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "quorum"),
    [("found", 2), ("run job -- true", 2), ("found --min-votes 3", 3), ("found --percent 50", 2)],
)
def test_one_of_three_new_voters_may_fail_unless_the_rule_is_explicit(cluster, command, quorum):
    node = cluster(3, voters="agent").nodes[0]
    assert node.polity(*command.split()).returncode == 0
    assert ask(node, "voters").data["quorum"] == quorum


@pytest.mark.slow
@pytest.mark.parametrize("first", ["election", "hold"])
def test_the_library_bootstraps_like_the_shell_and_simple_majority_still_needs_three(cluster, first):
    node, _, third = cluster(3, voters="agent").nodes
    with Polity(rpc_addr=node.rpc_addr, state_dir=node.state_dir) as polity:
        if first == "hold":
            with polity.hold("lock"):
                pass
        else:
            polity.run_election("primary").result()
        assert ask(node, "voters").data["quorum"] == 2
        third.kill()
        polity.run_election("second", wait=True).result()
        polity.quorum_func = SimpleMajority
        with pytest.raises((NoQuorum, OutcomeUnknown)):
            polity.run_election("third", timeout_s=2).result()


@pytest.mark.slow
def test_bootstrap_with_only_a_percentage_accepts_the_minimum_stored_by_older_versions(cluster):
    node = cluster(3, voters="agent").nodes[0]
    ok(ask(node, "found", "--percent", "60", "--min-votes", "3"))
    assert ok(ask(node, "found", "--percent", "60")).data["rule"] == "more than 60 %, at least 3"
    assert ask(node, "found", "--percent", "60", "--min-votes", "2").code == UNFIT
    assert ask(node, "found", "--percent", "70").code == UNFIT
