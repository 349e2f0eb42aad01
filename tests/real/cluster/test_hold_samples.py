"""The samples for asyncio, Celery beat and APScheduler on three nodes."""

import re
import signal
import sys
import time
from contextlib import closing
from importlib.util import find_spec
from itertools import groupby
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.real.cluster.commands import bootstrapped
from tests.real.cluster.waiters import waiting
from tests.support.needs import demand

SAMPLES = Path(__file__).parents[3] / "docs" / "samples"
_LIMIT_S = 60


@pytest.fixture
def nodes(shared_cluster):
    return bootstrapped(shared_cluster(3, voters="agent"), "--min-votes", "2")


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


_SCHEDULER = """
import os, sys, time
from pathlib import Path
from apscheduler.events import EVENT_JOB_SUBMITTED
sys.path.append(sys.argv[1])
import scheduler as sample

def say(what):
    os.write(1, f"{what} on {sys.argv[2]}\\n".encode())

def job():
    say("began")
    while Path(sys.argv[3]).exists():
        time.sleep(0.05)
    say("finished")

def add_jobs(scheduler, held):
    scheduler.add_job(job, "cron", second="*", misfire_grace_time=300)
    scheduler.add_listener(lambda event: say(f"due {event.scheduled_run_times[0]:%T}"), EVENT_JOB_SUBMITTED)

sample.add_jobs, sample.LONGEST_JOB_S = add_jobs, int(sys.argv[4])
sample.main()
"""


class Schedulers:
    """The APScheduler sample on n1 and n2, with a job for each second that lasts while `blocker` exists."""

    def __init__(self, nodes, log, children):
        self._nodes, self._log, self._children = nodes, log, children
        self.blocker = log.with_name("blocker")
        self.processes = {}

    def start(self, longest_job_s):
        self.blocker.touch()
        for name in ("n1", "n2"):
            argv = [sys.executable, "-c", _SCHEDULER, SAMPLES, name, self.blocker, longest_job_s]
            with self._log.open("a") as file:
                self.processes[name] = self._children.spawn(
                    list(map(str, argv)), env=self._nodes[name].env, stdout=file, stderr=file
                )
            wait_for(self.events, _LIMIT_S, "the first job")

    def move(self, to):
        wait_for(lambda: to in waiting(self._nodes["n3"], "scheduler"), _LIMIT_S, f"{to} to stand by")
        assert self._nodes["n3"].polity("transfer", "scheduler", "--to", to).returncode == 0

    def events(self):
        return re.findall(r"^(began|finished) on (\w+)", self._log.read_text(), re.MULTILINE)

    def await_jobs(self, node, count):
        before = self.events().count(("finished", node))
        wait_for(lambda: self.events().count(("finished", node)) >= before + count, _LIMIT_S, "jobs")


@pytest.fixture
def schedulers(nodes, log):
    demand(None if find_spec("apscheduler") else "there is no APScheduler; `scripts/setup --all` installs it")
    with closing(Children()) as children:
        schedulers = Schedulers(nodes, log, children)
        yield schedulers
        schedulers.blocker.unlink(missing_ok=True)
        for process in schedulers.processes.values():
            process.terminate()
        for process in schedulers.processes.values():
            process.wait(_LIMIT_S)


@pytest.mark.slow
def test_apscheduler_neither_overlaps_nor_repeats_a_job_when_the_role_moves_and_returns(schedulers, log):
    schedulers.start(longest_job_s=60)
    schedulers.move("n2")
    wait_for(lambda: "n1 has lost scheduler" in log.read_text(), _LIMIT_S, "n1 to notice")
    time.sleep(3)  # long enough for n2 to start a job, if it could
    assert schedulers.events() == [("began", "n1")]
    schedulers.blocker.unlink()
    schedulers.await_jobs("n2", 2)
    schedulers.move("n1")
    schedulers.await_jobs("n1", 2)
    for name in ("n2", "n1"):
        schedulers.processes[name].terminate()
        assert schedulers.processes[name].wait(_LIMIT_S) == 0
    events = schedulers.events()
    assert events == [(what, node) for _, node in events[::2] for what in ("began", "finished")]
    times = re.findall(r"^due (\S+)", log.read_text(), re.MULTILINE)
    assert len(set(times)) == len(times) >= 5


@pytest.mark.slow
def test_an_apscheduler_job_that_takes_too_long_is_killed(schedulers):
    schedulers.start(longest_job_s=1)
    schedulers.move("n2")
    assert schedulers.processes["n1"].wait(_LIMIT_S) == -signal.SIGKILL
    wait_for(lambda: len(schedulers.events()) > 1, _LIMIT_S, "a job on n2")
    assert schedulers.events() == [("began", "n1"), ("began", "n2")]
