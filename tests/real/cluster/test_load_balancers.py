"""The samples for HAProxy and nginx, in front of three nodes: requests follow the role."""

import socket
from contextlib import ExitStack

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.real.cluster.commands import OK
from tests.real.cluster.load_balancers import connect, reached, reached_by, serve, spawn, start
from tests.support.http_nodes import AGENT_WITH_HTTP, ask

pytestmark = pytest.mark.slow


@pytest.fixture
def nodes(cluster):
    """Three nodes with a service each. n1 holds the role."""
    nodes = cluster(3, voters="agent", agent_command=AGENT_WITH_HTTP).nodes
    assert nodes[0].polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == OK
    assert nodes[0].polity("elect", "web").returncode == OK
    with ExitStack() as stack:
        for node in nodes:
            serve(node, stack)
        wait_for(lambda: ask(nodes[0], "/role/web")[0] == 200, 10, "n1 to answer 200")
        yield nodes


@pytest.fixture
def children(tmp_path):
    children = Children(cleanup=tmp_path / "none")
    yield children
    children.close()


def test_requests_follow_the_role(nodes, children, tmp_path):
    n1, n2, _ = nodes
    ports = {program: start(program, nodes, tmp_path, children)[0] for program in ("haproxy", "nginx")}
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


@pytest.mark.release
def test_a_reload_of_haproxy_refuses_no_client_and_leaves_none_with_the_former_holder(
    nodes, children, tmp_path
):
    port, old = start("haproxy", nodes, tmp_path, children)
    wait_for(lambda: reached(port, timeout_s=1) == "n1", 15, "HAProxy to stop delaying connections")
    with connect(port) as pooled:
        assert reached_by(pooled) == "n1"
        spawn("haproxy", tmp_path, children, "-sf", str(old.pid))
        log = tmp_path / "haproxy.log"
        wait_for(lambda: "Proxy web stopped" in log.read_text(), 10, "the reload", seen=log.read_text)
        after_reload = reached(port)
        assert nodes[0].polity("transfer", "web", "--to", "n2").returncode == OK
        wait_for(lambda: reached(port) == "n2", 20, "requests to reach n2")
        assert (after_reload, reached_by(pooled) == "n1") == ("n1", False)


def test_nginx_passes_on_large_cookies_uploads_and_websockets(nodes, children, tmp_path):
    port, _ = start("nginx", nodes, tmp_path, children)
    wait_for(lambda: reached(port) == "n1", 15, "requests to reach n1")
    sent = {"Cookie": "c" * 5000, "Authorization": "t" * 4000, "Host": "shop.example.org:8000"}
    for body in (b"", bytes(5_000_000)):
        with connect(port) as connection:
            connection.request("POST", "/", body, sent)
            response = connection.getresponse()
            assert (response.status, response.read()) == (200, b"n1")
            assert {name: response.getheader(f"Got-{name}") for name in sent} == sent
            assert response.getheader("Got-X-Forwarded-For") == "127.0.0.1"
    with socket.create_connection(("127.0.0.1", port), 10) as link, link.makefile("rb") as lines:
        link.sendall(b"GET / HTTP/1.1\r\nHost: shop\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        assert lines.readline().startswith(b"HTTP/1.1 101")
        assert b"Upgrade: websocket\r\n" in list(iter(lines.readline, b"\r\n"))
        link.sendall(b"hello\n")
        assert lines.readline() == b"hello\n"
