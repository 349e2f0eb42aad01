"""The jobs guide on three hosts, with a power loss before the job and another during it.

`test_jobs.py` has the timer itself start a job.
"""

import time

import pytest

from tests.real.hosts.fixtures import Sites
from tests.real.hosts.hosts import on_all, set_up, wait_for
from tests.real.hosts.recipe_pages import commands

PAGE = "../jobs"
JOB = """#!/bin/sh
hostname >>/run/shared/started
until [ -e /run/shared/may-end ]; do sleep 0.1; done
"""


@pytest.mark.release
def test_the_job_runs_once_and_is_repeated_only_by_hand(new_site: Sites) -> None:
    wait_for(lambda: time.strftime("%H:%M", time.gmtime()) != "02:59", 70, "the next slot to begin")
    site = new_site()
    set_up(site)
    db1, worker, idle = site.hosts
    for host in site.hosts:
        host.install("/usr/local/bin/run-backup", JOB, mode=0o755)
    (add,) = commands(PAGE, "Adding a job")
    on_all(site, add.replace(" --retries 2 ", " --lease 4 "))  # no retries; the default lease is 51 s
    (history,) = commands(PAGE, "Checking results and output")
    start, listing = commands(PAGE, "Finding out why a job failed")
    check = "polity job logs backup"
    started = site.shared / "started"
    started.touch()

    site.pull_plug(db1)
    worker.do(f"systemd-run {start}")
    wait_for(started.read_text, 30, "the job to start")
    assert idle.run(start).returncode == 3
    site.plug_in(db1)
    wait_for(lambda: "is running" in db1.run(check).stdout, 30, "the returned node to report the job")
    assert "running" in db1.run(history).stdout

    site.pull_plug(worker)
    wait_for(lambda: "was interrupted" in db1.run(check).stdout, 60, "the job to count as cut off")
    assert f"may be missing, because {worker.name} is down" in db1.run(history).stderr
    (site.shared / "may-end").touch()
    assert "timer" not in db1.do(listing), "it has started with the boot"
    assert started.read_text().split() == [worker.name]
    db1.do(start)
    assert started.read_text().split() == [worker.name, "db1"]
    db1.do(check)
    assert db1.run(history).stdout.rstrip().endswith("done")
