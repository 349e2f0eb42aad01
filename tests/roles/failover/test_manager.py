"""The failover manager of node n2 in a simulated cluster: what it does, and when."""

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import Ballot
from polity_cli.core.consensus.operation import Verdict
from polity_cli.errors import SerfUnreachable
from polity_cli.roles.failover.policy import SETTLE_S, VACANCY_DELAY_S, stagger_s
from tests.proofs.simulator.cluster import node_names
from tests.proofs.simulator.memory_ledger import MemoryLedger
from tests.proofs.simulator.source import replace_source
from tests.proofs.simulator.voter_lists import voter_id
from tests.roles.failover.managing import give, manage

TURN_S = stagger_s("n2", ("n2", "n3"), "job", 0)
"""How long n2 waits for n3 once n1 is gone."""


def test_a_role_is_taken_from_a_failed_holder_by_name_and_term_after_the_delay(with_job):
    cluster = with_job(20.0)
    managed = manage(cluster, takeover_delay=10.0)
    assert managed.actions == ["take from n1 1"]
    assert 30.0 <= managed.acted_s < 31.5
    assert managed.log == [
        "job: n1 holds it (term 1) and is failed in Serf; it will lose the role in 10 s unless it comes back",
        "job: n2 holds it (term 3), taken over from n1, which is gone",
    ]
    newest = cluster.session("n3").tenures("job")[0]
    assert (newest.holder, newest.term, newest.reason) == ("n2", 3, "the holder was gone for 10 s")


def test_without_a_delay_failover_needs_one_observation_and_the_nodes_turn(with_job):
    assert 20.0 <= manage(with_job(20.0), takeover_delay=0).acted_s <= 20.0 + 0.25 + TURN_S


def test_nodes_of_a_lower_priority_go_first(with_job):
    first, later = (manage(with_job(20.0), takeover_delay=0, priority=priority) for priority in (0, 1))
    assert first.actions == later.actions == ["take from n1 1"]
    nodes = node_names(3)
    slowest_s = max(stagger_s(name, nodes, "job", 0) for name in nodes)
    assert later.acted_s > first.acted_s + slowest_s - stagger_s("n2", nodes, "job", 0)


def test_a_holder_that_returns_in_time_keeps_the_role(with_job):
    cluster = with_job(20.0)
    cluster.at(29.0, cluster.revive, "n1")
    managed = manage(cluster, takeover_delay=10.0)
    assert managed.actions == []
    assert managed.log[-1] == "job: n1 holds it (term 1) and is back; failover is cancelled"
    cluster = with_job(20.0)
    cluster.at(29.0, cluster.revive, "n1")
    cluster.at(31.0, cluster.status.update, n1="left")
    assert 41.0 <= manage(cluster, takeover_delay=10.0).acted_s < 42.5


def test_a_term_that_is_over_is_not_recalled(with_job):
    cluster = with_job(20.0)
    cluster.at(19.5, give, cluster, None, "n3", unseen_by=["n2"])
    cluster.at(30.0, cluster.revive, "n1")
    cluster.at(40.0, cluster.kill, "n3")
    managed = manage(cluster, takeover_delay=0)
    assert managed.actions == ["take from n3 3"], "the tenure that a quorum reported"
    assert 40.0 <= managed.acted_s < 41.5
    assert Verdict.GUARD in [done.outcome.verdict for done in cluster.done], "n2 has tried term 1"


def test_a_non_candidate_recalls_the_role_for_other_nodes(with_job):
    cluster = with_job(20.0)
    managed = manage(cluster, takeover_delay=0, candidate=False)
    assert managed.actions == ["recall n1 1"]
    assert managed.log[-1] == "job: recalled from n1, which is gone (term 1)"
    assert cluster.session("n3").tenures("job")[0].reason == "the holder was gone for 0 s"


def test_a_node_with_recall_disabled_takes_only_vacant_roles(with_job):
    assert manage(with_job(20.0), takeover_delay=0, recall=False).actions == []
    cluster = with_job(holder=None)
    managed = manage(cluster, recall=False)
    assert managed.actions == ["elect n2"]
    assert VACANCY_DELAY_S <= managed.acted_s < VACANCY_DELAY_S + 2.5
    assert cluster.session("n3").tenures("job")[0].reason == "succession"


def test_an_operator_can_recall_a_role_and_elect_another_node_first(with_job):
    cluster = with_job()
    cluster.at(20.0, give, cluster, None)
    cluster.at(21.5, give, cluster, "n3")
    assert manage(cluster).actions == []


def test_a_node_that_has_just_started_replaces_no_holder_at_first(with_job):
    assert SETTLE_S <= manage(with_job(0.0), takeover_delay=0).acted_s < SETTLE_S + 1.5


def test_after_the_serf_agent_was_down_no_holder_is_replaced_at_first(with_job):
    cluster = with_job(30.5)
    cluster.at(20.0, cluster.serf_errors.extend, [SerfUnreachable("no Serf agent answers")] * 100)
    cluster.at(30.0, cluster.serf_errors.clear)
    managed = manage(cluster, takeover_delay=0)
    assert managed.acted_s >= 30.0 + SETTLE_S
    assert [line for line in managed.log if "cannot manage failover" in line]


