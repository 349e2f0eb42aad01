"""The library in uWSGI, which forks without Python's hooks, and by default has no threads before 2.0.27."""

import os
import shutil
import signal
import socket
import subprocess
import sysconfig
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
from tests.support.releases import ROOT

pytestmark = pytest.mark.slow

APP = Path(__file__).with_name("uwsgi_app.py")
THREADS = "--enable-threads"
REPLACE_HOOK = "\nimport uwsgi; uwsgi.post_fork_hook = lambda: None"
"""This is what importing `uwsgidecorators` does."""
_LIMIT_S = 60


class Uwsgi:
    """A server on n1."""

    def __init__(self, node, role, folder, children, home):
        self._node, self._role, self._children, self._home = node, role, children, home
        self._address, self.log = str(folder / "socket"), folder / "log"
        self.log.touch()

    def start(self, *options, load=""):
        argv = ["uwsgi_python3", "--need-app", "--http-socket", self._address, "--wsgi-file", str(APP)]
        env = self._node.env | {"TEST_LOAD": load, "TEST_ROLE": self._role}
        with self.log.open("a") as log:
            self._children.spawn([*argv, "-H", self._home, *options], env=env, stdout=log, stderr=log)
        wait_for(lambda: "spawned uWSGI worker" in self.log.read_text(), _LIMIT_S, "uWSGI to start")

    def run(self, code):
        """Runs code in a request, and returns its `answer`, its error, or "done"."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_LIMIT_S)
            connection.connect(self._address)
            connection.sendall(f"POST / HTTP/1.0\r\nContent-Length: {len(code)}\r\n\r\n{code}".encode())
            return b"".join(iter(lambda: connection.recv(4096), b"")).decode().partition("\r\n\r\n")[2]


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """An environment for the system's Python, which uWSGI embeds. It borrows the libraries of the tests."""
    folder = tmp_path_factory.mktemp("home")
    subprocess.run(["/usr/bin/python3", "-m", "venv", "--without-pip", folder], check=True)
    (packages,) = folder.glob("lib/python*/site-packages")
    (packages / "polity.pth").write_text(f"{ROOT}\n{sysconfig.get_path('purelib')}\n")
    return str(folder)


@pytest.fixture
def nodes(shared_cluster):
    demand(None if shutil.which("uwsgi_python3") else "there is no uWSGI; `scripts/setup --all` installs it")
    return bootstrapped(shared_cluster(3, voters="agent"), "--min-votes", "2")


@pytest.fixture
def role():
    return f"uwsgi-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def server(nodes, role, home):
    with tempfile.TemporaryDirectory() as folder, closing(Children()) as children:  # short, for the socket
        server = Uwsgi(nodes["n1"], role, Path(folder), children, home)
        yield server
        print(server.log.read_text())


@pytest.fixture
def other(nodes):
    with Polity(rpc_addr=nodes["n2"].rpc_addr, state_dir=nodes["n2"].state_dir) as polity:
        yield polity


@pytest.fixture
def without_threads(nodes):
    version = subprocess.check_output(["uwsgi_python3", "--version"], text=True).partition("-")[0]
    if tuple(map(int, version.split("."))) >= (2, 0, 27):
        pytest.skip("this version of uWSGI always enables threads")


@pytest.mark.parametrize(
    ("options", "hook"),
    [
        (["--master", THREADS], ""),
        (["--master", "--threads", "2"], REPLACE_HOOK),
        (["--master", THREADS, "--py-call-osafterfork"], ""),
        ([], ""),
    ],
    ids=["default", "hook-replaced", "only-the-child-hook", "no-master"],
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
    server.start("--master", THREADS, load=f"{load}\nimport time; time.sleep(1){hook}")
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
    server.start("--master", THREADS, load=load)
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


@pytest.mark.usefixtures("without_threads")
def test_without_threads_only_what_must_run_between_requests_is_refused(server, other, role):
    server.start("--master")
    for code in (
        "polity.standby(role, lambda held: held.wait())",
        "Polity.connect()",
        "Polity(polity.serf, [])",
    ):
        answer = server.run(code)
        assert answer.startswith("BadConfiguration(")
        assert "--enable-threads" in answer
    assert server.run("with polity.hold(role, lease_s=5) as held: answer = held.wait(6)") == "True"
    assert server.run("answer = polity.run_election(role).result().holder") == "n1"
    assert server.run("with polity.watch(role) as watch: answer = next(watch).holder") == "n1"
    assert server.run("with Polity.connect(vote=False) as new: answer = new.query_role(role)") == "n1"


@pytest.mark.usefixtures("without_threads")
def test_without_threads_a_request_leaves_no_work_to_a_paused_thread(server, other, role):
    server.start("--master", load="import threading, time")
    names = "answer = sorted(thread.name for thread in threading.enumerate() if 'polity' in thread.name)"
    slow_save = "polity._client._sync_serials = lambda node: time.sleep(1)"
    assert server.run(f"{slow_save}\npolity.query_role(role)\n{names}") == "[]"
    slow_attempt = """
hold = polity.hold(role, wait=0.1)
win = hold._win
hold._win = lambda: (time.sleep(3), win())[1]
hold.acquire()
"""
    with other.hold(role):
        assert server.run(slow_attempt).startswith("NoQuorum")
        assert server.run("answer = hold._ended.is_set()") == "True"


@pytest.mark.parametrize("options", [[THREADS], ["--threads", "2"]], ids=["enabled", "implied"])
def test_with_threads_a_standby_runs_between_requests(server, other, role, options):
    load = "polity.standby(role, lambda held: held.wait())"
    server.start("--master", "--processes", "2", "--lazy-apps", *options, load=load)
    wait_for(lambda: other.query_role(role) == "n1", _LIMIT_S, "a worker to win")
    vacancy = other.run_recall_election(role).result()
    wait_for(lambda: other.tenure(role).term > vacancy.term, _LIMIT_S, "a worker to win again")
    assert "lazy-apps" not in server.log.read_text()


def test_a_standby_in_the_master_logs_a_warning(server):
    server.start("--master", THREADS, load="polity.standby(role, lambda held: held.wait()).close()")
    assert "add `lazy-apps = true`" in server.log.read_text()
