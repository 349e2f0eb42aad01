"""`scripts/bench http`: what HTTP costs an agent.

Measures memory and processor time with 500 roles, and processor time for 100 role checks a second, beside
nginx with a fixed answer. Needs Debian's package nginx.
"""

import ctypes
import socket
import subprocess
import time
from collections import deque
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from polity_cli import Polity
from polity_cli.devcluster import DevCluster, wait_for
from tests.bench.soak import resident_mb
from tests.real.netns.namespace import ENV
from tests.support.http_nodes import AGENT_WITH_HTTP, PORT, ask, host_of

_ROLES = 500
_PAGE_S = 3
_RATE = 100
_BALANCERS = 5
_NGINX = """
daemon off; pid {folder}/pid; worker_processes 1; events {{}}
http {{
    access_log off; keepalive_requests 1000000;
    server {{ listen 127.0.0.1:{port}; location / {{ return 200 "ok"; }} }}
}}
"""


def measure_checks(report, rounds):
    with (
        TemporaryDirectory() as folder,
        DevCluster(3, voters="agent", agent_command=AGENT_WITH_HTTP) as cluster,
    ):
        node = cluster.nodes[0]
        assert node.polity("found", "--expect", "3", "--wait").returncode == 0
        assert node.polity("elect", "web").returncode == 0
        wait_for(lambda: ask(node, "/role/web")[0] == 200, 10, "the first 200")
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        config = Path(folder) / "nginx"
        config.write_text(_NGINX.format(folder=folder, port=port))
        nginx = subprocess.Popen(["nginx", "-c", config, "-e", "stderr"], env=ENV)
        try:
            wait_for(lambda: _children(nginx.pid), 10, "nginx to start")
            time.sleep(0.5)
            servers = ((host_of(node), PORT), node.voter_pid), (("127.0.0.1", port), _children(nginx.pid)[0])
            shares = [[_core_share(*server) for server in servers] for _ in range(rounds)]
            mine, theirs = map(median, zip(*shares, strict=True))
            report.at_most(
                f"processor for {_RATE} checks a second", 100 * mine, 5, "%", f"nginx {theirs:.1%}"
            )
        finally:
            nginx.terminate()
            nginx.wait()


def measure_monitoring(report, scrapes):
    """Prometheus asks all four agents every 15 s. On n1 the page is open, and a role changes as often."""
    settings = {"voters": "agent", "agent_command": AGENT_WITH_HTTP, "env": {"POLITY_TEND": "20"}}
    with DevCluster(3, **settings) as cluster:
        node = cluster.nodes[0]
        assert node.polity("found", "--expect", "3", "--min-votes", "2", "--wait").returncode == 0
        with Polity.connect(node.rpc_addr, state_dir=str(node.state_dir), vote=False) as polity:
            for number in range(_ROLES):
                polity.run_election(f"customer {number:05}").result()
        cluster.add_node()  # lists take more work if a voter knows few of the roles
        wait_for(lambda: "4 voters" in node.polity("voters").stdout, 90, "the fourth voter")
        idle_mb = resident_mb(node.voter_pid)
        _monitor(cluster, "first")  # the first read goes through the logs of all roles
        used_s, started_s = _used_s(node.voter_pid), time.monotonic()
        for number in range(scrapes):
            _monitor(cluster, f"job {number}")
        share = (_used_s(node.voter_pid) - used_s) / (time.monotonic() - started_s)
        detail = f"{idle_mb:.1f} MB before the first request; {share:.2%} of a core"
        report.at_most(
            f"memory with {_ROLES} roles, Prometheus and the page",
            resident_mb(node.voter_pid),
            55,
            "MB",
            detail,
        )


def _monitor(cluster, role):
    assert cluster.nodes[0].polity("elect", role).returncode == 0
    for scraped in (*cluster.nodes, None):
        assert scraped is None or ask(scraped, "/metrics")[0] == 200
        assert len(ask(cluster.nodes[0], "/status")[1]["roles"]) >= _ROLES
        time.sleep(_PAGE_S)


def _children(process):
    return [int(child) for child in Path(f"/proc/{process}/task/{process}/children").read_text().split()]


def _used_s(process):
    """The processor time that a process has used, also in threads that have ended."""
    clock = ctypes.c_int()
    assert ctypes.CDLL(None).clock_getcpuclockid(process, ctypes.byref(clock)) == 0
    return time.clock_gettime(clock.value)


def _core_share(address, process):
    """Return the part of a core that a server needs for _RATE checks in a second.

    The checks come at a steady pace from several load balancers. Like HAProxy, each opens a connection per
    check, and reads the response before it starts its next check.
    """
    checks = deque(_check(address) for _ in range(_BALANCERS))
    used_s, started_s = _used_s(process), time.monotonic()
    for count in range(_RATE):
        time.sleep(max(0.0, started_s + count / _RATE - time.monotonic()))
        with checks.popleft() as connection:
            assert connection.recv(4096).startswith(b"HTTP/1.1 200 ")
        checks.append(_check(address))
    used_s = _used_s(process) - used_s
    for connection in checks:
        connection.close()
    return used_s


def _check(address):
    connection = socket.create_connection(address)
    connection.sendall(b"GET /role/web HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")
    return connection