def test_no_holder_is_replaced_until_a_quorum_has_been_back_for_a_while(with_job):
    cluster = with_job()
    cluster.at(20.0, cluster.kill, "n1", "n3")
    # Serf shows n3 again before n1, and a quorum could decide by then.
    cluster.at(30.0, cluster.revive, "n3")
    cluster.at(33.0, cluster.revive, "n1")
    assert manage(cluster, takeover_delay=0).actions == []


def test_failed_attempts_are_retried_and_logged_with_backoff(with_job):
    cluster = with_job(20.0)
    cluster.at(20.0, cluster.down.add, "n3")
    managed = manage(cluster, until_s=213.0, takeover_delay=0)  # the eighth attempt ends at about 193
    failures = [line for line in managed.log if "not taken over" in line]
    assert managed.actions == []
    assert [line.split("(")[1].split()[0] for line in failures] == ["1", "2", "4", "8"]
    assert managed.queries < 15


def test_observations_from_before_a_sleep_do_not_count(with_job):
    """n1 fails, comes back while n2 sleeps for ten seconds, runs its command again, and fails once more."""
    cluster = with_job(20.0)
    cluster.at(25.0, cluster.sleep, 10.0)
    cluster.at(26.0, cluster.revive, "n1")
    cluster.at(32.0, cluster.kill, "n1")
    managed = manage(cluster, takeover_delay=12)
    assert managed.actions == ["take from n1 1"]
    assert managed.acted_s >= 32.0 + 12.0, "its last command may have begun just before 32"


def test_after_a_sleep_serfs_list_is_not_trusted_until_it_has_been_synchronized(with_job):
    """n1 was gone for a moment. n2 slept meanwhile, and its Serf agent sees n3 fail late."""
    cluster = with_job(20.0)
    cluster.at(21.0, cluster.sleep, 20.0)
    cluster.at(41.0, cluster.status.update, n3="failed")
    cluster.at(43.0, cluster.revive, "n3")
    cluster.at(60.0, cluster.revive, "n1")
    assert manage(cluster, until_s=100.0, takeover_delay=10).actions == []


def test_a_node_does_not_disturb_the_attempt_of_another(with_job):
    cluster = with_job(20.0)
    ballot = Ballot(cluster.rng.round_floor(), b"n3 tries")
    of_n3 = m.Prepare(b"n3 tries", cluster.record.polity, 1, "job", ballot)
    cluster.at(20.0, cluster.send_query, "n2", of_n3)
    cluster.at(22.0, give, cluster, None, "n3")
    assert manage(cluster, takeover_delay=0).actions == []


@pytest.mark.parametrize("voters", [3, 0])
def test_each_agent_queries_the_quorum_less_often_in_a_larger_cluster(with_job, voters):
    cluster = with_job(holder="n1" if voters else None, voters=voters, nodes=40)
    cluster.sent.clear()
    manage(cluster)
    assert len({message.attempt for message in cluster.sent}) <= 1


def test_terms_of_another_cluster_are_not_compared(with_job):
    def bootstrap_again():
        for number, node in enumerate(cluster.voters(), 1):
            cluster.add(node, MemoryLedger(voter_id(10 + number)))
        cluster.record = cluster.bootstrap_another(*cluster.voters())
        give(cluster, "n3")

    cluster = with_job()
    give(cluster, None, "n1", None, "n1")
    cluster.at(30.0, bootstrap_again)
    cluster.at(45.0, cluster.kill, "n3")
    assert manage(cluster, takeover_delay=0).actions == ["take from n3 1"]


def test_voters_of_another_cluster_do_not_prevent_a_failover(with_job):
    cluster = with_job(20.0, nodes=4)
    cluster.bootstrap_another("n4")
    assert manage(cluster, takeover_delay=0).actions == ["take from n1 1"]


def test_a_query_finds_a_change_that_the_local_voter_missed(with_job):
    cluster = with_job()
    cluster.at(5.0, give, cluster, None, unseen_by=["n2"])
    assert manage(cluster).actions == ["elect n2"]


@pytest.mark.parametrize("has_ledger", [True, False])
def test_an_agent_whose_voter_has_not_joined_the_cluster_also_manages_roles(with_job, has_ledger):
    cluster = with_job(30.0, voters=5, nodes=5)
    cluster.add("n2", MemoryLedger(voter_id(9)) if has_ledger else None)
    assert manage(cluster, takeover_delay=0).actions == ["take from n1 1"]


def test_an_earlier_partition_does_not_delay_a_failover(with_job):
    cluster = with_job(40.0)
    cluster.at(10.0, cluster.kill, "n1", "n3")
    cluster.at(15.0, cluster.revive, "n1", "n3")
    assert 40.0 <= manage(cluster, takeover_delay=0).acted_s < 41.0


# The command `only_if`.


