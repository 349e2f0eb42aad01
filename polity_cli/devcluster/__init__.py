"""Runs local clusters of real Serf agents on loopback addresses, for `polity demo` and for tests.

    with DevCluster(3) as cluster:
        cluster["n1"].polity("elect", "leader")
        cluster["n1"].kill()
        cluster.wait_converged()

Local clusters need Linux, which routes all of 127.0.0.0/8 to loopback and has abstract sockets.
"""

from polity_cli.devcluster.cluster import DevCluster
from polity_cli.devcluster.node import DevNode
from polity_cli.devcluster.settings import Settings, Voters
from polity_cli.devcluster.wait import wait_for

__all__ = ["DevCluster", "DevNode", "Settings", "Voters", "wait_for"]
