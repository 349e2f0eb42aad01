"""`polity metrics` on nodes that have only the hook."""

import shlex

import pytest

from polity_cli.config.serf_handler import hook_path
from tests.bench.changes import voters_with_roles


@pytest.mark.serf
@pytest.mark.slow
def test_a_long_list_of_roles_is_no_lack_of_a_quorum():
    slow = f"sleep 0.2; {shlex.quote(hook_path())}"
    with voters_with_roles(70, voters="hook", handler=slow) as cluster:
        lines = cluster.nodes[0].polity("metrics").stdout.splitlines()
    assert {"polity_has_quorum 1.0", 'polity_roles{state="held"} 70.0'} <= set(lines)
