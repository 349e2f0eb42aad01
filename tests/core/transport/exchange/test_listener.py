"""Where an agent listens if its port is taken or its address is foreign, and who may reach its socket."""

import asyncio
import socket
from contextlib import ExitStack, chdir, closing

import pytest

from polity_cli.core.config.paths import file_of
from polity_cli.core.transport.agent_link import AgentLink, is_served
from polity_cli.core.transport.endpoint import Endpoint
from polity_cli.core.transport.exchange.listener import listen, listen_locally, listen_when_disk_is_writable
from polity_cli.devcluster import wait_for
from polity_cli.errors import Unfit
from tests.core.transport.agents import TAG, FakeSerf, agents, answers
from tests.support.disks import mounted

FOREIGN = "192.0.2.1"  # reserved for documentation, so never of this machine


def test_several_agents_share_an_address():
    with listen("", 7374, "127.0.0.1") as first:
        port = first.getsockname()[1]
        with listen("", port, "127.0.0.1") as second:
            host, other = second.getsockname()
            assert host == "127.0.0.1"
            assert other != port


def test_an_agent_can_listen_on_an_ipv6_address():
    with listen("", 7374, "::1") as listener:
        port = listener.getsockname()[1]
        socket.create_connection(("::1", port)).close()


def test_behind_a_router_an_agent_listens_only_where_serf_does():
    with listen("", 0, FOREIGN, "127.0.0.2") as listener:
        assert listener.getsockname()[0] == "127.0.0.2"
    with pytest.raises(Unfit, match=f"cannot listen at {FOREIGN}: "):
        listen("", 0, FOREIGN, "")


def test_behind_a_router_an_agent_listens_at_all_addresses_if_serf_does():
    with listen("", 7374, FOREIGN, "::") as listener:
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


def test_an_address_that_appears_late_is_tried_again(fast, tmp_path, monkeypatch, caplog):
    appeared = []
    monkeypatch.setattr(
        "polity_cli.core.transport.exchange.peer_port.listen",
        lambda host, *rest: listen("127.0.0.1" if appeared else host, *rest),
    )
    serf = FakeSerf("n1")
    with ExitStack() as stack:
        monkeypatch.setitem(serf.tags_of["n1"], TAG, "left by an earlier agent")
        stack.enter_context(agents(serf, tmp_path, "n1", has_tag=False, listen_on=(FOREIGN, 0)))
        wait_for(lambda: f"cannot listen at {FOREIGN}" in caplog.text, 20, "the warning")
        link = stack.enter_context(closing(AgentLink(str(tmp_path / "n1" / "socket"))))
        assert answers(link, 1, link.ask(b"hello", [])) == {"n1": b"n1:hello"}
        appeared.append(True)
        wait_for(lambda: Endpoint.of(serf.tags_of["n1"].get(TAG, "")), 20, "the port to open")


@pytest.mark.parametrize("node", ["n" * 86, "ü" * 64], ids=["86 bytes", "128 bytes"])
def test_the_socket_path_can_be_reused_with_a_long_node_name(tmp_path, node):
    path = file_of(str(tmp_path), "polity", node, "socket")
    for _ in range(2):
        with listen_locally(path):
            assert is_served(path)
    assert [str(file) for file in tmp_path.iterdir()] == [path]


def test_the_socket_can_be_reached_by_its_name(tmp_path):
    with listen_locally(str(tmp_path / "socket")), socket.socket(socket.AF_UNIX) as client, chdir(tmp_path):
        client.connect("socket")


@pytest.mark.slow
def test_the_local_socket_is_created_once_the_disk_has_a_free_inode(tmp_path, monkeypatch):
    filler, path = tmp_path / "filler", tmp_path / "socket"
    with mounted(tmp_path, "-t", "tmpfs", "-o", "nr_inodes=2", "tmpfs"):
        filler.touch()
        monkeypatch.setattr("polity_cli.system.log.logger.warning", lambda *_, **__: filler.unlink())
        with asyncio.run(listen_when_disk_is_writable(str(path))):
            assert (path.is_socket(), filler.exists()) == (True, False)
