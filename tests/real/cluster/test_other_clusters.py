"""Real agents bootstrap with --expect, and meet the remains of an older cluster."""

from dataclasses import replace

import pytest

from polity_cli.core.client.affiliations import read_affiliations
from polity_cli.devcluster import wait_for
from polity_cli.serf.tags import tags_of
from polity_cli.system.clock import Deadline
from tests.real.cluster.autoscaling import AGENT, OPTIONS, TIMEOUT_S, record_of, voters_of, wait_for_agents
from tests.real.cluster.commands import NO, OK, UNFIT, ask, ask_all, describe, ok
from tests.real.cluster.runs import pid_in, running
from tests.support.releases import LATEST, exported, replace_agent
from tests.support.sessions import session_on

pytestmark = pytest.mark.slow


def expecting(cluster, size, expect, **options):
    return cluster(size, **OPTIONS | {"agent_command": (*AGENT, "--expect", str(expect))} | options)


def cluster_id_of(nodes):
    """Wait until all of these nodes belong to one cluster, and return its ID."""
    wait_for(lambda: all(map(record_of, nodes)), TIMEOUT_S, "a cluster")
    (cluster_id,) = {record_of(node).polity for node in nodes}
    return cluster_id


def affiliation_of(node):
    with session_on(node) as session:
        return wait_for(
            lambda: read_affiliations(session.ask_agents, [node.name], Deadline(10)).get(node.name),
            TIMEOUT_S,
            "an answer",
        )


def test_the_expected_agents_bootstrap_without_an_election_and_trim_the_list(cluster):
    made = expecting(cluster, 5, 6)
    n1 = made["n1"]
    wait_for_agents(made)
    early = ask(n1, "elect", "report")
    assert (early.code, "--expect 6" in early.data["hint"]) == (UNFIT, True), early
    (n1.state_dir / "polity@former.ledger").write_text("never opened")

    made.add_node()
    cluster_id_of(made.nodes)
    wait_for(lambda: len(voters_of(n1)) == 5, TIMEOUT_S, "five voters")
    with n1.serf() as serf:
        wait_for(lambda: "polity-expect" not in tags_of(serf, "n1"), TIMEOUT_S, "the tag to be deleted")
    wait_for(lambda: "terms may start again" in n1.voter_log.read_text(), TIMEOUT_S, "the warning")
    assert "has a ledger of former" in str(ask(n1, "doctor").data)
    assert "terms may start again" not in made["n2"].voter_log.read_text()


def test_a_stale_node_fails_alone_until_it_is_dissolved(cluster, tmp_path):
    made = expecting(cluster, 3, 3)
    n1, n2, stale = made.nodes
    cluster_id_of(made.nodes)
    with running(stale, "lock", "--", "sh", "-c", f"echo $$ >{tmp_path}/pid; exec sleep 600"):
        pid_in(tmp_path / "pid")
        assert affiliation_of(stale).has_work
        idle = affiliation_of(n1)
        assert not idle.has_work, (idle, ask(n1, "status").data["work"])
        wait_for(lambda: affiliation_of(stale).has_quorum, TIMEOUT_S, "a quorum")
        for node in (n1, n2, stale):
            node.kill()
    working = [made.add_node() for _ in range(3)]
    cluster_id = cluster_id_of(working)
    stale.start()
    wait_for_agents(made)
    working.append(made.add_node())
    assert cluster_id_of(working) == cluster_id

    *answers, own = ask_all([*working, stale], "elect", "report")
    assert sorted(answer.code for answer in answers) == [OK, NO, NO, NO], describe(answers)
    assert (own.code, "`polity dissolve` on n3" in own.data["hint"]) == (UNFIT, True), own
    wait_for(lambda: "stale_node" in str(ask(working[0], "status").data), TIMEOUT_S, "the warning")
    checked = ask(working[0], "doctor")
    ok(checked)
    assert "n3 has the ledger of another cluster" in str(checked.data)
    assert "`polity dissolve` on n3" in str(ask(stale, "doctor").data)

    wait_for(lambda: ask(stale, "dissolve", "--yes").code == OK, TIMEOUT_S, "the old lease to expire")
    assert cluster_id_of([stale]) == cluster_id
    ok(ask(stale, "elect", "other"))


def test_new_voters_join_the_cluster_that_a_non_voter_of_the_latest_release_knows(cluster, tmp_path):
    made = expecting(cluster, 3, 3)
    voters = list(made.nodes)
    cluster_id = cluster_id_of(voters)
    settings = made.settings
    made.settings = replace(settings, agent_command=AGENT[:-1])
    non_voter = made.add_node()
    made.settings = settings
    cluster_id_of([non_voter])
    for node in made.nodes:
        node.kill()
    non_voter.start()  # its Serf has forgotten the voters
    replace_agent(non_voter, exported(LATEST, tmp_path))
    with non_voter.serf() as serf:
        wait_for(lambda: "polity-direct" in tags_of(serf, non_voter.name), TIMEOUT_S, "the agent")
    assert cluster_id_of([made.add_node() for _ in range(3)]) == cluster_id


def test_expected_agents_bootstrap_when_serf_joins_long_after_their_start(cluster):
    script = "from polity_cli.core.membership import bootstrapper; bootstrapper.REMINDER_S = 8; "
    script += "from polity_cli.cli.main import main; main()"
    made = cluster(3, **OPTIONS | {"voters": "none"})
    for node in made.nodes:
        node.kill()
        (node.folder / "serf.snapshot").unlink()
    for node in made.nodes:
        command = (AGENT[0], "-c", script, "agent", "--vote", "--expect", "3")
        node.settings = replace(node.settings, voters="non-voter", agent_command=command)
        node.spawn_serf()
        node.start_voter()
    for node in made.nodes:
        wait_for(lambda log=node.voter_log: "only 1 of 3" in log.read_text(), TIMEOUT_S, "the reminder")
    made["n1"].join([node.bind_addr for node in made.nodes[1:]])
    assert cluster_id_of(made.nodes)
