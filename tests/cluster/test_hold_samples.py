"""The samples of `Polity.hold`, unchanged, on three nodes."""

import os
import re
import signal
import sys
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.cluster.commands import founded
from tests.support.needs import demand

SAMPLES = Path(__file__).parents[2] / "docs" / "samples"
_LIMIT_S = 60


@pytest.fixture
def nodes(shared_cluster):
    return founded(shared_cluster(3, voters="agent"), "--min-votes", "2")


@pytest.fixture
def log(tmp_path):
    yield tmp_path / "log"
    print((tmp_path / "log").read_text())


@pytest.fixture
def start(nodes, log):
    """Starts Python with these arguments on each node. All write to the log."""
    with closing(Children()) as children, log.open("a") as file:
        yield lambda *args: {
            node.name: children.spawn([sys.executable, *args], env=node.env, stdout=file, stderr=file)
            for node in nodes.nodes
        }


def holder(nodes, role):
    return nodes["n1"].polity("who", role).stdout.split()[0]


@pytest.mark.slow
def test_one_gunicorn_worker_schedules_through_a_kill_a_reload_and_a_stop(nodes, log, start):
    demand(None if find_spec("gunicorn") else "there is no gunicorn here; `scripts/setup --all` installs it")
    config = str(SAMPLES / "gunicorn.conf.py")
    masters = start(
        "-m", "gunicorn", "-c", config, "--preload", "-b", "127.0.0.1:0", "wsgiref.simple_server:demo_app"
    )

    def ticks():
        found = re.findall(r"\[(\d+)\] \[INFO\] scheduling in term (\d+)", log.read_text())
        return [(int(term), int(pid)) for pid, term in found]

    def next_scheduler(after):
        wait_for(lambda: ticks() and ticks()[-1][0] > after, _LIMIT_S, "a worker to schedule")
        return ticks()[-1]

    term, pid = next_scheduler(0)
    wait_for(lambda: log.read_text().count("Booting worker") == 12, _LIMIT_S, "all workers")
    for url in re.findall(r"Listening at: (\S+)", log.read_text()):
        with build_opener(ProxyHandler({})).open(url, timeout=_LIMIT_S) as page:
            assert page.status == 200
    os.kill(pid, signal.SIGKILL)
    term, _ = next_scheduler(term)
    masters[holder(nodes, "scheduler")].send_signal(signal.SIGHUP)
    term, _ = next_scheduler(term)
    stopped = masters[holder(nodes, "scheduler")]
    stopped.terminate()
    next_scheduler(term)
    stopped.wait(_LIMIT_S)  # a second TERM would kill it while Python exits and has no handlers any more
    for master in masters.values():
        master.terminate()
    assert [master.wait(_LIMIT_S) for master in masters.values()] == [0, 0, 0]

    terms = [term for term, _ in ticks()]
    assert (terms, len(set(ticks()))) == (sorted(terms), len(set(terms)))
    assert "Traceback" not in log.read_text()
    assert "vacant" in nodes["n1"].polity("who", "scheduler").stderr


def test_the_asyncio_service_stops_before_its_successor_starts(nodes, log, start):
    services = start(str(SAMPLES / "consumer.py"))

    def lines():
        return re.findall(r"(started|stopped) in term (\d+)", log.read_text())

    wait_for(lines, _LIMIT_S, "a service to start")
    assert nodes["n1"].polity("recall", "consumer").returncode == 0
    wait_for(lambda: len(lines()) >= 3, _LIMIT_S, "a successor after the recall")
    stopped = services.pop(holder(nodes, "consumer"))
    stopped.terminate()
    assert stopped.wait(_LIMIT_S) == 0
    wait_for(lambda: len(lines()) >= 5, _LIMIT_S, "a successor after TERM")
    assert [what for what, _ in lines()] == ["started", "stopped", "started", "stopped", "started"]
    assert [service.poll() for service in services.values()] == [None, None]
    assert "Traceback" not in log.read_text()
