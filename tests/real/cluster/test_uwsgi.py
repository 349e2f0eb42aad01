"""The library in uWSGI, which forks without Python's hooks."""

import os
import signal
import socket
import sys
import tempfile
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli import Polity
from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.real.cluster.commands import bootstrapped
from tests.support.needs import demand

pytestmark = pytest.mark.slow

APP = Path(__file__).with_name("uwsgi_app.py")
UWSGI = Path(sys.prefix, "bin/uwsgi")
REPLACE_HOOK = "\nimport uwsgi; uwsgi.post_fork_hook = lambda: None"
"""This is what importing `uwsgidecorators` does."""
_LIMIT_S = 60


class Uwsgi:
    """A server on n1."""

    def __init__(self, node, role, folder, children):
        self._node, self._role, self._children = node, role, children
        self._address, self.log = str(folder / "socket"), folder / "log"
        self.log.touch()

    def start(self, *options, load=""):
        argv = [UWSGI, "--need-app", "--http-socket", self._address, "--wsgi-file", str(APP)]
        env = self._node.env | {"TEST_LOAD": load, "TEST_ROLE": self._role}
        with self.log.open("a") as log:
            self._children.spawn([*argv, *options], env=env, stdout=log, stderr=log)
        wait_for(lambda: "spawned uWSGI worker" in self.log.read_text(), _LIMIT_S, "uWSGI to start")

    def run(self, code):
        """Runs code in a request, and returns its `answer`, its error, or "done"."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_LIMIT_S)
            connection.connect(self._address)
            connection.sendall(f"POST / HTTP/1.0\r\nContent-Length: {len(code)}\r\n\r\n{code}".encode())
            return b"".join(iter(lambda: connection.recv(4096), b"")).decode().partition("\r\n\r\n")[2]


@pytest.fixture
def nodes(shared_cluster):
    demand(None if UWSGI.exists() else "there is no uWSGI; `scripts/setup --all` installs it")
    return bootstrapped(shared_cluster(3, voters="agent"), "--min-votes", "2")


@pytest.fixture
def role():
    return f"uwsgi-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def server(nodes, role):
    with tempfile.TemporaryDirectory() as folder, closing(Children()) as children:  # short, for the socket
        server = Uwsgi(nodes["n1"], role, Path(folder), children)
        yield server
        print(server.log.read_text())


@pytest.fixture
def other(nodes):
    with Polity(rpc_addr=nodes["n2"].rpc_addr, state_dir=nodes["n2"].state_dir) as polity:
        yield polity


@pytest.mark.parametrize(
    ("options", "hook"),
    [
        (["--master"], ""),
        (["--master", "--threads", "2"], REPLACE_HOOK),
        (["--master", "--py-call-uwsgi-fork-hooks"], ""),
        ([], ""),
    ],
    ids=["default", "hook-replaced", "pythons-hooks", "no-master"],
)
def test_workers_take_locks_at_once_after_the_parent_has_taken_one(server, options, hook):
    server.start("--processes", "4", *options, load=f"with polity.hold(role): pass{hook}")
    code = "with polity.hold(f'{{role}}-{}', wait=20): answer = polity.query_role(f'{{role}}-{}')"
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(server.run, [code.format(n, n) for n in range(16)])) == ["n1"] * 16


@pytest.mark.parametrize("hook", ["", REPLACE_HOOK], ids=["default", "hook-replaced"])
@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("answer = held.valid, held.lost.is_set()", "(False, True)"),
        ("held.release()", "done"),
        ("answer = polity.serf is serf", "False"),
        ("answer = list(watch)", "[]"),
    ],
    ids=["valid", "release", "serf", "watch"],
)
def test_a_worker_inherits_no_role_connection_or_watch(server, other, role, hook, code, expected):
    load = "held, serf, watch = polity.hold(role).acquire(), polity.serf, polity.watch(role)"
    server.start("--master", load=f"{load}\nimport time; time.sleep(1){hook}")
    tenure = other.tenure(role)
    assert server.run(code) == expected
    assert (tenure.holder, other.tenure(role)) == ("n1", tenure)


def test_an_idle_worker_does_not_keep_the_lock_that_its_parent_releases(server, nodes, other, role):
    load = """
import uwsgi
calls = []
uwsgi.post_fork_hook = lambda: calls.append("own hook")
held = polity.hold(role).acquire()
held.on_loss(held.release)
import time; time.sleep(1)
"""
    server.start("--master", load=load)
    assert server.run("answer = calls") == "['own hook']"
    other.run_recall_election(role).result()
    assert nodes["n1"].polity("run", role, "--wait-for", "20", "--", "true").returncode == 0


@pytest.mark.parametrize(
    "load",
    ["with polity.hold(role): pass", "polity.run_election(role).result()", "polity.query_role(role)"],
    ids=["hold", "election", "query"],
)
def test_a_call_before_the_fork_leaves_no_thread_that_would_hang_a_later_worker(server, load):
    server.start("--master", load=f"{load}\nthreads = os.listdir('/proc/self/task')")
    assert server.run("answer = len(threads)") == "1"
    os.kill(int(server.run("answer = os.getpid()")), signal.SIGKILL)
    wait_for(lambda: "Respawned" in server.log.read_text(), _LIMIT_S, "a new worker")
    assert server.run("with polity.hold(role + '-next'): pass") == "done"


@pytest.mark.parametrize("options", [[], ["--threads", "2"]], ids=["one thread", "two threads"])
def test_a_standby_runs_between_requests(server, other, role, options):
    load = "polity.standby(role, lambda held: held.wait())"
    server.start("--master", "--processes", "2", "--lazy-apps", *options, load=load)
    wait_for(lambda: other.query_role(role) == "n1", _LIMIT_S, "a worker to win")
    vacancy = other.run_recall_election(role).result()
    wait_for(lambda: other.tenure(role).term > vacancy.term, _LIMIT_S, "a worker to win again")
    assert "lazy-apps" not in server.log.read_text()


def test_a_standby_in_the_master_logs_a_warning(server):
    server.start("--master", load="polity.standby(role, lambda held: held.wait()).close()")
    assert "add `lazy-apps = true`" in server.log.read_text()
