"""Fixtures and steps that the tests of `Polity.hold` share."""

from contextlib import ExitStack

import pytest

from polity_cli import Polity
from tests.real.cluster.commands import bootstrapped


@pytest.fixture
def nodes(shared_cluster):
    return bootstrapped(shared_cluster(3, voters="agent"), "--min-votes", "2")


@pytest.fixture
def polities(nodes):
    with ExitStack() as stack:
        yield [stack.enter_context(connect(node)) for node in nodes.nodes]


@pytest.fixture
def role(request):
    return request.node.name[-100:]


def connect(node):
    return Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False)


def waiting(node, role):
    return node.polity("who", role, "--json").stdout.partition('"waiting": ')[2].partition("]")[0]
