"""`polity metrics` on nodes that have only the hook."""

import shlex

import pytest

from polity_cli.core.config.serf_handler import hook_path
from tests.bench.changes import voters_with_roles
from tests.support.commands import polity


@pytest.mark.release
@pytest.mark.serf
@pytest.mark.alone
def test_a_long_list_of_roles_is_not_mistaken_for_a_lost_quorum():
    slow = f"sleep 0.2; {shlex.quote(hook_path())}"
    with voters_with_roles(70, voters="hook", handler=slow) as cluster:
        lines = cluster.nodes[0].polity("metrics").stdout.splitlines()
    assert {"polity_has_quorum 1.0", 'polity_roles{state="held"} 70.0'} <= set(lines)


def test_without_an_agent_the_file_is_replaced_and_says_that_there_is_no_quorum(tmp_path):
    output = tmp_path / "polity.prom"
    output.write_text("polity_has_quorum 1.0\n")
    done = polity("metrics", "--output", str(output), POLITY_STATE_DIR=str(tmp_path))
    assert (done.returncode, done.stdout) == (0, ""), done
    assert "polity_has_quorum 0.0" in output.read_text().splitlines()


def test_a_missing_directory_is_a_usage_error(tmp_path):
    output = tmp_path / "none" / "polity.prom"
    done = polity("metrics", "--output", str(output), POLITY_STATE_DIR=str(tmp_path))
    assert done.returncode == 2
    assert f"cannot write {output}: No such file or directory" in done.stderr
