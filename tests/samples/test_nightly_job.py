"""docs/recipes/nightly-job.md on three hosts, with a plug pulled before the job and one in the middle of it.

`test_use.py` has cron itself start the line.
"""

from __future__ import annotations

import shlex
import time

import pytest

from tests.samples.conftest import Sites
from tests.samples.hosts import on_all, set_up, wait_for
from tests.samples.machine import Host
from tests.samples.recipe_pages import commands

PAGE = "nightly-job"
NO = 3
JOB = """#!/bin/sh
hostname >>/run/shared/started
until [ -e /run/shared/may-end ]; do sleep 0.1; done
"""


def strike_three(host: Host) -> None:
    """Starts the installed line in the background, with a shorter lease than the sample's 51 s."""
    line = host.read("/etc/cron.d/backup").partition("  root  ")[2].replace(" -- ", " --lease 4 -- ")
    host.do(f"systemd-run --unit=night sh -c {shlex.quote(line)}")


@pytest.mark.slow
def test_the_job_runs_once_and_is_repeated_only_by_hand(new_site: Sites) -> None:
    wait_for(lambda: time.strftime("%H:%M", time.gmtime()) != "02:59", 70, "the next slot to begin")
    site = new_site()
    set_up(site)
    db1, *others = site.hosts
    for host in site.hosts:
        host.install("/usr/local/bin/run-backup", JOB, mode=0o755)
    on_all(site, "\n".join(commands(PAGE, "Set it up")))
    (check,) = commands(PAGE, "Check it")
    (repeat,) = commands(PAGE, "Pull a plug")
    (catch_up,) = commands(PAGE, "If a job did not run")
    started = site.shared / "started"
    started.touch()

    site.pull_plug(db1)
    for host in others:
        strike_three(host)
    wait_for(started.read_text, 30, "another node to start the job")
    worker = site[started.read_text().strip()]
    (idle,) = (host for host in others if host is not worker)
    wait_for(lambda: idle.property("night", "SubState") == "dead", 30, "the other run to exit with 0")
    site.plug_in(db1)
    wait_for(lambda: "is running" in db1.run(check).stdout, 30, "the returned node to report the job")
    db1.do(check)

    site.pull_plug(worker)
    wait_for(lambda: "was cut off" in db1.run(check).stdout, 60, "the job to count as cut off")
    (site.shared / "may-end").touch()
    assert db1.run(catch_up).returncode == NO
    assert started.read_text().split() == [worker.name]
    db1.do(repeat)
    assert started.read_text().split() == [worker.name, "db1"]
    db1.do(check)
