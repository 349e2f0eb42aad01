"""Hosts whose Serf node name follows the host name keep their cluster when they are renamed."""

import pytest

from tests.real.hosts.hosts import wait_for
from tests.real.samples.evidence import RESCUE, check_evidence_rules
from tests.real.samples.groups import LIMIT_S, ask, at_once, wait_for_voters

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
OTHER_USER = "setpriv --reuid=nobody env HOME=/nonexistent"


def start(host, name):
    host.do(
        f"hostname {name}; systemd-run --collect -u gossip -p Restart=always serf agent -bind {host.address} "
        "-retry-join 10.0.0.1 -retry-interval 1s; "
        "systemd-run --collect -u voter sh -c 'exec polity agent --vote --expect 3 2>/run/voter.log'"
    )


def restart(hosts, name):
    """Restart Serf and the agent under a name, in which {} stands for the host's original name."""
    at_once(lambda host: host.run("systemctl stop voter gossip; rm /run/voter.log"), hosts)
    for host in hosts:
        start(host, name.format(host.name))
    for host in hosts:
        wait_for(lambda host=host: "voting as" in agent_log(host), LIMIT_S, "the agent to start")
        host.do("serf join 10.0.0.1 10.0.0.2 10.0.0.3")


def agent_log(host):
    return host.run("cat /run/voter.log").stdout


def wait_for_error(host, command, text):
    wait_for(lambda: text in host.run(command).stderr, LIMIT_S, text, seen=lambda: str(host.run(command)))


@pytest.fixture
def hosts(site_of):
    hosts = site_of(3).hosts
    restart(hosts, "{}")
    wait_for_voters(hosts[0], hosts)
    hosts[0].do("polity elect primary")
    return hosts


def test_no_user_bootstraps_renamed_hosts_and_the_old_names_bring_the_cluster_back(hosts):
    db1 = hosts[0]
    restart(hosts, "{}.example.com")
    wait_for(lambda: "polity@db1.ledger" in agent_log(db1), LIMIT_S, "the agent to refuse")
    for command in (
        "polity elect primary",
        f"{OTHER_USER} polity elect primary",
        "polity voters",
        "polity doctor",
    ):
        refused = db1.run(command)
        assert refused.returncode == 8, refused
        assert "polity@db1.ledger belongs to a cluster" in " ".join((refused.stdout + refused.stderr).split())

    for host in hosts:  # Serf keeps its new name until it restarts
        host.do(f"hostname {host.name}")
    assert "polity@db1.ledger" in db1.run("polity elect primary").stderr

    restart(hosts, "{}")
    assert ask(db1, "who primary --wait")["holder"] == "db1"


@pytest.mark.release
def test_a_renamed_majority_is_advised_to_restore_its_names(hosts):
    restart(hosts[1:], "new-{}")
    for command in ("polity who primary --timeout 3", "polity voters", f"{OTHER_USER} polity voters"):
        wait_for_error(hosts[1], command, "polity@db2.ledger")
    assert "rescue" not in hosts[1].run("polity doctor 2>&1; polity status 2>&1").stdout


@pytest.mark.release
def test_a_rolling_rename_keeps_the_cluster(hosts):
    for host in hosts:
        restart([host], "new-{}")

        def is_replaced(host=host):
            voters = {row["node"] for row in ask(host, "voters").get("voters", ()) if row["enrolled"]}
            return f"new-{host.name}" in voters and host.name not in voters

        wait_for(is_replaced, LIMIT_S, f"the new name of {host.name} to get its vote")
    assert ask(hosts[0], "who primary")["holder"] == "db1"
    hosts[0].do("mkdir /run/former; cp /var/lib/polity/polity@db1.ledger* /run/former")
    assert "still has a quorum" in hosts[0].run(f"{RESCUE} --state-dir /run/former").stderr
    check_evidence_rules(hosts[0].do, hosts[1].do)
