"""`polity members`, with real Serf agents."""

import pytest

from polity_cli.cli.monitoring.members import _line
from polity_cli.devcluster import wait_for
from tests.cli.on_nodes import ask, run


@pytest.mark.slow
def test_only_live_members_are_listed_and_no_quorum_is_needed(cluster):
    n1, n2, n3 = cluster(3, voters="agent", rpc_auth="secret").nodes
    run(n1, "found", "--expect", "3", code=0)
    ip1, ip2, ip3 = (node.rpc_addr.partition(":")[0] for node in (n1, n2, n3))
    assert run(n2, "members", code=0) == (f"n1 {ip1}\nn2 {ip2}\nn3 {ip3}\n", "")
    n2.leave()
    n3.kill()
    n1.kill_voter()
    wait_for(lambda: list(n1.members().values()).count("alive") == 1, 60, "Serf to notice")
    assert ask(n1, "members", code=0)["members"] == [{"name": "n1", "address": ip1}]
    assert run(n3, "members", code=7)[0] == ""
    assert ask(n3, "members", code=7)["outcome"] == "error"


def test_a_member_has_one_line_to_which_a_port_can_be_appended():
    assert _line("web1", "fd00::5") == "web1 [fd00::5]"
    assert _line("two\nlines", "10.0.0.1") == "two\\nlines 10.0.0.1"
