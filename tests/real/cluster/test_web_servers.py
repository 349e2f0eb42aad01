"""The samples in real web servers with several workers on two nodes, while clients send requests.

A release tests every kind of worker.
"""

import os
import re
import signal
import socket
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, closing
from importlib.util import find_spec
from pathlib import Path

import pytest

from polity_cli import Polity
from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.real.cluster.commands import bootstrapped
from tests.support.needs import demand

SAMPLES = Path(__file__).parents[3] / "docs" / "samples"
APP = Path(__file__).with_name("web_app.py")
SERVERS = [f"{kind}{preload}" for kind in ("sync", "gthread", "gevent") for preload in ("", "-preload")]
IN_CI = ["gevent-preload"]
WORKERS = 3
ROLE = "scheduler"
_LIMIT_S = 90


def pytest_generate_tests(metafunc):
    others = [kind for kind in (*SERVERS, "uvicorn") if kind not in IN_CI]
    metafunc.parametrize(
        "kind", [*IN_CI, *(pytest.param(kind, marks=pytest.mark.release) for kind in others)]
    )


class Server:
    """A web server on one node, and a client that keeps sending it requests, four at a time."""

    def __init__(self, kind, node, folder, children, log):
        self._address = str(folder / node.name)
        if kind == "uvicorn":
            args = ["uvicorn", "--uds", self._address, "--no-access-log", "--factory", "web_app:asgi"]
            # On a busy machine, uvicorn would call a reload off after 5 s. But it also waits this long
            # before it replaces a worker that dies during a ping.
            args += ["--timeout-worker-healthcheck", str(_LIMIT_S // 2)]
        else:
            worker, _, preload = kind.partition("-")
            args = ["gunicorn", "-c", str(APP), "-b", f"unix:{self._address}", "-k", worker, "web_app:wsgi"]
            args += ["--timeout", str(_LIMIT_S), "--graceful-timeout", str(_LIMIT_S)]
            args += ["--preload"] * bool(preload) + ["--threads", "2"] * (worker == "gthread")
        (path := folder / f"{node.name}.path").mkdir()
        (path / APP.name).symlink_to(APP)
        env = {
            "HOME": str(path),
            "PYTHONPATH": f"{path}:{SAMPLES}",
            "TEST_FOLDER": str(folder),
            "TEST_SAMPLES": str(SAMPLES),
            "TEST_NODE": node.name,
        }
        argv = [sys.executable, "-m", *args, "--workers", str(WORKERS)]
        self.process = children.spawn(argv, env=node.env | env, stdout=log, stderr=log)
        self.answers, self.failures = [], []
        self.requesting = threading.Lock()
        self._done = threading.Event()
        self._client = threading.Thread(target=self._request)
        self._client.start()

    def _request(self):
        while not self._done.wait(0.1):
            with self.requesting, ExitStack() as stack:
                try:
                    connections = [stack.enter_context(self._send()) for _ in range(4)]
                    for connection in connections:
                        answer = b"".join(iter(lambda it=connection: it.recv(4096), b""))
                        found = re.fullmatch(rb"HTTP/1.. 200 OK.*\r\n\r\n(\d+)", answer, re.DOTALL)
                        self.answers.append(int(found[1])) if found else self.failures.append(answer)
                except OSError as error:
                    if self.answers:  # before that, the server is starting
                        self.failures.append(error)

    def _send(self):
        with ExitStack() as stack:
            connection = stack.enter_context(socket.socket(socket.AF_UNIX))
            connection.settimeout(_LIMIT_S)
            connection.connect(self._address)
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            stack.pop_all()
        return connection

    def serving(self, *, apart_from=()):
        """Waits until all workers have answered from now on, and returns their process IDs."""
        since = len(self.answers)

        def workers():
            return {
                pid for pid in set(self.answers[since:]) - set(apart_from) if Path(f"/proc/{pid}").exists()
            }

        wait_for(lambda: len(workers()) >= WORKERS, _LIMIT_S, "all workers to serve", seen=lambda: workers())
        return workers()

    def close(self):
        self._done.set()
        self._client.join()


@pytest.mark.slow
def test_one_job_runs_and_all_workers_serve_through_a_recall_a_drain_a_kill_and_a_reload(
    shared_cluster, kind
):
    for name in ("gunicorn", "gevent", "uvicorn", "fastapi"):
        demand(None if find_spec(name) else f"there is no {name} here; `scripts/setup --all` installs it")
    nodes = bootstrapped(shared_cluster(3, voters="agent"), "--min-votes", "2")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # short enough for sockets
        (jobs := folder / "jobs").touch()
        log = stack.enter_context((folder / "log").open("a"))
        stack.callback(lambda: print((folder / "log").read_text(), jobs.read_text()))
        children = stack.enter_context(closing(Children()))
        polity = stack.enter_context(Polity(rpc_addr=nodes["n3"].rpc_addr, state_dir=nodes["n3"].state_dir))
        servers = {
            name: stack.enter_context(closing(Server(kind, nodes[name], folder, children, log)))
            for name in ("n1", "n2")
        }

        def started():
            found = re.findall(r"job (\d+) (\d+) (\w+)\n", jobs.read_text())
            return [(int(term), int(pid), node) for term, pid, node in found]

        def next_job(after):
            """The job goes on until `end_job`, so each fault hits a worker in the middle of a job."""
            wait_for(lambda: started() and started()[-1][0] > after, _LIMIT_S, "the next job")
            return started()[-1]

        def end_job(term):
            time.sleep(1.5)  # a successor that does not wait would start its first job meanwhile
            (folder / f"end{term}").touch()

        def all_serve():
            return {name: server.serving() for name, server in servers.items()}

        all_serve()
        term, _, _ = next_job(0)

        polity.run_recall_election(ROLE).result()
        end_job(term)
        term, _, drained = next_job(term)

        stack.callback(nodes["n3"].polity, "undrain", drained)
        with nodes["n3"].popen("drain", drained) as drain:
            wait_for(lambda: polity.tenure(ROLE).term > term, _LIMIT_S, "the drain to move the role")
            end_job(term)
            assert drain.wait(_LIMIT_S) == 0
        term, pid, node = next_job(term)
        assert node != drained
        all_serve()
        assert nodes["n3"].polity("undrain", drained).returncode == 0

        with servers[node].requesting:  # nothing could save a request that this worker has accepted
            os.kill(pid, signal.SIGKILL)
        term, _, node = next_job(term)

        old = all_serve()[node]
        servers[node].process.send_signal(signal.SIGHUP)
        end_job(term)
        (folder / "end").touch()  # uvicorn reloads one worker after the other, and each may win meanwhile
        servers[node].serving(apart_from=old)
        next_job(term)
        all_serve()

        for server in servers.values():
            server.close()
            server.process.terminate()
        assert [server.process.wait(_LIMIT_S) for server in servers.values()] == [0, 0]

        assert "overlap" not in jobs.read_text()
        terms = [term for term, _, _ in started()]
        assert (terms, len(set(started()))) == (sorted(terms), len(set(terms)))
        assert [server.failures for server in servers.values()] == [[], []]
        assert "Traceback" not in (folder / "log").read_text()
        assert polity.tenure(ROLE).is_vacant
        # Each other worker may still win while it shuts down, which adds two entries.
        entries = polity.query_log(ROLE, limit=2 * WORKERS * len(servers))
        assert "its program has stopped it" in [entry.reason for entry in entries]
        print(sum(len(server.answers) for server in servers.values()), "requests")
