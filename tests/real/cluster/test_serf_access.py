"""Commands on a Serf agent that has its own RPC address and token."""

import re

import pytest

from tests.real.cluster.commands import SERF, ask, ok
from tests.support.commands import polity, shell


@pytest.fixture
def node(shared_cluster):
    (node,) = shared_cluster(1, voters="agent", rpc_auth="secret").nodes
    ok(ask(node, "found", "--expect", "1"))
    return node


def test_a_waiting_cron_job_fails_at_once_with_a_rejected_token(node):
    words = "run", "backup", "--slot", "0 3 * * *", "--wait", "--conflict-exit-code", "0", "--", "true"
    done = polity(*words, **node.env | {"SERF_RPC_AUTH": "wrong"})
    assert done.returncode == SERF
    assert "Invalid authentication token" in done.stderr


@pytest.mark.slow
def test_a_standby_reports_a_rejected_token_and_recovers_when_it_is_corrected(node, tmp_path):
    token = tmp_path / "token"
    token.write_text("wrong")
    with node.popen("run", "web", "--wait", "--rpc-auth-file", str(token), "--", "echo", "ran") as run:
        assert "Invalid authentication token" in run.stderr.readline()
        assert "--rpc-auth-file" in run.stderr.readline()
        (tmp_path / "new").write_text("secret")
        (tmp_path / "new").replace(token)
        assert run.stdout.readline() == "ran\n"


def test_a_pasted_hint_reaches_the_serf_agent_given_in_the_options(node, tmp_path):
    token = tmp_path / "the token"
    token.write_text("secret")
    ok(ask(node, "elect", "primary"))
    options = "--rpc-addr", node.rpc_addr, "--rpc-auth-file", str(token), "--state-dir", str(node.state_dir)
    refused = polity("forget", "primary", *options)
    command = re.search("`(.+)`", refused.stderr)[1]
    assert "primary is vacant" in shell(command, PATH=node.env["PATH"]).stdout
