"""`polity leave --drain` on real agents."""

import json

import pytest

from polity_cli.agent.install.installer import _report_vote_and_roles
from polity_cli.core.config.settings import Settings
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.operations.retirement import other_users
from polity_cli.devcluster import wait_for
from polity_cli.serf.tags import tags_of
from polity_cli.system.clock import Deadline
from tests.real.cluster.autoscaling import OPTIONS, TIMEOUT_S, wait_for_agents, wait_for_voters
from tests.real.cluster.commands import NO, ask, ok
from tests.real.cluster.maintenance import Workload, line_of
from tests.real.cluster.runs import end, running
from tests.support.releases import LATEST, exported, replace_agent
from tests.support.sessions import session_on

pytestmark = pytest.mark.slow


@pytest.fixture
def nodes(cluster):
    made = cluster(4, **OPTIONS)
    wait_for_agents(made)
    ok(ask(made["n1"], "elect", "report"))
    return made.nodes


def work_of(node):
    return ask(node, "status").data["work"]


def test_one_command_moves_the_vote_and_the_service_and_waits_for_the_job(nodes, tmp_path):
    n1, n2, n3, _ = nodes
    with Workload(tmp_path, n3) as work:
        work.serve(n1, "web")
        refused = ask(n1, "leave", "--drain")
        assert (refused.code, "web has no standby" in refused.data["error"]) == (NO, True), refused
        assert ask(n1, "elect", "report").data["term"] == 1

        work.stand_by(n2, "web")
        job = work.job(n1, "backup", "--slot", line_of(1))
        assert ask(n1, "leave", "--drain", "--timeout", "1").data["waits_for_jobs"]
        wait_for_voters(n2, "n2 n3 n4")
        status = work_of(n1)
        assert ([node["name"] for node in status["leaving"]], status["drained"]) == (["n1"], [])
        assert "long_leave" not in [problem["kind"] for problem in status["problems"]]
        ok(ask(n2, "elect", "report"))

        with n1.popen("leave", "--drain", "--json") as leave:
            work.await_starts("web", ["n1", "n2"])
            assert leave.poll() is None
            work.finish()
            assert end(job)[0] == 0
            assert json.loads(end(leave)[1])["outcome"] == "left"
        assert "is leaving" in ask(n2, "transfer", "web", "--to", "n1").data["error"]

        wait_for(lambda: work_of(n2)["leaving"][0]["reason"], TIMEOUT_S, "the gossip")
        n1.kill()
        for group in ("service", "job"):
            assert json.loads(n2.polity(group, "list", "--json").stdout)["silent"] == []
        with session_on(n2) as session:
            assert other_users(session, "web", Deadline(TIMEOUT_S), but="n2").is_retired


def test_the_hint_of_uninstall_works_without_an_agent(nodes):
    n1, n2, *_ = nodes
    wait_for_voters(n2, "n1 n2 n3 n4")
    # The first election may have come before n1 had a vote, and its ledger must know the holder.
    ok(ask(n1, "resign", "report"))
    term = ok(ask(n1, "elect", "report")).data["term"]
    wait_for(lambda: ask(n1, "who", "report", "--cached").data["term"] == term, TIMEOUT_S, "the announcement")
    n1.kill_voter()
    lines = []
    _report_vote_and_roles(Settings(n1.rpc_addr, None, str(n1.state_dir), "polity", None), lines.append)
    assert "n1 may still hold report" in lines[0]
    assert "run `polity leave` now" in lines[-1]

    assert ok(ask(n1, "leave")).data["released"] == ["report"]
    wait_for_voters(n2, "n2 n3 n4")
    ok(ask(n2, "elect", "report"))


@pytest.mark.release
def test_a_service_that_fails_elsewhere_cancels_the_leave(nodes):
    n1, n2, *_ = nodes
    with running(n1, "web", "--service", "--", "sleep", "600") as first:
        wait_for(lambda: ask(n2, "who", "web").data["holder"] == "n1", TIMEOUT_S, "the service")
        with running(n2, "web", "--service", "--", "sh", "-c", "sleep 3; exit 1"):
            wait_for(lambda: ask(n1, "who", "web").data["waiting"] == ["n2"], TIMEOUT_S, "the standby")
            with n1.popen("leave", "--drain") as leave:
                end(first)
                with running(n1, "web", "--service", "--", "sleep", "600"):
                    code, _, error = end(leave, TIMEOUT_S)
    assert (code, "was cancelled" in error, "web is up again on n1" in error) == (NO, True, True), error
    wait_for_voters(n2, "n1 n2 n3 n4")
    ok(ask(n1, "elect", "report"))


@pytest.mark.release
def test_a_node_leaves_beside_the_latest_release_and_returns_when_its_agent_restarts(nodes, tmp_path):
    n1, n2, *_ = nodes
    source = exported(LATEST, tmp_path)
    for node in nodes[1:]:
        replace_agent(node, source)
    ok(ask(n1, "leave", "--drain"))
    wait_for_voters(n2, "n2 n3 n4")
    n1.kill_voter()
    n1.start_voter()
    wait_for_voters(n2, "n1 n2 n3 n4")
    with n1.serf() as serf:
        assert "polity-leave" not in tags_of(serf, "n1")


def test_old_locks_are_not_listed_and_do_not_prevent_a_leave(nodes):
    n1, n2, *_ = nodes
    with session_on(n1) as session:
        for number in range(20):
            session.elect(f"invoice-{number}")
            session.recall(f"invoice-{number}")
        wait_for(
            lambda: list(read_active(session, Deadline(TIMEOUT_S))) == ["report"],
            TIMEOUT_S,
            "a list without the old locks",
        )
    assert ask(n1, "leave", "--drain", "--wait").data["released"] == ["report"]
    wait_for_voters(n2, "n2 n3 n4")
