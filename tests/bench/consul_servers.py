"""Consul agents on loopback, with data directories and default timing."""

import http.client
import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import mkdtemp

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children, alive
from polity_cli.devcluster.loopback import claim_network
from tests.bench.etcd import free_ports

_LISTENERS = ("server", "serf_lan", "serf_wan", "http", "dns")


class ConsulServer:
    """One `consul agent`, which is a server if it is among `peers`. Commands reach it through `env`."""

    def __init__(self, children, folder, address, ports, peers, settings):
        self._children = children
        self._http_addr = f"{address}:{ports['http']}"
        self._log = folder / "consul.log"
        # Inherited variables could point to a proxy, or to the developer's own cluster.
        self.env = {"PATH": os.environ["PATH"], "CONSUL_HTTP_ADDR": self._http_addr}
        config = {
            "server": address in peers,
            "bootstrap_expect": len(peers) if address in peers else 0,
            "node_name": folder.name,
            "data_dir": str(folder / "data"),
            "bind_addr": address,
            "client_addr": address,
            "ports": ports,
            "retry_join": [f"{peer}:{ports['serf_lan']}" for peer in peers if peer != address],
            "disable_update_check": True,
            **settings,
        }
        folder.mkdir()
        (folder / "consul.json").write_text(json.dumps(config))
        with self._log.open("w") as log:
            argv = ["consul", "agent", f"-config-file={folder}/consul.json"]
            self.process = children.spawn(argv, env=self.env, stdout=log, stderr=log)

    def get(self, path):
        """Returns the answer of the HTTP API, or None while the server cannot answer."""
        assert alive(self.process), f"Consul has exited: {self.log_tail()}"
        with closing(http.client.HTTPConnection(self._http_addr, timeout=30)) as connection:
            try:
                connection.request("GET", f"/v1/{path}")
            except ConnectionRefusedError:
                return None
            response = connection.getresponse()
            return json.load(response) if response.status == http.HTTPStatus.OK else None

    def is_ready(self):
        """A session needs a passing health check on its node, and a failover needs three Raft voters."""
        checks, raft = self.get("health/state/passing"), self.get("operator/raft/configuration")
        return checks and raft and len(checks) == sum(peer["Voter"] for peer in raft["Servers"]) == 3

    def is_leader(self):
        return self.get("agent/self")["Stats"]["consul"]["leader"] == "true"

    def has_session(self, name):
        return any(session["Name"] == name for session in self.get("session/list") or [])

    def kill(self):
        self._children.end(self.process)

    def log_tail(self):
        return self._log.read_text()[-2000:]


def consul_version():
    """Returns the name and version of the `consul` in PATH. Exits with a hint if there is none."""
    if shutil.which("consul") is None:
        sys.exit(
            "consul is not in PATH. Install it, for example from conda-forge:\n"
            '  micromamba create -p ~/consul -c conda-forge consul && export PATH="$PATH:$HOME/consul/bin"'
        )
    return subprocess.check_output(["consul", "version"], text=True).splitlines()[0]


@contextmanager
def consul_agents(servers, clients, **settings):
    """Start the agents, servers first, and yield them without waiting."""
    with ExitStack() as stack:
        network = claim_network(servers + clients)
        stack.callback(network.release)
        folder = Path(mkdtemp(prefix="polity-consul-"))
        children = stack.enter_context(closing(Children(cleanup=folder)))
        addresses = [network.address(number) for number in range(1, servers + clients + 1)]
        # An installed Consul may listen on the standard ports of all addresses.
        ports = dict(zip(_LISTENERS, free_ports(len(_LISTENERS)), strict=True))
        yield [
            ConsulServer(children, folder / f"c{number}", address, ports, addresses[:servers], settings)
            for number, address in enumerate(addresses, 1)
        ]


@contextmanager
def consul_servers():
    with consul_agents(3, 0) as servers:
        for server in servers:
            wait_for(server.is_ready, 90, "Consul to elect its leader", seen=server.log_tail)
        yield servers
