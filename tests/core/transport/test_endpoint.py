"""The tag with an agent's endpoint, and the address of its unix socket."""

import pytest

from polity_cli.core.transport.agent_link import AgentLink
from polity_cli.core.transport.endpoint import Endpoint
from tests.core.transport.agents import FakeSerf, agents, answers


def test_the_path_of_the_socket_may_be_long(fast, tmp_path):
    folder = tmp_path / ("x" * 200)
    folder.mkdir()
    with agents(FakeSerf("n1"), folder, "n1"):
        link = AgentLink(str(folder / "n1" / "socket"))
        link.ask(b"hello", [])
        assert answers(link, 1) == {"n1": b"n1:hello"}


def test_an_endpoint_that_cannot_be_read_is_none():
    good = Endpoint(7374, "token", "print")
    assert Endpoint.of(str(good)) == good
    assert [Endpoint.of(tag) for tag in ("", "7374", "x:a:b", "0:a:b", "99999:a:b", "1:a:")] == [None] * 6


@pytest.mark.parametrize("host", ["10.0.0.1", "fd00::1"])
def test_a_host_comes_last_in_the_tag_and_may_have_colons(host):
    assert Endpoint.of(f"7374:token:print:{host}") == Endpoint(7374, "token", "print", host)
    assert str(Endpoint(7374, "token", "print", host)) == f"7374:token:print:{host}"
