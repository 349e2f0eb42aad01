"""Reloading `polity agent`, and how it handles changes to Serf's tags, name, key or addresses."""

import json
import os
import signal
import socket
import subprocess
import sys
import time

import pytest

from polity_cli.core.operations.reports import read_reports
from polity_cli.devcluster import wait_for
from polity_cli.errors import SerfRequestError, Unfit
from polity_cli.serf.tags import excess_bytes
from polity_cli.system import reload_socket
from tests.real.cluster.agent_tokens import NEW_KEY, OLD_KEY, logged, token
from tests.real.cluster.autoscaling import OPTIONS as VOTE_OPTIONS
from tests.real.cluster.commands import OK, ask, bootstrapped
from tests.support.sessions import session_on


def restart_serf(node, **changes):
    file = node.folder / "serf.json"
    config = json.loads(file.read_text()) | changes
    file.write_text(json.dumps({key: value for key, value in config.items() if value is not None}))
    node.kill_serf()
    node.start()


@pytest.mark.slow
def test_serf_starts_again_with_a_full_tags_file(cluster):
    (node,) = cluster(1, voters="agent").nodes
    file = node.folder / "tags.json"
    file.write_text(json.dumps({"many": "x" * 460}))
    restart_serf(node, tags=None, tags_file=str(file))
    logged(node, "rejected the tag")
    assert "polity-direct" not in file.read_text()
    printed = node.polity("serf-config", "--agent")
    assert "serf tags -set polity=voter" in printed.stderr
    assert "serf tags -set polity=voter" in json.dumps(ask(node, "doctor").data)
    restart_serf(node, **json.loads(printed.stdout))


def test_the_size_of_tags_is_counted_as_serf_counts_it(cluster):
    (node,) = cluster(1, voters="none").nodes
    with node.serf() as serf:
        tags = serf.members()[0].tags | {"middle": "é" * 20, "long": "x" * 600}
        tags["long"] = tags["long"][excess_bytes(tags) :]
        serf.tags(tags)
        assert "tags" not in json.loads(_config_beside(node, tags))
        with pytest.raises(SerfRequestError, match="exceeds limit"):
            serf.tags({"long": tags["long"] + "x"})


def _config_beside(node, tags):
    file = node.folder / "serf.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"tags": tags}))
    return node.polity("serf-config", "--agent", "--namespace", "another").stdout


def test_a_failed_serf_config_leaves_a_file_that_serf_can_read(tmp_path):
    with (tmp_path / "polity.json").open("w") as file:
        command = [sys.executable, "-m", "polity_cli", "serf-config", "--config", str(tmp_path / "missing")]
        assert subprocess.run(command, stdout=file, stderr=subprocess.DEVNULL, check=False).returncode
    assert json.loads((tmp_path / "polity.json").read_text()) == {}


@pytest.mark.slow
def test_a_renamed_node_gets_a_new_ledger_without_an_agent_restart(cluster):
    (node,) = cluster(1, voters="agent").nodes
    logged(node, "voting as n1")
    pid = node.voter_pid
    restart_serf(node, node_name="right", snapshot_path=None)
    logged(node, f"voting as right with {node.state_dir}/polity@right.ledger")
    assert node.voter_log.read_text().count("voting as right") == 1
    assert node.voter_pid == pid


@pytest.mark.slow
def test_with_advertise_the_direct_port_opens_where_serf_binds(cluster):
    (node,) = cluster(1, voters="agent").nodes
    host = node.bind_addr.rpartition(":")[0]
    logged(node, f"listening for other agents at {host},")
    restart_serf(node, advertise="127.255.255.254:7946", snapshot_path=None)
    logged(node, f"listening for other agents at {host},", 2)


@pytest.mark.slow
def test_a_restart_of_serf_changes_the_token_only_with_another_key(cluster):
    (node,) = cluster(1, voters="agent", serf_config={"encrypt_key": OLD_KEY}).nodes
    first = token(node)
    restart_serf(node)
    time.sleep(2)
    assert token(node) == first
    restart_serf(node, encrypt_key=NEW_KEY)
    wait_for(lambda: token(node) != first, 30, "a new token")


