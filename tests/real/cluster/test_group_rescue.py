"""One command rescues a group of real `polity agent --vote` nodes."""

import os
import signal
import time
from contextlib import ExitStack

import pytest

from polity_cli.core.consensus.rescue import TERM_JUMP
from polity_cli.devcluster import wait_for
from tests.real.cluster.autoscaling import (
    OPTIONS,
    TIMEOUT_S,
    record_of,
    voters_of,
    wait_for_agents,
    wait_for_voters,
)
from tests.real.cluster.commands import OK, UNFIT, ask, ask_all, describe, ok
from tests.real.cluster.runs import pid_in, running
from tests.support.releases import LATEST, exported, replace_agent

pytestmark = pytest.mark.slow
RESCUE = "voters", "rescue", "--i-know-that-decisions-may-be-lost"
IN_A_CLUSTER = "[0-9a-f]{8}"


@pytest.fixture
def group(cluster, tmp_path):
    """Makes the voters n1 to n3 and some spares, which join too late to hear of the role `report`."""

    def make(spares):
        (tmp_path / "polity.toml").write_text("[voters]\nmax_voters = 3")
        env = {"POLITY_TEND": "20", "POLITY_CONFIG": str(tmp_path / "polity.toml")}
        made = cluster(3, **OPTIONS | {"env": env})
        wait_for_agents(made)
        ok(ask(made["n1"], "elect", "report"))
        for _ in range(spares):
            made.add_node()
        wait_for_agents(made, IN_A_CLUSTER)
        return made

    return make


def lose(made, *names):
    for name in names:
        made[name].kill_voter()
    for name in names:
        made[name].leave()
    made.wait_converged()


def wait_until_followed(rescuer, *nodes):
    cluster_id = record_of(rescuer).polity
    for node in nodes:
        wait_for(
            lambda node=node: record_of(node).polity == cluster_id,
            TIMEOUT_S,
            f"{node.name} to follow",
            seen=node.voter_log.read_text,
        )


def wait_until_restored(node):
    def is_restored():
        return len(voters_of(node)) == 3 and record_of(node).current.rule.min_votes == 2

    wait_for(is_restored, TIMEOUT_S, "the old rule", seen=lambda: str(record_of(node)))


def won_term(node, role):
    def elect():
        answer = ask(node, "elect", role, "--take-over", "--wait", "--timeout", "60")
        return None if "has not expired" in answer.data.get("hint", "") else ok(answer).data["term"]

    return wait_for(elect, TIMEOUT_S, "the lease that the rescue has assumed to expire")


def test_one_of_several_rescues_on_spares_succeeds_and_all_nodes_follow(group):
    made = group(3)
    n1, _, _, *spares = made.nodes
    for refused in ask_all([n1, spares[0]], *RESCUE):
        assert (refused.code, "still has a quorum" in refused.data["error"]) == (UNFIT, True), refused

    lose(made, "n1", "n2", "n3")
    assert "`polity status`" in ask(spares[0], "elect", "report").data["hint"]
    for command in (["status"], ["voters"]):
        failed = ask(spares[0], *command)
        assert f"`polity {' '.join(RESCUE)}`" in failed.data["hint"], failed
    answers = ask_all(spares, *RESCUE)
    assert sorted(answer.code for answer in answers) == [OK, UNFIT, UNFIT], describe(answers)
    (done,) = (answer.data for answer in answers if answer.code == OK)
    assert (done["sources"], done["left_out"]) == (["n4", "n5", "n6"], [])
    assert {"unknown_leases", "leases"} <= {step["kind"] for step in done["pending"]}
    rescuer = made[done["node"]]
    wait_until_restored(rescuer)
    follower = next(node for node in spares if node is not rescuer)
    assert won_term(follower, "report") > TERM_JUMP

    unchanged = ask(follower, "dissolve", "--yes")
    assert (unchanged.code, unchanged.data["outcome"]) == (OK, "nothing_to_do")
    assert len(list(follower.state_dir.glob(f"*.before-following-*{done['polity']}"))) == 1
    job = follower.polity("run", "backup", "--slot", "@daily", "--", "true", timeout_s=TIMEOUT_S)
    assert job.returncode == OK, job
    assert [row["role"] for row in ask(rescuer, "roles").data["roles"]] == ["backup", "report"]
    assert "case-sensitive" in follower.polity("elect", "Report").stderr

    n1.start()
    wait_until_followed(rescuer, n1)
    ok(ask(n1, "voters", "--ready", "--wait", "--timeout", "60"))

    for node in spares:
        node.kill()
    wait_for(lambda: ask(n1, "dissolve", "--yes").data["outcome"] == "dissolved", TIMEOUT_S, "no quorum")


@pytest.mark.release
def test_a_new_instance_rescues_a_cluster_that_was_rescued_before(group):
    made = group(2)
    lose(made, "n1", "n2", "n3")
    ok(ask(made["n4"], *RESCUE, "--jump", str(50 * TERM_JUMP)))
    wait_until_followed(made["n4"], made["n5"])
    first = won_term(made["n4"], "report")
    lose(made, "n4")
    n6 = made.add_node()
    remembered = n6.state_dir / "polity@n6.replaceable"
    wait_for(lambda: remembered.exists() and "n4" in remembered.read_text(), TIMEOUT_S, "n6 to ask n5")
    lose(made, "n5")
    ok(ask(n6, *RESCUE))
    assert won_term(n6, "report") > first
    made.add_node()
    made.add_node()
    wait_until_restored(n6)