def test_an_ineligible_node_does_nothing_and_logs_it_once(with_job, tmp_path):
    policy = {"takeover_delay": 0, "only_if_timeout": 60.0}
    managed = manage(with_job(20.0), only_if=("false",), **policy)
    assert managed.actions == []
    assert managed.log[1:] == ["job: this node is not eligible to take over: only_if exited with status 1"]
    cluster, fit = with_job(20.0), tmp_path / "fit"
    cluster.at(40.0, fit.touch)
    managed = manage(cluster, only_if=("test", "-e", str(fit)), **policy)
    assert managed.actions == ["take from n1 1"]
    assert managed.acted_s >= 40.0
    assert "job: this node is eligible to take over again" in managed.log


def test_a_command_that_cannot_be_killed_is_not_started_again(with_job, tmp_path, monkeypatch):
    """A process that waits for a broken disk does not even end by KILL."""
    monkeypatch.setattr("polity_cli.core.config.only_if.os.killpg", lambda *_: None)
    started = tmp_path / "started"
    command = ("/bin/sh", "-c", f"echo >>{started}; exec sleep 5")
    managed = manage(with_job(20.0), takeover_delay=0, only_if=command, only_if_timeout=0.2)
    assert managed.log[1:] == ["job: this node is not eligible to take over: only_if timed out after 0.2 s"]
    assert started.read_text() == "\n"


@pytest.mark.parametrize(("is_shutting_down", "actions"), [(False, ["take from n1 1"]), (True, [])])
def test_a_node_that_is_shutting_down_takes_nothing_over(with_job, monkeypatch, is_shutting_down, actions):
    cluster = with_job(0.0)
    monkeypatch.setattr(Client.dialer, "is_shutting_down", lambda: is_shutting_down)
    assert manage(cluster, takeover_delay=0).actions == actions


def test_the_only_if_command_runs_only_if_there_is_something_to_do(with_job, tmp_path):
    manage(with_job(), only_if=("touch", str(tmp_path / "started")))
    assert not (tmp_path / "started").exists()


# Processes that end when the roles are settled.


def test_after_a_node_loss_event_only_a_missing_quorum_delays_a_failover(with_job):
    for is_settled, least_s, most_s in ((True, 0.0, 1.5), (False, 5.0, 6.5)):
        managed = manage(with_job(0.0), "run_once", is_settled=is_settled, takeover_delay=0)
        assert managed.actions == ["take from n1 1"]
        assert least_s <= managed.acted_s < most_s
    cluster = with_job(0.0)
    cluster.status["n3"] = "failed"
    cluster.at(3.0, cluster.revive, "n3")
    assert 8.0 <= manage(cluster, "run_once", is_settled=True, takeover_delay=0).acted_s < 9.5


def test_a_previous_holder_lets_the_others_go_first_even_if_its_process_has_just_started(with_job):
    def time_of_election(previous_holder):
        cluster = with_job(holder=previous_holder)
        give(cluster, None)
        return manage(cluster, "run_once").acted_s

    assert VACANCY_DELAY_S <= time_of_election("n1") <= time_of_election("n2") - VACANCY_DELAY_S + 0.5


def test_no_query_is_needed_once_the_local_voter_learns_of_a_new_holder(with_job, monkeypatch):
    cluster = with_job(0.0)
    replace_source(monkeypatch, uniform=max)  # the first query would be late
    cluster.at(0.5, give, cluster, None, "n3")
    managed = manage(cluster, "run_once")
    assert (managed.actions, managed.queries, managed.ended_s < 1.0) == ([], 0, True)


def test_a_quorum_is_asked_once_or_twice_if_it_does_not_answer(with_job):
    assert manage(with_job(), "run_once").queries == 1
    outdated = with_job()
    give(outdated, None, "n3", unseen_by=["n2"])
    outdated.kill("n3")
    assert manage(outdated, "run_once", takeover_delay=0).actions == ["take from n3 3"]
    without_quorum = with_job()
    without_quorum.down |= {"n1", "n3"}
    managed = manage(without_quorum, "run_once")
    assert (managed.actions, managed.queries, managed.ended_s < 15.0) == ([], 2, True)


@pytest.mark.parametrize(("method", "ends"), [("run_once", True), ("run", False)])
def test_an_ineligible_node_checks_whether_a_role_is_still_vacant(with_job, method, ends):
    cluster = with_job(holder=None)
    give(cluster, "n1", unseen_by=["n2"])
    managed = manage(cluster, method, only_if=("false",), only_if_timeout=60.0)
    assert (managed.actions, managed.queries > 0, managed.ended_s < 10.0) == ([], True, ends)


def test_an_announcement_of_an_old_vacancy_does_not_replace_a_query(with_job, monkeypatch):
    """n1 gave the role up, n3 won it and failed. n2 was away, and hears only of the vacancy, and late."""
    cluster = with_job()
    replace_source(monkeypatch, uniform=max)
    give(cluster, None, "n3", unseen_by=["n2"])
    cluster.kill("n3")
    cluster.at(0.5, cluster.send_query, "n2", cluster.news[1])
    managed = manage(cluster, "run_once", is_settled=True, takeover_delay=0, candidate=False)
    assert managed.actions == ["recall n3 3"]