@pytest.mark.slow
def test_a_non_voter_detects_a_new_key_without_querying_other_nodes(cluster):
    (node,) = cluster(1, voters="non-voter", serf_config={"encrypt_key": OLD_KEY}).nodes
    first = token(node)
    restart_serf(node, encrypt_key=NEW_KEY)
    wait_for(lambda: token(node) != first, 30, "a new token")
    assert "list-keys" not in node.serf_log.read_text()


@pytest.mark.slow
def test_a_short_lease_survives_a_key_change_and_a_reload(cluster):
    nodes = bootstrapped(cluster(3, voters="agent", serf_config={"encrypt_key": OLD_KEY}), "--min-votes", "2")
    node = nodes["n1"]
    before = {token(each) for each in nodes.nodes}
    with node.popen("run", "web", "--lease", "2", "--", "sh", "-c", "echo up; exec sleep 600") as run:
        assert run.stdout.readline() == "up\n"
        with node.serf() as serf:
            serf.install_key(NEW_KEY)
            serf.use_key(NEW_KEY)
            serf.remove_key(OLD_KEY)
        wait_for(lambda: before.isdisjoint(map(token, nodes.nodes)), 30, "new tokens")
        time.sleep(7)  # the old tokens expire
        assert run.poll() is None
        for each in nodes.nodes:
            os.kill(each.voter_pid, signal.SIGHUP)
        logged(node, "configuration was reloaded")
        time.sleep(3)
        assert run.poll() is None
        answer = ask(nodes["n2"], "who", "web")
        assert (answer.code, answer.data["holder"], answer.data["term"]) == (OK, "n1", 1)


@pytest.mark.slow
def test_a_reload_returns_with_its_result_and_never_restarts_the_voter(cluster, tmp_path):
    file = tmp_path / "polity.toml"
    file.write_text("")
    (node,) = cluster(1, voters="agent", env={"POLITY_CONFIG": str(file)}).nodes
    logged(node, "listening for other agents")
    host = node.bind_addr.rpartition(":")[0]
    for port in (7411, 7412):
        file.write_text(f'[http]\nlisten = "{host}:{port}"')
        reload_socket.request(node.voter_pid)
        socket.create_connection((host, port)).close()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, 7411))
    broken_at = time.time()
    file.write_text("nonsense = 1")
    with pytest.raises(Unfit, match="nonsense"):
        reload_socket.request(node.voter_pid)
    with session_on(node) as session:
        assert 0 < read_reports(session)[node.name].reloaded_at < broken_at
    log = node.voter_log.read_text()
    assert (log.count("voting as"), log.count("listening for other agents")) == (1, 1)


@pytest.mark.slow
def test_sighup_reloads_the_configuration_unless_it_is_invalid(cluster, tmp_path):
    file = tmp_path / "polity.toml"
    file.write_text("")
    (node,) = cluster(1, voters="agent", env={"POLITY_CONFIG": str(file)}).nodes
    logged(node, "listening for other agents")
    pid = node.voter_pid
    file.write_text("nonsense = 1")
    os.kill(pid, signal.SIGHUP)
    logged(node, "keeping the old configuration")
    for times in (1, 2):
        file.write_text(f'[direct]\nlisten = "{node.bind_addr.rpartition(":")[0]}:{7400 + times}"')
        os.kill(pid, signal.SIGHUP)
        logged(node, f"TCP port {7400 + times}")
    assert node.voter_pid == pid


@pytest.mark.slow
@pytest.mark.parametrize("endpoint", [True, False], ids=["with direct tag", "without direct tag"])
def test_an_agent_whose_tags_just_fitted_before_the_bootstrap_starts_again(cluster, endpoint):
    (node,) = cluster(1, **VOTE_OPTIONS).nodes
    token(node)
    node.kill_voter()
    with node.serf() as serf:
        if not endpoint:
            serf.tags(delete=["polity-direct"])
        excess = excess_bytes(serf.members()[0].tags | {"meta": "x" * 600})
        serf.tags({"meta": "x" * (600 - excess)})
    for command in ("found --expect 1 --wait", "elect primary --wait"):
        node.voter_log.write_text("")
        node.start_voter()
        logged(node, "voting as n1")
        assert ask(node, *command.split()).code == OK
        node.kill_voter()
