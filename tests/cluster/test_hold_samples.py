"""The samples for asyncio and Celery beat, unchanged, on three nodes."""

import re
import sys
from contextlib import closing
from importlib.util import find_spec
from itertools import groupby
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.cluster.commands import founded
from tests.cluster.waiters import waiting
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
def start(nodes, log, tmp_path):
    """Starts Python with these arguments on each node. All write to the log."""
    with closing(Children()) as children, log.open("a") as file:
        yield lambda *args: {
            node.name: children.spawn(
                [sys.executable, *args],
                env=node.env | {"PYTHONPATH": str(tmp_path)},
                stdout=file,
                stderr=file,
            )
            for node in nodes.nodes
        }


def holder(nodes, role):
    return nodes["n1"].polity("who", role).stdout.split()[0]


@pytest.mark.slow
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


_TASKS = """
import os
from celery import Celery, beat, signals

class StoredSchedule(beat.Scheduler):
    def setup_schedule(self):
        self.merge_inplace({"report": {"task": "report", "schedule": 0.1}})

app = Celery(broker="memory://")
app.conf.beat_scheduler = "tasks:StoredSchedule"
line = f"sent by {os.environ['POLITY_NODE']}\\n".encode()
signals.after_task_publish.connect(lambda **_: os.write(1, line), weak=False)
"""


@pytest.mark.slow
def test_one_celery_beat_sends_tasks_through_a_transfer_and_a_kill(nodes, log, start, tmp_path):
    demand(None if find_spec("celery") else "there is no Celery here; `scripts/setup --all` installs it")
    (tmp_path / "tasks.py").write_text(_TASKS)
    page = (SAMPLES.parent / "reference" / "samples.md").read_text()
    ((options, celery),) = re.findall(r"^polity (run .* --) (celery .*)$", page, re.MULTILINE)
    heartbeats = start("-m", "polity_cli", *options.split(), sys.executable, "-m", *celery.split())

    def senders(count):
        def found():
            return [node for node, _ in groupby(re.findall(r"sent by (\w+)", log.read_text()))]

        wait_for(lambda: len(found()) >= count, _LIMIT_S, f"sender number {count}")
        return found()

    wait_for(lambda: len(waiting(nodes["n1"], "beat")) == 2, _LIMIT_S, "two standbys")
    (first,) = senders(1)
    second = min(heartbeats.keys() - {first})
    assert nodes["n1"].polity("transfer", "beat", "--to", second).returncode == 0
    assert senders(2) == [first, second]
    assert heartbeats[first].wait(_LIMIT_S) == 122
    heartbeats[second].kill()
    (third,) = heartbeats.keys() - {first, second}
    assert senders(3) == [first, second, third]
    assert "Traceback" not in log.read_text()
