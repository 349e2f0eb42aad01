"""`FakeCluster` covers a `Polity` that was created before its block, as in an imported module."""

import asyncio
import socket

import pytest

from polity_cli import Polity, SerfUnreachable
from polity_cli.testing import FakeCluster


@pytest.fixture
def polity(tmp_path):
    """A real client, on a machine without Serf."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with Polity(rpc_addr=f"127.0.0.1:{unused.getsockname()[1]}", state_dir=tmp_path) as made:
            yield made


def decorated(polity):
    return polity.hold("report", wait=False)(lambda: polity.tenure("report").term)


def test_a_decorated_function_uses_each_fake_and_then_the_real_cluster_again(polity):
    report = decorated(polity)
    for _ in range(2):
        with FakeCluster() as cluster:
            assert report() == 1
            assert cluster.connect("n2").query_log("report")[-1].holder == "n1"
    with pytest.raises(SerfUnreachable):
        report()


def test_the_node_name_is_that_of_the_cluster_in_use(polity):
    vars(polity)["node"] = "web1"  # as if the program had read it from Serf
    with FakeCluster():
        assert polity.node == "n1"
    with pytest.raises(SerfUnreachable):
        _ = polity.node


def test_an_async_function_uses_the_fake(polity):
    @polity.hold("report", wait=False)
    async def report():
        return polity.query_role("report")

    with FakeCluster():
        assert asyncio.run(report()) == "n1"


def test_a_module_that_one_test_has_imported_uses_the_fake_of_the_next():
    with FakeCluster() as cluster:
        report = decorated(Polity())
        cluster.grant("report", "n2")
    with FakeCluster():
        assert report() == 1


def test_a_forgotten_standby_ends_with_the_fake(polity):
    calls = []
    with FakeCluster() as cluster:
        polity.standby("web", start=lambda: calls.append("start"), stop=lambda: calls.append("stop"))
        cluster.wait_for(lambda: calls)
    assert calls == ["start", "stop"]


def test_a_connection_to_another_test_cluster_stays_on_its_node():
    with FakeCluster() as outer, outer.connect("n2") as polity, FakeCluster():
        assert polity.node == "n2"
