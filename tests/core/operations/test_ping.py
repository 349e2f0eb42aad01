"""The ping on real Serf agents. The simulations supply its acknowledgements themselves."""

import pytest

from polity_cli.core.client.client import Client
from polity_cli.core.config import settings
from polity_cli.core.operations.ping import is_unreachable
from polity_cli.system.clock import Deadline


@pytest.mark.slow
def test_a_node_without_a_polity_agent_is_reachable_until_its_serf_dies(cluster):
    n1, n2 = cluster(2, voters="none").nodes
    with Client(settings.load(environ=n1.env)) as client, client.session() as session:
        assert not is_unreachable(session, "n2", Deadline(30))
        n2.kill()
        assert is_unreachable(session, "n2", Deadline(30))
