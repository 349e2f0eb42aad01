"""On full Debian machines, client connections stay open during all routine maintenance."""

import socket
import subprocess
import threading
import time
from contextlib import ExitStack
from http.client import HTTPConnection

import pytest

from tests.real.hosts.debian import debian as debian
from tests.real.hosts.hosts import on_all, wait_for
from tests.real.hosts.tutorial import steps, type_in

ADDRESS = "10.0.0.100"
APT = "DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=a apt-get install -y --no-install-recommends"
LINE = f"polity service add postgresql@15-main nginx --role shop --ip {ADDRESS}/24 --timeout 60"
SERVERS = """
pg_conftool 15 main set listen_addresses '*'
echo 'host all all 10.0.0.0/24 trust' >>/etc/postgresql/15/main/pg_hba.conf
echo 'keepalive_requests 1000000;' >/etc/nginx/conf.d/keep.conf
systemctl restart postgresql@15-main nginx
"""


class Clients(ExitStack):
    """Asks nginx and PostgreSQL twice a second. Neither client connects a second time."""

    def __init__(self, site):
        super().__init__()
        self.rounds = 0
        space = site.client
        self._web = HTTPConnection(ADDRESS)
        self._web.auto_open = False
        with space.inside():
            self._web.sock = self.enter_context(socket.create_connection((ADDRESS, 80), 30))
        psql = space.command(["psql", "-XqAt", f"host={ADDRESS} port=5432 user=postgres"])
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._psql = self.enter_context(subprocess.Popen(psql, text=True, bufsize=1, **pipes))
        self._backends = set()
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._ask, daemon=True)
        self._thread.start()
        self.callback(self._psql.kill)
        self.callback(self._thread.join, 10)
        self.callback(self._over.set)

    def _ask(self):
        while not self._over.wait(0.5):
            self._web.request("GET", "/")
            assert b"nginx" in self._web.getresponse().read()
            self._psql.stdin.write("SELECT pg_backend_pid();\n")
            self._backends.add(int(self._psql.stdout.readline()))
            self.rounds += 1

    def check(self, after):
        before = self.rounds
        wait_for(lambda: self.rounds > before + 4 or not self._thread.is_alive(), 60, "answers")
        assert (self._thread.is_alive(), len(self._backends)) == (True, 1), f"a connection broke at {after}"


def reroute(site, verb):
    """Adds or deletes routes that keep the nodes apart. The clients still reach them."""
    for host in site.hosts:
        for other in site.hosts:
            if other is not host:
                host.do(f"ip route {verb} blackhole 10.0.0.{other.name[2:]}")


@pytest.mark.release
@pytest.mark.timeout(1500)
@pytest.mark.parametrize(
    "debian", ["bookworm serf openssl iproute2 nginx postgresql needrestart"], indirect=True
)
def test_no_routine_task_closes_a_client_connection(debian):
    db1, db2, db3 = debian.hosts
    for host in debian.hosts:
        servers = "" if host is db3 else "nginx postgresql"
        host.do(f"{APT} ./polity_*.deb serf openssl iproute2 {servers}", timeout_s=400)
    type_in(debian, steps("README.md", "Set up a cluster"))
    for host in (db1, db2):
        host.do(SERVERS)
    db1.do(f"{APT} needrestart; ip address add {ADDRESS}/24 dev eth0", timeout_s=200)

    with Clients(debian) as clients:
        for host in (db1, db2):
            host.do(LINE, timeout_s=120)
        clients.check("the adoption")
        for host in (db2, db1):
            host.do(
                f"{LINE} --ip 10.0.0.101/24 --lease 8 --restarts 2 --health-cmd pg_isready", timeout_s=120
            )
        clients.check("the changed options")
        on_all(debian, """printf '[http]\\nlisten = "127.0.0.1:7380"\\n' >>/etc/polity/polity.toml""")
        on_all(debian, "systemctl reload polity")
        clients.check("the reloads")
        for package in ("./polity_*.deb", "serf"):
            for host in debian.hosts:
                host.do(f"{APT} --reinstall {package}", timeout_s=200)
                wait_for(lambda: "3 of 3 voters answer" in db3.run("polity status").stdout, 90, "all voters")
            clients.check(f"the upgrade of {package}")

        db3.do("polity pin --all --reason 'the switch is being replaced'")
        reroute(debian, "add")
        time.sleep(120)
        assert "keeps running on db1" in db1.run("polity status").stdout
        clients.check("the loss of the quorum")
        reroute(debian, "delete")
        db3.do("polity unpin --all --wait --timeout 150", timeout_s=180)
        wait_for(lambda: not db3.run("polity status --strict").returncode, 120, "a green status")
        clients.check("the end of the pin")
    assert db3.do("polity who shop").startswith("db1 holds shop (term 1)")
