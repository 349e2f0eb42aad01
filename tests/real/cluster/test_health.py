"""Services that are unhealthy, and jobs that hang or are stopped."""

import json
import sys
from contextlib import closing
from datetime import datetime

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.real.cluster.commands import ask, bootstrapped
from tests.real.cluster.runs import end, running
from tests.real.cluster.waiters import waiting

pytestmark = pytest.mark.slow
RESTARTED = 'while :; do "$@"; echo "exit $?"; done'


def test_a_service_that_is_unhealthy_on_all_nodes_backs_off_and_recovers(cluster, tmp_path):
    nodes = bootstrapped(cluster(3, voters="agent"))
    sick, well, report = tmp_path / "sick", tmp_path / "well", tmp_path / "report"
    check = f"if [ -e {sick} ]; then echo $POLITY_NODE is full; exit 1; fi; echo $POLITY_TERM >{well}"
    run = [sys.executable, "-m", "polity_cli", "run", "web", "--service", "--lease", "10", "--report", report]
    run += ["--health-cmd", check, "--health-interval", "0.1", "--health-retries", "2", "--", "sleep", "600"]

    def output():
        return "".join(path.read_text() for path in sorted(tmp_path.glob("n?.log")))

    with closing(Children()) as children:
        for ahead, name in enumerate(("n1", "n2", "n3")):
            with (tmp_path / f"{name}.log").open("w") as log:
                argv = ["sh", "-c", RESTARTED, "sh", *map(str, run)]
                children.spawn(argv, env=nodes[name].env, stdout=log, stderr=log)
            wait_for(lambda n=ahead: well.exists() and len(waiting(nodes["n1"], "web")) == n, 60, name)
        sick.touch()
        wait_for(lambda: "it has repeatedly become unhealthy" in output(), 60, "a pause", seen=output)
        wait_for(lambda: output().count("exit 123") >= 3, 60, "all to fail", seen=output)
        well.unlink()
        sick.unlink()
        wait_for(well.exists, 90, "the service to come back", seen=output)
        tenures = ask(nodes["n1"], "log", "web").data["tenures"]
        assert json.loads(report.read_text())["stopped_by"] == "health_check"
    assert [tenure["reason"] for tenure in tenures[1:6:2]] == [
        f"unhealthy: the check ended with 1: {name} is full" for name in ("n1", "n2", "n3")
    ]
    starts = [datetime.fromisoformat(tenure["seen"]).timestamp() for tenure in tenures[::2]]
    assert starts[3] - starts[2] >= 9, "10 s, by times in whole seconds"


def test_slots_record_the_results_of_a_hung_job_and_a_stopped_job(cluster, tmp_path):
    node = bootstrapped(cluster(3, voters="agent"))["n1"]
    with running(node, "job", "--slot-id", "1", "--max-runtime", "0.2", "--", "sleep", "600") as run:
        code, _, said = end(run)
    assert (code, "job has reached its --max-runtime of 0.2 s" in said) == (124, True), said
    with running(node, "job", "--slot-id", "2", "--", "sh", "-c", f"touch {tmp_path}/up; sleep 600") as run:
        wait_for((tmp_path / "up").exists, 60, "the job to start")
        run.terminate()
        assert end(run)[0] == 143
    slots = ask(node, "slots", "job").data["slots"]
    assert [(slot["fate"], slot["exit_code"], slot["reason"]) for slot in slots] == [
        ("ended", 124, ""),
        ("cut_off", None, "stopped by SIGTERM (exit code 143)"),
    ]
