"""A reload reports an address at which HTTP cannot listen, and keeps the one that worked."""

import socket

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.errors import Unfit
from polity_cli.system import reload_socket

pytestmark = pytest.mark.slow

FOREIGN = "192.0.2.1"
"""An address that no machine has. The tests only try to bind it."""


def _take_port(host="127.0.0.1"):
    listener = socket.create_server((host, 0))
    return listener, listener.getsockname()[1]


def _health(port):
    with socket.socket() as client:
        if client.connect_ex(("127.0.0.1", port)):
            return False
        client.settimeout(30)
        client.sendall(b"GET /health HTTP/1.0\r\n\r\n")
        return client.recv(100).startswith(b"HTTP/1.1")


class Agent:
    def __init__(self, cluster, tmp_path, listen):
        self._file = tmp_path / "polity.toml"
        self._file.write_text(f'[http]\nlisten = "{listen}"' if listen else "")
        (self.node,) = cluster(1, voters="agent", env={"POLITY_CONFIG": str(self._file)}).nodes
        self.await_log("listening for other agents")

    def await_log(self, text):
        wait_for(lambda: text in self.node.voter_log.read_text(), 30, text)

    def reload(self, listen, more=""):
        self._file.write_text(f'[http]\nlisten = "{listen}"\n{more}')
        reload_socket.request(self.node.voter_pid)

    def doctor(self):
        return " ".join(self.node.polity("doctor").stdout.split())


def test_a_reload_keeps_the_working_listener_and_applies_the_rest(cluster, tmp_path):
    free, port = _take_port()
    free.close()
    agent = Agent(cluster, tmp_path, f"127.0.0.1:{port}")
    direct = f'[direct]\nlisten = "{agent.node.bind_addr.rpartition(":")[0]}:7403"'
    for _ in range(2):
        with pytest.raises(Unfit, match=f"HTTP at {FOREIGN}:{port}: .* still listens at 127.0.0.1:{port}"):
            agent.reload(f"{FOREIGN}:{port}", direct)
    agent.await_log("TCP port 7403")
    assert agent.node.voter_log.read_text().count("answering HTTP") == 1, "the listener was never closed"
    doctor = agent.doctor()
    assert f"cannot listen for HTTP at {FOREIGN}" in doctor
    assert "has changed since" not in doctor

    with socket.create_server(("127.0.0.2", port)), pytest.raises(Unfit, match="already in use"):
        agent.reload(f"0.0.0.0:{port}")
    assert _health(port)

    for host in ("0.0.0.0", "127.0.0.1"):
        agent.reload(f"{host}:{port}")
        assert _health(port)
    assert "cannot listen" not in agent.doctor()


@pytest.mark.parametrize("is_at_start", [True, False], ids=["start-up", "reload"])
def test_an_agent_without_a_listener_keeps_trying(cluster, tmp_path, is_at_start):
    other_program, port = _take_port()
    listen = f"127.0.0.1:{port}"
    with other_program:
        agent = Agent(cluster, tmp_path, listen if is_at_start else "")
        for _ in range(2):
            if is_at_start:
                agent.reload(listen)  # it does not change `listen`, so it succeeds
            else:
                with pytest.raises(Unfit, match="keeps trying"):
                    agent.reload(listen)
        assert f"cannot listen for HTTP at {listen}" in agent.doctor()
    wait_for(lambda: _health(port), 30, "the listener")
    assert "cannot listen" not in agent.doctor()
    agent.reload(listen)


def test_a_reload_back_to_the_unusable_address_of_the_start_up_fails(cluster, tmp_path):
    agent = Agent(cluster, tmp_path, f"{FOREIGN}:7380")
    for port in (7381, 7380):
        with pytest.raises(Unfit, match=f"HTTP at {FOREIGN}:{port}: .* keeps trying"):
            agent.reload(f"{FOREIGN}:{port}")
