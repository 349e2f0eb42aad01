"""Three voters that reach each other directly."""

from contextlib import contextmanager

from polity_cli import Polity
from polity_cli.devcluster import DevCluster, wait_for


@contextmanager
def linked_voters():
    with DevCluster(3, voters="agent") as cluster:
        node = cluster.nodes[0]
        assert node.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
        wait_for(
            lambda: "n1, n2, n3 can be reached" in node.polity("doctor").stdout, 30, "direct connections"
        )
        yield cluster


@contextmanager
def three_voters():
    """The first node, and the library connected to it."""
    with linked_voters() as cluster:
        node = cluster.nodes[0]
        with Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False) as polity:
            yield node, polity
