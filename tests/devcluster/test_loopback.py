"""Each cluster gets a network of its own, on free ports."""

import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

from polity_cli.devcluster import DevCluster, loopback

pytestmark = pytest.mark.serf


def test_two_clusters_are_isolated_from_each_other(trio: DevCluster) -> None:
    with DevCluster(2, voters="none", name_prefix="m") as other:
        assert not {node.bind_addr for node in trio.nodes} & {node.bind_addr for node in other.nodes}
        assert set(other["m1"].members()) == {"m1", "m2"}
        assert set(trio["n1"].members()) == {"n1", "n2", "n3"}


def test_clusters_of_processes_that_start_at_once_do_not_collide() -> None:
    program = (
        "from polity_cli.devcluster import DevCluster\n"
        "with DevCluster(2, voters='none') as c: print(c['n1'].bind_addr); input()"
    )
    runs = [
        subprocess.Popen(
            [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        for _ in range(4)
    ]
    addresses = [run.stdout.readline() for run in runs if run.stdout]
    for run in runs:
        run.communicate("\n", timeout=20)
    assert all(addresses)
    assert len(set(addresses)) == 4
    assert [run.returncode for run in runs] == [0, 0, 0, 0]


@pytest.fixture
def taken_port() -> Iterator[int]:
    """A port that is in use on all addresses, as by a Serf agent of this machine."""
    with socket.create_server(("0.0.0.0", 0)) as server:
        yield server.getsockname()[1]


def test_ports_in_use_are_skipped(monkeypatch: pytest.MonkeyPatch, taken_port: int) -> None:
    monkeypatch.setattr(loopback, "PORTS", (loopback.Ports(taken_port, 7373), *loopback.PORTS))
    with DevCluster(2, voters="none") as cluster:
        assert not cluster["n1"].bind_addr.endswith(f":{taken_port}")


def test_the_start_is_repeated_if_a_port_is_taken_after_the_check(
    monkeypatch: pytest.MonkeyPatch, taken_port: int
) -> None:
    really_free, asked = loopback._is_free, []

    def free(address: str, ports: loopback.Ports) -> bool:
        asked.append(ports)
        return len(asked) == 1 or really_free(address, ports)

    monkeypatch.setattr(loopback, "PORTS", (loopback.Ports(taken_port, 7373), *loopback.PORTS))
    monkeypatch.setattr(loopback, "_is_free", free)
    with DevCluster(1, voters="none") as cluster:
        assert cluster["n1"].running
    assert asked[:2] == [loopback.PORTS[0]] * 2, "the first attempt should have found the port in use"
