"""`scripts/bench etcd`: three voters beside three etcd servers on the same machine, in turns.

The same run measures the start of the hook and of commands beside the last release.

Needs Debian's packages etcd-server and etcd-client.
"""

import http.client
import json
import os
import random
import socket
import subprocess
import sys
import time
from base64 import b64encode
from contextlib import contextmanager
from copy import copy
from pathlib import Path
from tempfile import TemporaryDirectory

from polity_cli.devcluster import wait_for
from tests.bench.soak import resident_mb
from tests.bench.start import measure_start
from tests.bench.voters import three_voters

POLITY = str(Path(sys.executable).parent / "polity")


class Etcd:
    """Three servers, and a connection to the JSON interface of the first."""

    def __init__(self, folder, ports):
        peers, clients = ports[:3], ports[3:]
        cluster = ",".join(f"e{i}=http://127.0.0.1:{port}" for i, port in enumerate(peers))
        self.endpoints = [f"127.0.0.1:{port}" for port in clients]
        self.endpoint = self.endpoints[0]
        self.servers = [
            subprocess.Popen(
                [
                    *(
                        "etcd",
                        "--name",
                        f"e{i}",
                        "--data-dir",
                        f"{folder}/e{i}",
                        "--initial-cluster",
                        cluster,
                    ),
                    *("--listen-peer-urls", f"http://127.0.0.1:{peers[i]}"),
                    *("--initial-advertise-peer-urls", f"http://127.0.0.1:{peers[i]}"),
                    *("--listen-client-urls", f"http://127.0.0.1:{clients[i]}"),
                    *("--advertise-client-urls", f"http://127.0.0.1:{clients[i]}"),
                ],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            for i in range(3)
        ]
        wait_for(self._answers, 30, "etcd to elect its leader")

    def _answers(self):
        self._connection = http.client.HTTPConnection(self.endpoint, timeout=10)
        try:
            return "ID" in self.call("/v3/lease/grant", {"TTL": 60})
        except OSError:
            return False

    def client(self, number):
        """The same servers with a connection of its own, to one of them in turn."""
        other = copy(self)
        other._connection = http.client.HTTPConnection(self.endpoints[number % 3], timeout=10)
        return other

    def call(self, path, request):
        if self._connection.sock is None:
            self._connection.connect()
            self._connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connection.request("POST", path, json.dumps(request))
        return json.loads(self._connection.getresponse().read())

    def elect(self, name):
        lease = self.call("/v3/lease/grant", {"TTL": 600})["ID"]
        value = b64encode(b"n1").decode()
        won = self.call("/v3/election/campaign", {"name": as_base64(name), "lease": lease, "value": value})
        assert "leader" in won, won

    def leader(self, name):
        assert "kv" in self.call("/v3/election/leader", {"name": as_base64(name)})


def as_base64(name):
    return b64encode(name.encode()).decode()


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in sockets]
    for listener in sockets:
        listener.close()
    return ports


@contextmanager
def etcd_servers():
    with TemporaryDirectory() as folder:
        etcd = Etcd(folder, free_ports(6))
        try:
            yield etcd
        finally:
            for server in etcd.servers:
                server.kill()
            for server in etcd.servers:
                server.wait()


def compare(report, what, ours, theirs, rounds, bar):
    """Times both in turns; each gets the number of the round."""
    times = ([], [])
    for number in range(rounds + 2):
        for work, taken in zip((ours, theirs), times, strict=True):
            time.sleep(random.uniform(0.03, 0.08))  # the last election is still being announced
            began = time.perf_counter()
            work(number)
            if number >= 2:  # the first ones open connections
                taken.append(time.perf_counter() - began)
    report.ratio(what, *times, bar)


def measure_beside_etcd(report, rounds):
    with etcd_servers() as etcd, three_voters() as (node, polity):
        _measure(report, rounds, etcd, node, polity)
        measure_start(report, rounds, node)
        report.at_most("polity agent: resident", resident_mb(node.voter_pid), 40, "MB")


def _measure(report, rounds, etcd, node, polity):
    def elect(number):
        assert polity.run_election(f"role-{number}").result().term == 1

    def who(number):
        assert polity.query_role("role-1") == "n1"

    compare(report, "an election", elect, lambda i: etcd.elect(f"role-{i}"), rounds, 1.0)
    compare(report, "who holds a role", who, lambda i: etcd.leader("role-1"), rounds, 1.0)

    def run(*command, env):
        subprocess.run(command, env={**os.environ, **env}, check=True, stdout=subprocess.DEVNULL)

    def lock(number):
        run(
            "etcdctl",
            "--endpoints",
            etcd.endpoint,
            "lock",
            f"lock-{number}",
            "true",
            env={"ETCDCTL_API": "3"},
        )

    compare(
        report,
        "polity elect, to etcdctl lock",
        lambda i: run(POLITY, "elect", f"shell-{i}", env=node.env),
        lock,
        rounds,
        4.5,
    )
    compare(
        report,
        "polity run ROLE -- true, to etcdctl lock",
        lambda i: run(POLITY, "run", f"run-{i}", "--", "true", env=node.env),
        lambda i: lock(f"run-{i}"),
        rounds,
        7.0,
    )
