"""Real Serf agents with `polity agent --vote` keep electing while nodes come and go."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from polity_cli.core.membership.rejoin import Rejoiner
from polity_cli.core.voter.address_book import AddressBook
from polity_cli.core.voter.replaceable import ReplaceableVoters
from polity_cli.devcluster import wait_for
from polity_cli.serf.tags import tags_of
from tests.real.cluster.autoscaling import (
    AGENT,
    CRON_LINE,
    OPTIONS,
    TIMEOUT_S,
    record_of,
    voters_of,
    wait_for_agents,
    wait_for_voters,
)
from tests.real.cluster.commands import NO, NO_QUORUM, OK, UNFIT, ask, ask_all, describe, ok
from tests.real.cluster.runs import pid_in, running

pytestmark = pytest.mark.slow
IN_A_CLUSTER = "[0-9a-f]{8}"


@pytest.fixture
def group(cluster):
    def make(size, *bootstrap, **options):
        made = cluster(size, **OPTIONS | options)
        wait_for_agents(made)
        ok(ask(made["n1"], *(bootstrap or ("elect", "report"))))
        wait_for_agents(made, IN_A_CLUSTER)
        return made

    return make


def check_one_winner(nodes):
    answers = ask_all(nodes, *CRON_LINE)
    assert sorted(answer.code for answer in answers) == [OK] + [NO] * (len(nodes) - 1), describe(answers)


def wait_until_ready(node):
    ok(ask(node, "voters", "--ready", "--wait", "--timeout", "60"))


def test_spares_get_no_messages_until_one_replaces_a_failed_voter(group):
    made = group(7)
    n1, n2, *_, n5, _, n7 = made.nodes
    wait_for_voters(n7, "n1 n2 n3 n4 n6")
    listed = ask(n7, "voters").data
    assert (listed["spares"], listed["hint"]) == (["n5", "n7"], "")
    exchange = n7.polity("elect", "other", "--verbose").stderr
    assert "n2" in exchange or "n3" in exchange
    assert "n5" not in exchange
    checked = ask(n7, "doctor")
    ok(checked)
    assert "n7 is a spare" in str(checked.data)
    assert ask(n1, "status").data["work"]["level"] == "ok"
    assert ask(n1, "voters", "sync").data["outcome"] == "unchanged"

    n5.kill_voter()
    listed = ask(n7, "voters").data
    assert listed["spares"] == ["n7"]
    assert listed["hint"].startswith("n5: the polity agent does not answer")
    n2.kill()
    wait_for_voters(n1, "n1 n3 n4 n6 n7")
    n2.start()
    wait_for_voters(n2, "n1 n3 n4 n6 n7")
    wait_for_agents(made)
    ok(ask(n1, "voters", "add", "n2"))
    assert len(voters_of(n1)) == 6
    assert ask(n7, "elect", "unheard-of").data["round_trips"] > 1, "a new voter reads before it stands"

    with n5.popen("agent"), n5.serf() as serf:
        wait_for(
            lambda: "polity" not in tags_of(serf, "n5"), TIMEOUT_S, "the spare to withdraw without --vote"
        )


def test_the_last_three_voters_wait_for_a_spare_before_they_leave(group, tmp_path):
    made = group(3)
    n1, n2, n3 = made.nodes
    with running(n2, "lock", "--", "sh", "-c", f"echo $$ >{tmp_path}/pid; exec sleep 600"):
        pid_in(tmp_path / "pid")
        busy = ask(n2, "leave")
        assert (busy.code, "polity leave --drain" in busy.data["hint"]) == (NO, True), busy
    ok(ask(n2, "elect", "other"))

    ok(ask(n3, "drain"))
    assert "n3 is drained" in ask(n1, "voters", "--ready").data["error"]
    ok(ask(n3, "undrain"))

    stuck = ask(n1, "leave", "--timeout", "2")
    assert stuck.code == NO
    assert "fewer than 3 voters" in stuck.data["error"]
    assert ask(n1, "voters", "--ready").code == NO
    assert ask(n1, *CRON_LINE).code == NO
    assert n1.polity("run", "job", "--", "true").returncode == NO
    ok(ask(n3, *CRON_LINE))

    n4 = made.add_node()
    ok(ask(n1, "leave"))
    wait_for_voters(n4, "n2 n3 n4")
    n1.kill_voter()
    n1.start_voter()
    wait_for_voters(n4, "n1 n2 n3 n4")
    ok(ask(n1, "elect", "third"))


def test_a_voter_with_a_configured_tag_is_permanent_and_cannot_leave(cluster):
    (node,) = cluster(1, voters="agent", agent_command=AGENT).nodes
    refused = ask(node, "leave")
    assert refused.code == UNFIT
    assert "permanent voter" in refused.data["error"]
    assert "Retiring a node" in refused.data["hint"]


def test_a_node_with_an_empty_disk_becomes_a_voter_again_before_the_next_periodic_check(group):
    n1, _, n3 = group(3, env={"POLITY_TEND": "3600"}).nodes
    before = record_of(n1)
    n3.kill()
    shutil.rmtree(n3.state_dir)
    n3.start()
    wait_until_ready(n1)
    assert record_of(n1).voters != before.voters
    assert voters_of(n1) == {"n1", "n2", "n3"}


def test_a_departed_voter_is_contacted_only_after_the_quorum_is_lost(group):
    n1, n2, n3 = group(3).nodes
    n3.leave()
    wait_for(lambda: "no more voters may fail" in n1.voter_log.read_text(), TIMEOUT_S, "the warning")
    assert ask(n1, "voters", "--ready").code == NO
    n1.kill_voter()
    with n1.serf() as serf, closing(Rejoiner(serf, str(n1.state_dir), "polity")) as rejoiner:
        assert rejoiner.try_lock()
        assert not rejoiner.reconnect_absent()
        n2.leave()
        wait_for(lambda: n1.members()["n2"] == "left", TIMEOUT_S, "n2 to leave")
        assert rejoiner.reconnect_absent()
    lost = ask(n1, "who", "report")
    assert lost.code == NO_QUORUM
    assert "n2 has left Serf, n3 has left Serf" in lost.data["hint"]
    assert "`polity status`" in lost.data["hint"]
    assert "rescue" not in lost.data["hint"]
    assert "polity voters rescue" in n1.polity("status").stderr


@pytest.mark.release
def test_every_node_is_replaced_twice_and_the_group_scales_out_and_in(group):
    made = group(3)
    for number in range(6):
        oldest = made.running[0]
        if number % 2:
            made.add_node()
        wait_until_ready(oldest)
        (oldest.leave if number < 3 else oldest.kill)()
        if not number % 2:
            made.add_node()
        made.wait_converged()
        wait_for_agents(made)
        check_one_winner(made.running)
    for _ in range(6):
        made.add_node()
    wait_for_agents(made, IN_A_CLUSTER)
    check_one_winner(made.running)

    def retire(node):
        ok(ask(node, "leave"))
        node.kill()

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(retire, made.running[:6]))
    check_one_winner(made.running)
    wait_until_ready(made.running[0])


@pytest.mark.release
def test_a_node_that_was_down_finds_a_completely_new_set_of_voters(group, tmp_path):
    (tmp_path / "polity.toml").write_text("[voters]\nmax_voters = 3")
    made = group(7, env={"POLITY_TEND": "20", "POLITY_CONFIG": str(tmp_path / "polity.toml")})
    n7 = made["n7"]
    wait_for_voters(n7, "n1 n2 n4")
    n7.kill()
    voters = [made["n1"], made["n2"], made["n4"]]
    for node, answer in zip(voters, ask_all(voters, "leave"), strict=True):
        ok(answer)
        node.kill()
    n7.start()
    wait_for_voters(n7, "n3 n5 n6")
    ok(ask(n7, "elect", "report"))


@pytest.mark.release
def test_a_new_voter_learns_that_a_voter_which_it_never_saw_is_replaceable(group, tmp_path):
    (tmp_path / "polity.toml").write_text("[voters]\nleave_grace_s = 900")
    made = group(3, env={"POLITY_TEND": "20", "POLITY_CONFIG": str(tmp_path / "polity.toml")})
    made["n3"].leave()
    made.wait_converged()
    n4 = made.add_node()
    remembered = ReplaceableVoters(str(n4.state_dir), "polity", "n4")
    wait_for(lambda: "n3" in remembered.read(), TIMEOUT_S, "n4 to ask the others")
    assert "n3" not in n4.members()
    assert "n3" not in AddressBook(str(n4.state_dir), "polity", "n4").read()


@pytest.mark.release
def test_an_explicit_list_is_kept_and_doctor_shows_how_to_trim_it(group):
    n1 = group(10, "found", "--expect", "10")["n1"]
    (finding,) = (each for each in ask(n1, "doctor").data["findings"] if each["check"] == "voter count")
    assert len(voters_of(n1)) == 10
    ok(ask(n1, *finding["advice"].split("`")[1].split()[1:]))
    assert len(voters_of(n1)) == 5


@pytest.mark.release
def test_the_voters_of_a_second_cluster_are_not_mistaken_for_spares(group, cluster):
    first = group(5)
    second = cluster(3, name_prefix="m", **OPTIONS)
    wait_for_agents(second)
    ok(ask(second["m1"], "elect", "report"))
    wait_for_agents(second, IN_A_CLUSTER)
    first["n1"].join([second["m1"].bind_addr])
    wait_for(lambda: ask(first["n1"], "elect", "report").code == UNFIT, TIMEOUT_S, "the error")
