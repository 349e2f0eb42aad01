"""A partitioned holder fails its load balancer check before another node reports holding the role."""

import threading
import time
from contextlib import ExitStack, closing
from itertools import groupby

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.real.cluster.commands import OK
from tests.real.cluster.load_balancers import reached, serve, start
from tests.real.netns.cluster import NetCluster
from tests.support.http_nodes import ask


class Checks(threading.Thread):
    """Asks a node again and again, as a load balancer does, and keeps when it answered 200."""

    def __init__(self, cluster, node):
        super().__init__(daemon=True)
        self.held = []
        self.ended = threading.Event()
        self._cluster, self._node = cluster, node
        self.start()

    def run(self):
        with self._cluster.outside():
            while not self.ended.wait(0.02):
                asked_s = time.monotonic()
                if ask(self._node, "/role/web")[0] == 200:
                    self.held.append((asked_s, time.monotonic()))


@pytest.mark.slow
def test_a_partitioned_holder_returns_503_before_another_node_returns_200(networks, tmp_path):
    config = tmp_path / "polity.toml"
    config.write_text('[http]\nlisten = "0.0.0.0:7380"\n')
    with NetCluster(3, env={"POLITY_CONFIG": str(config)}) as cluster:
        n1, n2, _ = cluster.nodes
        assert n1.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == OK
        assert n1.polity("elect", "web").returncode == OK
        first, second = Checks(cluster, n1), Checks(cluster, n2)
        wait_for(lambda: first.held, 10, "n1 to say 200")
        cluster.cut(["n1"], ["n2", "n3"])
        cut_s = time.monotonic()
        assert n2.polity("transfer", "web", "--to", "n2", "--holder", "n1").returncode == OK
        wait_for(lambda: second.held, 10, "n2 to say 200")
        time.sleep(0.2)
        for checks in (first, second):
            checks.ended.set()
            checks.join(5)
    assert first.held[-1][0] > cut_s, "a cut alone changes nothing at once"
    assert first.held[-1][0] < second.held[0][1], "n1 still said 200 when n2 had said so"


@pytest.mark.release
def test_haproxy_stops_using_a_paused_or_partitioned_holder(networks, tmp_path):
    config = tmp_path / "polity.toml"
    config.write_text('[http]\nlisten = "0.0.0.0:7380"\n')
    with NetCluster(3, env={"POLITY_CONFIG": str(config)}) as cluster, ExitStack() as stack:
        n1, n2, n3 = cluster.nodes
        assert n1.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == OK
        assert n1.polity("elect", "web").returncode == OK
        # The services go on, and HAProxy reaches them all: only its checks keep it from a former holder.
        for node in cluster.nodes:
            with cluster.spaces[node.name].inside():
                serve(node, stack)
        children = stack.enter_context(closing(Children()))
        with cluster.outside():
            wait_for(lambda: ask(n1, "/role/web")[0] == 200, 10, "n1 to say 200")
            port, _ = start("haproxy", cluster.nodes, tmp_path, children)
        answers = []

        def wait_until_reached(node):
            def is_steady():
                with cluster.outside():
                    answers.append(reached(port))
                return answers[-10:] == [node.name] * 10

            wait_for(is_steady, 30, f"requests to reach {node.name}", seen=lambda: str(answers[-10:]))

        wait_until_reached(n1)
        n1.pause()
        assert n2.polity("transfer", "web", "--to", "n2", "--wait").returncode == OK
        wait_until_reached(n2)
        cluster.heal()
        cluster.isolate("n2")
        assert n3.polity("transfer", "web", "--to", "n3", "--wait").returncode == OK
        wait_until_reached(n3)
    # HAProxy would take turns between two nodes.
    names = ["n1", "n2", "n3"]
    assert [name for name, _ in groupby(answer for answer in answers if answer in names)] == names
