"""`polity agent` waits for Serf, survives its restarts, notifies systemd, and logs foreign clusters."""

import os
import re
import socket
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.agent.startup_checks import check_ledger
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.devcluster import wait_for
from polity_cli.errors import LedgerError
from tests.core.voter.old_leases import store_lease_that_is_over, stored_seconds
from tests.real.cluster.commands import OK, ask, bootstrapped, register_of
from tests.support.agents import end
from tests.support.clusters import ClusterFactory


@pytest.mark.slow
def test_agents_log_voters_of_a_foreign_cluster(cluster: ClusterFactory) -> None:
    env = {"POLITY_TEND": "0.5"}
    left, right = (cluster(1, voters="agent", name_prefix=name, env=env).nodes[0] for name in ("l", "r"))
    for node in (left, right):
        assert ask(node, "found", "--expect", "1", "--min-votes", "1").code == OK
    left.join([right.bind_addr])
    logs = (left.voter_log, right.voter_log)
    wait_for(
        lambda: all("two separate polity clusters" in log.read_text() for log in logs),
        30,
        "both agents to log it",
    )


@pytest.mark.slow
def test_an_agent_survives_restarts_of_serf(cluster: ClusterFactory) -> None:
    nodes = bootstrapped(cluster(3, voters="agent"))
    voter, read_log = nodes["n3"].voter_pid, nodes["n3"].voter_log.read_text
    for number in range(3):
        nodes["n3"].kill_serf()
        assert nodes["n3"].voter_pid == voter
        nodes.heal()
        # All three voters are needed.
        won = ask(nodes["n1"], "elect", f"after restart {number}", "--timeout", "30")
        assert won.code == OK, won
        assert register_of(nodes["n3"], f"after restart {number}").accepted.round >= 0
        # The vote may have come directly, before the agent has found Serf again.
        voting = f"{number + 2} times 'voting as n3'"
        wait_for(lambda n=number: read_log().count("voting as n3") == n + 2, 30, voting)
    assert nodes["n3"].voter_pid == voter
    log = read_log()
    assert "trying again in" in log
    assert "Traceback" not in log


@pytest.mark.slow
def test_an_idle_agent_records_that_a_lease_has_expired(cluster: ClusterFactory) -> None:
    node = cluster(1, voters="agent")["n1"]
    wait_for(lambda: "voting as n1" in node.voter_log.read_text(), 60, "the agent to vote")
    path = ledger_path(str(node.state_dir), "polity", "n1")
    store_lease_that_is_over(path)
    wait_for(lambda: stored_seconds(path) == 0, 60, "the agent to record the end of the lease")


def test_an_agent_started_before_serf_waits_for_it(cluster: ClusterFactory) -> None:
    nodes = cluster(1, voters="none")
    node = nodes["n1"]
    node.kill()
    with node.popen("agent") as agent:
        assert agent.stderr is not None
        assert "trying again in" in agent.stderr.readline()
        node.start()
        wait_for(lambda: "non-voter n1" in agent.stderr.readline(), 20, "the agent to serve")
        assert end(agent)[0] == 0


@pytest.mark.parametrize("kind", ["a path", "an abstract name"])
@pytest.mark.slow
def test_the_agent_notifies_systemd(cluster: ClusterFactory, tmp_path: Path, kind: str) -> None:
    name = str(tmp_path / "notify") if kind == "a path" else f"@polity-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("\0" + name[1:] if name.startswith("@") else name)
        systemd.settimeout(20)
        nodes = cluster(1, voters="none", env={"NOTIFY_SOCKET": name})
        node = nodes["n1"]
        with node.popen("agent") as agent:
            assert systemd.recv(1000) == b"READY=1\nSTATUS=serving as the non-voter n1"
            node.kill_serf()
            assert systemd.recv(1000).startswith(b"STATUS=the Serf agent is unreachable: ")
            node.start()
            received = b""
            while b"READY=1" not in received:
                received = systemd.recv(1000)
            code, _ = end(agent)
            assert code == 0
            while received != b"STOPPING=1":
                received = systemd.recv(1000)


def test_an_agent_exits_if_it_cannot_write_its_ledger(tmp_path):
    """For example if root owns the ledger and the agent runs as another user, who can only read it."""
    with closing(Ledger.open(str(tmp_path / "ledger"), "n1")) as ledger:
        check_ledger(ledger)
        ledger._db._connection.execute("PRAGMA query_only = ON")
        with pytest.raises(LedgerError, match="readonly database"):
            check_ledger(ledger)


@pytest.mark.slow
def test_the_warnings_thin_out_in_each_outage_of_serf(cluster: ClusterFactory) -> None:
    (node,) = cluster(1, voters="agent").nodes

    def delays_s() -> list[float]:
        return [float(s) for s in re.findall(r"trying again in (\S+) s", node.voter_log.read_text())]

    node.kill_serf()
    wait_for(lambda: len(delays_s()) >= 4, 60, "four warnings")
    assert delays_s()[3] >= 2.5, "the delay doubles, and only the 8th attempt has such a long one"
    node.voter_log.write_text("")
    node.start()
    wait_for(lambda: "voting as" in node.voter_log.read_text(), 60, "the agent to reconnect")
    node.kill_serf()
    wait_for(lambda: len(delays_s()) >= 2, 30, "warnings about the next outage")
