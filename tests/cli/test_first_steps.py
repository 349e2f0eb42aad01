"""What a newcomer is told without Serf, without a cluster, or after guessing a command."""

import re
import subprocess
import sys

import pytest

from polity_cli.cli.common import new_node
from polity_cli.core.config.paths import file_of
from tests.support.commands import NO_AGENT, environment, polity

DEMO = "on this machine, run `polity demo`"


@pytest.mark.parametrize("command", ["elect a", "status", "run a -- true", "watch", "doctor"])
def test_without_serf_the_demo_is_offered_only_where_polity_has_never_run(tmp_path, command):
    name, *rest = command.split()
    words = name, "--rpc-addr", NO_AGENT, "--state-dir", str(tmp_path), *rest
    done = polity(*words)
    assert (done.returncode, DEMO in done.stdout + done.stderr) == (7, True), done
    with open(file_of(str(tmp_path), "polity", "n1", "ledger"), "w"):
        done = polity(*words)
    assert (done.returncode, "demo" in (done.stdout + done.stderr).replace(str(tmp_path), "")) == (7, False)


def test_init_is_suggested_only_between_the_installation_of_the_unit_and_the_setup(tmp_path, monkeypatch):
    unit, serf = tmp_path / "polity.service", tmp_path / "serf"
    monkeypatch.setattr(new_node, "_UNIT_FILES", [unit])
    monkeypatch.setattr(new_node, "_SERF_FOLDER", serf)
    assert "polity init" not in new_node.first_steps()
    for step in unit.touch, serf.mkdir:
        step()
        assert "`polity init`" in new_node.first_steps()
    (serf / "node.json").touch()
    assert "polity init" not in new_node.first_steps()


def test_the_offer_says_if_serf_has_to_be_installed(tmp_path):
    done = polity("elect", "a", POLITY_STATE_DIR=str(tmp_path), PATH=str(tmp_path))
    assert "install Serf and run `polity demo`" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("size", "command"), [(1, "elect a"), (1, "status"), (3, "found --timeout 1")])
def test_without_a_cluster_the_demo_is_offered(cluster, size, command):
    node = cluster(size, voters="none")["n1"]
    assert DEMO in node.polity(*command.split(), "--rpc-addr", node.rpc_addr).stderr


@pytest.mark.release
def test_the_offered_command_works_outside_a_checkout(tmp_path):
    hint = polity("elect", "a", POLITY_STATE_DIR=str(tmp_path)).stderr
    words = re.findall(r"`polity (.*?)`", hint)[-1].split()
    command = [sys.executable, "-P", "-m", "polity_cli", *words]
    done = subprocess.run(command, cwd=tmp_path, env=environment(), capture_output=True, check=False)
    assert done.returncode == 0, done


@pytest.mark.parametrize(
    ("word", "hint"),
    [("stop", "--stop`"), ("restart", "--stop`"), ("start", "--install`"), ("x", "--help`")],
)
def test_a_guessed_subcommand_of_the_agent_points_to_its_option(word, hint):
    done = polity("agent", word)
    assert (done.returncode, hint in done.stderr) == (2, True), done
