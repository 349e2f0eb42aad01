"""A local cluster starts, converges and grows, and a failed start leaves nothing."""

import uuid
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from polity_cli.errors import BadInput, SerfTimeout, Unfit
from tests.devcluster.processes import marked

pytestmark = pytest.mark.serf


@pytest.mark.parametrize("size", [1, 2, 5])
def test_every_node_sees_exactly_the_nodes_of_its_cluster_after_the_start(size: int) -> None:
    with DevCluster(size, voters="none") as cluster:
        names = [f"n{i}" for i in range(1, size + 1)]
        assert [node.name for node in cluster.nodes] == names
        for node in cluster.nodes:
            assert node.members() == dict.fromkeys(names, "alive")


def test_each_node_has_its_own_address_folder_and_state(trio: DevCluster) -> None:
    assert len({node.bind_addr for node in trio.nodes}) == 3
    assert all(node.rpc_addr.startswith("127.") for node in trio.nodes)
    for node in trio.nodes:
        assert node.folder == trio.folder / node.name
        assert node.state_dir.is_dir()
        assert "Serf agent running" in node.serf_log.read_text()
        assert node.env["SERF_RPC_ADDR"] == node.rpc_addr
        assert node.env["POLITY_STATE_DIR"] == str(node.state_dir)
    assert trio["n2"] is trio.nodes[1]
    with pytest.raises(KeyError, match="n1, n2, n3"):
        trio["n9"]


@pytest.mark.parametrize("size", [0, -1, 251])
def test_an_impossible_size_is_bad_input(size: int) -> None:
    with pytest.raises(BadInput):
        DevCluster(size)


def test_only_a_temporary_folder_is_removed(tmp_path: Path) -> None:
    with DevCluster(1, voters="none") as cluster:
        temporary = cluster.folder
        assert temporary.is_dir()
    assert not temporary.exists()
    with DevCluster(1, voters="none", folder=tmp_path / "kept") as cluster:
        pass
    assert (tmp_path / "kept" / "n1" / "serf.log").exists()


def test_nodes_find_each_other_after_all_were_killed() -> None:
    with DevCluster(3, voters="none") as cluster:
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start()
        cluster.wait_converged(timeout_s=10)
        assert cluster["n1"].members() == dict.fromkeys(["n1", "n2", "n3"], "alive")


def test_a_new_node_joins() -> None:
    with DevCluster(1, voters="none") as cluster:
        added = cluster.add_node()
        cluster.wait_converged(timeout_s=5)
        assert added.name == "n2"
        assert cluster["n1"].members() == {"n1": "alive", "n2": "alive"}


@pytest.mark.slow
def test_if_nodes_do_not_converge_the_error_lists_their_views(trio: DevCluster) -> None:
    with DevCluster(1, voters="none", name_prefix="lone") as other:
        trio["n1"].join([other["lone1"].bind_addr])
        # The joined node answers before it has updated its own list.
        wait_for(lambda: len(other["lone1"].members()) == 4, 5, "the guest to see its hosts")
        with pytest.raises(SerfTimeout, match="lone1 sees lone1 n1 n2 n3"):
            other.wait_converged(timeout_s=1)
        other["lone1"].leave()
    wait_for(lambda: trio["n1"].members()["lone1"] == "left", 5, "the guest to leave")


def test_a_failed_start_leaves_nothing(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", None)
    mark = f"MARK={uuid.uuid4()}"
    cluster = DevCluster(2, voters="agent", agent_command=["no-such-voter"], env=dict([mark.split("=")]))
    with pytest.raises(Unfit, match="no-such-voter"):
        cluster.start()
    assert marked(mark) == []
    assert list(tmp_path.iterdir()) == []
    cluster.stop()
