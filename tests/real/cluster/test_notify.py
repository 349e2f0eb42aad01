"""Notifications from real agents to a receiver on loopback."""

import pytest

from polity_cli.core.transport.questions import decode
from polity_cli.devcluster import wait_for
from tests.real.cluster.notifying import SERVICE, Inbox, configured, leader_of
from tests.support.commands import answer_of
from tests.support.forked_commands import run_on
from tests.support.watching import receiver

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


@pytest.fixture
def inbox():
    return Inbox()


@pytest.fixture
def env(inbox, tmp_path):
    with receiver(inbox.answer) as server:
        yield configured(tmp_path, server.url)


@pytest.fixture
def nodes(cluster, env):
    made = cluster(3, voters="agent", env=env)
    assert run_on(made["n1"], "found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
    return made


def knows_of_a_delivery(node, kind):
    saved = (decode(path.read_bytes()) for path in node.state_dir.glob("*.notify"))
    incidents = [incident for journal in saved for incident in journal["incidents"]]
    return any(incident.get("told") for incident in incidents if incident.get("kind") == kind)


def problems(node):
    return answer_of(run_on(node, "status", "--json"))["work"]["problems"]


def test_no_message_is_lost_although_the_receiver_is_down_and_the_sender_dies(nodes, inbox):
    wait_for(lambda: inbox.heartbeats, 60, "a heartbeat")
    survivor = next(it for it in nodes.nodes if it is not leader_of(nodes))
    assert "sent by one of: n1, n2, n3" in run_on(survivor, "doctor").stdout
    inbox.is_down = True
    retried = ("run", "retried", "--slot-id", "1", "--retries", "1", "--retry-delay", "600", "--", "false")
    with survivor.popen(*retried):  # its retry is not overdue before the end of this test
        wait_for(lambda: problems(survivor), 60, "the first attempt to fail")
    run_on(survivor, "run", "backup", "--slot-id", "1", "--", "false")
    run_on(survivor, *SERVICE, "false")
    shown = wait_for(
        lambda: [it for it in problems(survivor) if it["kind"] == "cannot_notify"], 60, "a warning"
    )
    assert "returned HTTP 503" in shown[0]["text"]
    leader = leader_of(nodes)
    leader.kill()
    inbox.is_down = False
    inbox.wait_for("FAIL failed", "FAIL down")
    is_down = f"; node {leader.name} is down\n"
    wait_for(lambda: is_down in run_on(survivor, "status").stdout, 60, "the headline to name the node")

    with survivor.popen(*SERVICE, "sleep", "600"):
        run_on(survivor, "run", "backup", "--slot-id", "2", "--", "true")
        inbox.wait_for("OK failed", "OK down")
    assert sorted(inbox.entries) == ["FAIL down", "FAIL failed", "OK down", "OK failed"]
    assert f"Node {leader.name} is down." in inbox.messages[-1]
    assert "hidden" not in str([shown, inbox.messages, *(it.voter_log.read_text() for it in nodes.nodes)])


def test_the_test_notification_is_sent_directly_and_warns_that_hooks_send_nothing(
    cluster, env, inbox, tmp_path
):
    (node,) = cluster(1, voters="hook", env=env).nodes
    (warning,) = answer_of(run_on(node, "notify", "test", "--json"))["warnings"]
    assert "sends no notifications, because `polity agent` does not answer" in warning
    assert (inbox.messages, inbox.heartbeats) == (["[polity] TEST n1 can send notifications"], 1)
    node.kill()
    inbox.is_down = True
    done = run_on(node, "notify", "test")
    assert (done.returncode, "returned HTTP 503" in done.stderr, "hidden" in done.stderr) == (8, True, False)
    (tmp_path / "polity.toml").write_text("")
    assert "has no [notify] table" in run_on(node, "notify", "test").stderr


@pytest.mark.release
def test_failover_and_quorum_loss_are_notified_but_retries_and_transfers_are_not(nodes, inbox, tmp_path):
    n1, n2, n3 = nodes.nodes
    fails_once = ("sh", "-c", f"! mkdir {tmp_path}/tried")
    done = n1.polity(
        "run", "job", "--slot-id", "1", "--retries", "1", "--retry-delay", "20", "--", *fails_once
    )
    assert done.returncode == 0, done.stderr
    with n2.popen(*SERVICE, "sleep", "600"):
        wait_for(lambda: run_on(n3, "who", "web").returncode == 0, 60, "a holder")
        with n1.popen(*SERVICE, "sh", "-c", f"touch {tmp_path}/moved; exec sleep 600"):
            wait_for(lambda: run_on(n3, "transfer", "web", "--to", "n1").returncode == 0, 60, "a transfer")
            wait_for((tmp_path / "moved").exists, 60, "the start")
            with n3.popen(*SERVICE, "sleep", "600"):
                n1.kill()
                inbox.wait_for("MOVED take_over")
                run_on(n3, "pause", "web")
    wait_for(
        lambda: knows_of_a_delivery(n3, "take_over"), 60, "n3 to hear that it need not repeat the message"
    )
    n2.kill()
    inbox.wait_for("FAIL no_quorum")
    wait_for(lambda: "about no_quorum" in n3.voter_log.read_text(), 60, "the agent to note the delivery")
    n3.terminate()  # only its file knows of the incident now
    nodes.heal()
    inbox.wait_for("OK no_quorum")
    print(*inbox.messages, sep="\n\n")
    assert inbox.entries == ["MOVED take_over", "FAIL no_quorum", "OK no_quorum"]
