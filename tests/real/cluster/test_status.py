"""`polity status` on real agents."""

import signal

import pytest

from polity_cli.core.client.client import open_session
from polity_cli.core.config import settings
from polity_cli.core.operations.reports import read_reports
from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import KINDS
from tests.support.commands import answer_of
from tests.support.forked_commands import run_on

pytestmark = pytest.mark.slow


def states(node, *options):
    done = run_on(node, "status", "--json", *options)
    work = answer_of(done)["work"]
    found = {it["role"]: it["state"] for key in ("services", "jobs", "held") for it in work[key]}
    return done.returncode, found | dict.fromkeys(work["vacant"], "vacant")


@pytest.mark.parametrize("voters", KINDS)
def test_a_service_that_crashed_everywhere_is_distinguished_from_a_finished_job(cluster, voters, tmp_path):
    first, *others = nodes = cluster(3, voters=voters).nodes
    without_cluster = run_on(first, "status")
    assert (without_cluster.returncode, "polity found" in without_cluster.stderr) == (8, True)
    assert run_on(first, "found", "--min-votes", "3", "--wait").returncode == 0
    assert run_on(first, "run", "hello", "--", "true").returncode == 0
    assert run_on(first, "run", "backup", "--slot", "0 3 1 1 *", "--", "true").returncode == 0
    well = {"hello": "vacant", "backup": "done"}
    assert states(first) == (0, well)

    for node in nodes:
        assert run_on(node, "run", "web", "--service", "--lease", "10", "--", "false").returncode == 1
    for options in ((), ("--state-dir", str(tmp_path))):  # the second finds neither ledger nor agent
        assert states(others[0], *options) == (3, well | {"web": "crashing"})
    with first.popen("status", "--watch") as watching:
        assert watching.stdout.readline() == "Work is not being done: web\n"
        watching.send_signal(signal.SIGINT)
        assert "Traceback" not in watching.communicate(timeout=60)[1]
        assert watching.returncode in (130, -signal.SIGINT)
    assert run_on(first, "forget", "web").returncode == 0
    assert states(first) == (0, well)

    if voters == "agent":
        for node in others:
            node.kill()
        done = run_on(first, "status")
        assert (done.returncode, "there is no quorum" in done.stdout) == (5, True)


def test_a_crontab_entry_reports_how_late_it_may_start(cluster):
    first = cluster(3, voters="agent")["n1"]
    assert run_on(first, "found", "--min-votes", "2", "--wait").returncode == 0
    for role, options in (("late", ("--start-within", "2h")), ("plain", ())):
        assert run_on(first, "run", role, "--slot", "* * * * *", *options, "--", "true").returncode == 0
    with open_session(settings.load(environ=first.env)) as session:

        def limits():
            reports = read_reports(session, ["n1"]).values()
            return {work.role: work.start_within_s for report in reports for work in report.work}

        wait_for(lambda: limits() == {"late": 7200, "plain": 0}, 30, "the report", seen=lambda: str(limits()))
