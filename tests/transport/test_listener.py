"""Where an agent listens if its port is taken or its address is foreign, and who may reach its socket."""

import socket

import pytest

from polity_cli.errors import Unfit
from polity_cli.transport.listener import listen
from tests.transport.agents import FakeSerf, agents

FOREIGN = "192.0.2.1"  # reserved for documentation, so never of this machine


def test_several_agents_share_an_address():
    with listen("", 7374, "127.0.0.1") as first:
        port = first.getsockname()[1]
        with listen("", port, "127.0.0.1") as second:
            host, other = second.getsockname()
            assert host == "127.0.0.1"
            assert other != port


def test_an_ipv6_address():
    with listen("", 7374, "::1") as listener:
        port = listener.getsockname()[1]
        socket.create_connection(("::1", port)).close()


def test_behind_a_router_an_agent_listens_at_all_addresses():
    with listen("", 7374, FOREIGN) as listener:
        port = listener.getsockname()[1]
        for address in ("127.0.0.1", "::1"):
            socket.create_connection((address, port)).close()


def test_a_configured_address_that_is_not_of_this_machine_is_refused():
    with pytest.raises(Unfit, match=f"cannot listen at {FOREIGN}: ") as refusal:
        listen(FOREIGN, 7374, "127.0.0.1")
    assert "`listen`" in refusal.value.hint


def test_only_its_own_user_reaches_the_agent(fast, tmp_path):
    with agents(FakeSerf("n1"), tmp_path, "n1"):
        assert (tmp_path / "n1" / "socket").stat().st_mode & 0o777 == 0o600
