"""The samples for HAProxy and nginx, in front of three nodes: requests follow the role."""

from contextlib import ExitStack

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.cluster.commands import OK
from tests.cluster.load_balancers import reached, serve, start
from tests.support.http_nodes import AGENT_WITH_HTTP, ask


@pytest.mark.slow
def test_requests_follow_the_role(cluster, tmp_path):
    nodes = cluster(3, voters="agent", agent_command=AGENT_WITH_HTTP).nodes
    n1, n2, _ = nodes
    assert n1.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == OK
    assert n1.polity("elect", "web").returncode == OK
    with ExitStack() as stack:
        children = Children(cleanup=tmp_path / "none")
        stack.callback(children.close)
        for node in nodes:
            serve(node, stack)
        wait_for(lambda: ask(n1, "/role/web")[0] == 200, 10, "n1 to answer 200")
        ports = {program: start(program, nodes, tmp_path, children) for program in ("haproxy", "nginx")}
        answers = {program: [] for program in ports}

        def all_reach(node):
            for program, port in ports.items():
                answers[program].append(reached(port))
            return all(found[-1] == node.name for found in answers.values())

        def seen():
            logs = "".join((tmp_path / f"{program}.log").read_text() for program in ports)
            return f"{ {program: found[-3:] for program, found in answers.items()} }\n{logs}"

        wait_for(lambda: all_reach(n1), 15, "requests to reach n1", seen=seen)
        n1.kill()
        assert n2.polity("transfer", "web", "--to", "n2").returncode == OK
        wait_for(lambda: all_reach(n2), 20, "requests to reach n2", seen=seen)
        for found in answers.values():
            names = [name for name in found if name in ("n1", "n2", "n3")]
            assert names == sorted(names), f"after n2 another node was reached: {names}"
            assert "n3" not in names
