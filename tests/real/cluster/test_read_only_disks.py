"""Voters that start on read-only disks answer reads, but cannot vote. Every health check must show that."""

import http.client
import json
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from polity_cli.devcluster import wait_for
from tests.support.disks import small_disk
from tests.support.http_nodes import PORT, ask, host_of

# The state directory is read-only, so the configuration must be elsewhere.
AGENT = f"""
config=$POLITY_STATE_DIR.toml
printf '[http]\\nlisten = "%s:{PORT}"\\n' "${{SERF_RPC_ADDR%:*}}" >"$config"
POLITY_CONFIG=$config exec "$0" -m polity_cli agent
"""


def metrics_of(node):
    with closing(http.client.HTTPConnection(host_of(node), PORT, timeout=30)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()


def verdicts(node):
    """Return whether each check on this node reports a working quorum."""
    findings = json.loads(node.polity("doctor", "--json").stdout)["findings"]
    return {
        "/ready": ask(node, "/ready")[0] == 200,
        "status": node.polity("status").returncode == 0,
        "voters": json.loads(node.polity("voters", "--json").stdout)["has_quorum"],
        "doctor": not any(found["check"] == "quorum" and found["level"] == "FAIL" for found in findings),
        "metric": "\npolity_has_quorum 1" in metrics_of(node),
    }


def restart(node, mode):
    node.kill_voter()
    subprocess.run(["mount", "-o", f"remount,{mode}", node.state_dir], check=True)
    node.start_voter()
    wait_for(lambda: ask(node, "/health")[0], 30, "the agent to listen")


def await_verdict(node, has_quorum):
    seen = {}

    def agree():
        seen.update(verdicts(node))
        return set(seen.values()) == {has_quorum}

    wait_for(agree, 60, f"all checks on {node.name} to agree", seen=lambda: str(seen))


@pytest.mark.slow
def test_all_checks_report_a_quorum_that_cannot_write(cluster):
    agent = ("/bin/sh", "-c", AGENT, sys.executable)
    n1, n2, n3 = cluster(3, voters="agent", agent_command=agent).nodes
    with ExitStack() as disks:
        for node in (n2, n3):
            disks.enter_context(small_disk(node))
        assert n1.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0

        restart(n2, "ro")
        wait_for(lambda: "n2 cannot write" in n1.polity("status").stdout, 30, "the report of n2")
        await_verdict(n1, True)

        restart(n3, "ro")
        for node in (n1, n2):  # n2 still has the socket of its killed agent
            await_verdict(node, False)
        assert ask(n1, "/ready")[1]["error"].endswith("check n2, n3")

        restart(n3, "rw")
        await_verdict(n1, True)
        assert n1.polity("elect", "db").returncode == 0
