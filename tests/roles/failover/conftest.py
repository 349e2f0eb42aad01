"""The fixture that the tests of this folder share."""

import logging

import pytest

from tests.proofs.simulator.source import replace_source
from tests.roles.failover.managing import give


@pytest.fixture
def with_job(simulated, monkeypatch, caplog):
    """Makes a cluster at the time 0 in which n1 holds the role `job`, and fails at `fails_s` if given."""
    caplog.set_level(logging.INFO, "polity")

    def make(fails_s=None, *, holder="n1", voters=3, nodes=3):
        cluster = simulated(voters, nodes)
        cluster.caplog = caplog
        replace_source(monkeypatch, uniform=cluster.chance.uniform)
        if holder:
            give(cluster, holder)
        cluster.now_s = 0.0
        if fails_s is not None:
            cluster.at(fails_s, cluster.kill, "n1")
        return cluster

    return make