@pytest.mark.release
def test_a_node_follows_only_after_its_job_has_stopped_and_its_lease_is_kept(group, tmp_path):
    made = group(1)
    n1, _, _, n4 = made.nodes
    with running(n1, "lock", "--lease", "600", "--", "sh", "-c", f"echo $$ >{tmp_path}/pid; exec sleep 600"):
        pid = pid_in(tmp_path / "pid")
        lose(made, "n2", "n3")
        done = ask(n4, *RESCUE)
        ok(done)
        assert {row["role"]: row["holder"] for row in done.data["roles"]} == {"lock": "n1", "report": "n1"}
        wait_for(lambda: "is still running on it" in n1.voter_log.read_text(), TIMEOUT_S, "n1 to stay")
        assert record_of(n1).polity != record_of(n4).polity
        os.kill(pid, signal.SIGTERM)
        wait_until_followed(n4, n1)
    ok(ask(n4, "recall", "lock"))
    with running(n4, "lock", "--", "touch", f"{tmp_path}/started"):
        wait_for(lambda: ask(n4, "who", "lock").data["holder"] == "n4", TIMEOUT_S, "n4 to win")
        time.sleep(3)
    assert not (tmp_path / "started").exists()


@pytest.mark.release
def test_standbys_take_over_from_a_lost_holder_and_from_one_that_lost_its_quorum(group, tmp_path):
    made = group(2)
    _, n2, _, n4, n5 = made.nodes

    def service(node, role):
        script = f"echo $$ >{tmp_path}/{role}-{node.name}; exec sleep 600"
        return running(node, role, "--service", "--lease", "10", "--", "sh", "-c", script)

    with ExitStack() as services:
        for node, role in ((n2, "web"), (n5, "api")):
            services.enter_context(service(node, role))
            pid_in(tmp_path / f"{role}-{node.name}")
            services.enter_context(service(n4, role))
        lose(made, "n1", "n3", "n2")
        assert " ".join(RESCUE) in str(ask(n4, "status").data)
        done = ask(n4, *RESCUE)
        ok(done)
        assert {"web": "n2"}.items() <= {row["role"]: row["holder"] for row in done.data["roles"]}.items()
        wait_until_followed(n4, n5)
        for role in ("web", "api"):
            wait_for((tmp_path / f"{role}-n4").exists, 2 * TIMEOUT_S, f"{role} to start on n4")


@pytest.mark.release
def test_a_voter_is_rescued_without_serf_but_a_spare_is_not(group):
    made = group(2)
    n1, _, _, n4, n5 = made.nodes
    for node in (n1, n4):
        wait_for((node.state_dir / f"polity@{node.name}.replaceable").exists, TIMEOUT_S, "the voters' kind")
    lose(made, "n1", "n2", "n3", "n4")
    refused = ask(n4, *RESCUE)
    assert (refused.code, "start Serf" in refused.data["hint"]) == (UNFIT, True), refused
    alone = n1.polity(*RESCUE)
    assert (alone.returncode, "no other survivor was asked" in alone.stderr) == (OK, True), alone
    n1.start()
    n4.start()
    ok(ask(n5, "dissolve", "--yes"))
    wait_until_restored(n1)


@pytest.mark.release
def test_a_non_voter_runs_the_rescue_and_gives_its_vote_up_again(group):
    made = group(4)
    n7 = made["n7"]
    n7.kill_voter()
    with n7.popen("agent"), n7.serf() as serf:
        wait_for(lambda: len(serf.members_filtered(tags={"polity": "voter"})) == 6, TIMEOUT_S, "no tag")
        lose(made, "n1", "n2", "n3")
        ok(ask(n7, *RESCUE))
        wait_for_voters(made["n4"], "n4 n5 n6")
        wait_until_restored(made["n4"])
        assert won_term(n7, "report") > TERM_JUMP


@pytest.mark.release
def test_a_result_and_a_waiter_survive_beside_an_agent_of_the_latest_release(group, tmp_path):
    made = group(1)
    n1, _, _, n4 = made.nodes
    n1.kill_voter()
    replace_agent(n1, exported(LATEST, tmp_path))
    wait_for(lambda: n1.voter_log.read_text().count("voting as n1") == 2, TIMEOUT_S, "the older agent")
    lose(made, "n3")
    assert n1.polity("run", "backup", "--slot-id", "1", "--", "sh", "-c", "exit 42").returncode == 42
    wait_for_voters(n1, "n1 n2 n4")
    n5 = made.add_node()
    wait_for(lambda: record_of(n5), TIMEOUT_S, "n5 to join")
    for node in (made["n2"], n4):
        node.kill()
    with running(n1, "web", "--wait", "--", "touch", f"{tmp_path}/started"):
        ok(ask(n5, *RESCUE))
        wait_for((tmp_path / "started").exists, 2 * TIMEOUT_S, "the waiter to start")
    assert record_of(n1).polity == record_of(n5).polity
    assert "the command ended with 42" in n5.polity("log", "backup").stdout
