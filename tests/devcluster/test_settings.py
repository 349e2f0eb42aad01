"""The configuration and the environment that the nodes of a local cluster get."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from tests.devcluster.processes import SLEEPER, serf_query

pytestmark = pytest.mark.serf


@pytest.mark.slow
def test_the_handler_of_each_node_uses_the_state_directory_of_that_node() -> None:
    with DevCluster(3, handler='echo "$POLITY_STATE_DIR $POLITY_NAMESPACE"', namespace="red") as cluster:
        wanted = {f"{node.state_dir} red" for node in cluster.nodes}
        # Some queries miss a node, so ask again.
        answers: set[str] = set()

        def complete() -> bool:
            answers.update(serf_query(cluster["n1"], "red"))
            return answers == wanted

        wait_for(complete, 10, "an answer of every node", seen=lambda: f"{answers}, not {wanted}")
        assert serf_query(cluster["n1"], "polity") == []


def test_only_nodes_that_vote_have_the_voters_tag(tmp_path: Path) -> None:
    with DevCluster(1, voters="agent", agent_command=SLEEPER, folder=tmp_path) as cluster:
        cluster.add_node(voters="none")
        tags = [json.loads((tmp_path / name / "serf.json").read_text()).get("tags") for name in ("n1", "n2")]
        assert tags == [{"polity": "voter"}, None]
        assert cluster["n1"].voter_pid is not None
        assert cluster["n2"].voter_pid is None


def test_an_agent_with_a_token_refuses_clients_without_it(monkeypatch: pytest.MonkeyPatch) -> None:
    with DevCluster(2, voters="none", rpc_auth="secret") as cluster:
        node = cluster["n1"]
        assert set(node.members()) == {"n1", "n2"}
        assert node.env["SERF_RPC_AUTH"] == "secret"
        assert (node.folder / "serf.json").stat().st_mode & 0o077 == 0
        refused = subprocess.run(
            ["serf", "members"], env=node.env | {"SERF_RPC_AUTH": ""}, capture_output=True, timeout=20
        )
        assert refused.returncode != 0


def test_settings_of_the_developer_are_not_inherited(
    monkeypatch: pytest.MonkeyPatch, trio: DevCluster
) -> None:
    monkeypatch.setenv("SERF_RPC_AUTH", "mine")
    monkeypatch.setenv("POLITY_CONFIG", "/mine")
    monkeypatch.setenv("POLITY_STATE_DIR", "/mine")
    env = trio["n1"].env
    assert "mine" not in env.values()
    assert "/mine" not in env.values()
    assert env["PATH"].split(os.pathsep)[0] == str(Path(sys.executable).parent)
