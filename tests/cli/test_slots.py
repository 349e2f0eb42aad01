"""`polity slots`: its table, and its exit code for monitoring."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster
from polity_cli.system.processes import is_running, signal_all
from tests.cli.on_nodes import ask, run
from tests.project.docs.command_lines import ROOT


def test_the_exit_code_follows_the_latest_slot_which_is_listed_last(nodes: DevCluster) -> None:
    n1, n2, n3 = nodes.nodes
    assert ask(n3, "slots", "nightly", code=4)["outcome"] == "none"
    run(n1, "run", "nightly", "--slot-id", "9", "--", "false", code=1)
    failed = ask(n3, "slots", "nightly", code=3)
    assert failed["outcome"] == "bad"
    assert failed["error"].startswith("the slot 9 of nightly exited with status 1")
    run(n2, "run", "nightly", "--slot-id", "10", "--", "true", code=0)
    first, last = run(n3, "slots", "nightly", code=0)[0].splitlines()
    assert re.fullmatch(r"9   \S+ \S+  n1  exited with status 1 after \d+ s", first)
    assert re.fullmatch(r"10  \S+ \S+  n2  exited with status 0 after \d+ s", last)
    assert [row["slot"] for row in ask(n3, "slots", "nightly", "-n", "1", code=0)["slots"]] == ["10"]


def test_with_a_cron_schedule_a_job_that_never_ran_has_missed_its_slots(nodes: DevCluster) -> None:
    answer = ask(nodes["n1"], "slots", "never run", "--slot", "0 3 * * *", "-n", "2", code=3)
    assert [row["fate"] for row in answer["slots"]] == ["missed", "missed"]


def _from_cron(node, *words, ago=timedelta(), **env):
    """Run `polity run` with cron's variables, and with a clock that is behind by `ago`."""
    clock = Path(f"{node.state_dir}.clock")
    clock.write_text(str(-ago.total_seconds()))
    env = {**node.env, "LOGNAME": "ops", "PYTHONPATH": str(ROOT / "tests/support/wrong_clock"), **env}
    try:
        command = [Path(sys.executable).with_name("polity"), "run", *words]
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60)
    finally:
        clock.unlink()


def _hours_ago(hours):
    """Return a daily schedule that was due so many hours ago, in UTC."""
    due = datetime.now(UTC) - timedelta(hours=hours)
    return f"{due.minute} {due.hour} * * *"


def test_missed_runs_are_listed_by_the_recorded_schedule_and_zone(nodes: DevCluster) -> None:
    n1, n2, _ = nodes.nodes
    job = ("lapsed", "--slot", _hours_ago(1), "--", "true")
    assert _from_cron(n1, *job, ago=timedelta(days=2), CRON_TZ="Etc/GMT-3").returncode == 0
    listed = ask(n2, "slots", "lapsed", code=3)["slots"]
    assert [row["fate"] for row in listed] == ["ended", "missed", "missed"]
    assert len({row["slot"].partition("T")[2] for row in listed}) == 1
    run(n2, "forget", "lapsed", code=0)
    assert len(ask(n2, "slots", "lapsed", code=0)["slots"]) == 1


def test_a_run_from_another_time_zone_is_repeated_only_on_request(nodes: DevCluster) -> None:
    n1, n2, n3 = nodes.nodes
    job = ("zoned", "--slot", _hours_ago(1), "--conflict-exit-code", "0")
    assert _from_cron(n1, *job, "echo", "ran", CRON_TZ="Etc/GMT-1").stdout == "ran\n"
    for node in (n2, n3):
        skipped = _from_cron(node, *job, "echo", "ran", CRON_TZ="UTC")
        assert (skipped.returncode, skipped.stdout) == (0, "")
        assert re.search(rf"same local time in Etc/GMT-1 .*, but {node.name} uses UTC", skipped.stderr)
    assert _from_cron(n2, *job, "--rerun", "echo", "ran", CRON_TZ="UTC").stdout == "ran\n"


@pytest.mark.parametrize(("role", "days"), [("failed job", 0), ("-missed", 1)])
def test_the_hint_of_the_status_repeats_a_job_from_a_crontab(nodes: DevCluster, role, days) -> None:
    n1, n2, _ = nodes.nodes
    job = ("--slot", _hours_ago(1), "--", role, "false")
    assert _from_cron(n2, *job, ago=timedelta(days=days)).returncode == 1
    problems = json.loads(run(n1, "status", "--json", code=3)[0])["work"]["problems"]
    kind = "missed" if days else "failed"
    (hint,) = [problem["hint"] for problem in problems if (problem["role"], problem["kind"]) == (role, kind)]
    words, node = re.search(r"`polity run (.+?)` as \w+ on (\w+)", hint).groups()
    assert _from_cron(nodes[node], *shlex.split(words.replace("COMMAND", "echo ran"))).stdout == "ran\n"
    assert "exited with status 0" in run(n1, "slots", "--", role, code=0)[0].splitlines()[-1]


def test_run_and_slots_warn_of_days_on_which_debians_cron_never_fires(nodes: DevCluster) -> None:
    line = ("weekly", "--slot", "0 0 * * mon-sun")
    for words in (("run", *line, "--", "true"), ("slots", *line)):
        said = run(nodes["n1"], *words, code=0)[1]
        assert said.endswith("write mon-7 instead of mon-sun\n") != os.path.exists("/usr/sbin/crond")


@pytest.mark.slow
def test_a_commit_id_that_sorts_too_early_is_reported(nodes: DevCluster) -> None:
    def deploy(commit, *options, code=0):
        line = ("run", "commits", "--slot-id", commit, "--conflict-exit-code", "0", *options)
        return run(nodes["n1"], *line, "--", "echo", commit, code=code)

    assert deploy("3f9a1c2")[0] == "3f9a1c2\n"
    assert deploy("3f9a1c2", "--wait") == ("", "")
    out, err = deploy("e41b7d0", "--wait")
    assert out == ""
    assert "nothing was started for the slot e41b7d0 of commits: the later slot 3f9a1c2" in err
    assert "nothing was started" in deploy("e41b7d0", "--retries", "1", code=3)[1]


@pytest.mark.slow
def test_a_release_that_does_not_run_is_explained_in_one_line(nodes: DevCluster) -> None:
    def deploy(node, release, code=0):
        line = ("run", "releases", "--wait", "--slot-id", release, "--conflict-exit-code", "0")
        return run(nodes[node], *line, "--", "test", release, "!=", "2.3", code=code)[1].splitlines()

    assert deploy("n1", "2.1") == deploy("n1", "2.2") == deploy("n2", "2.2") == []
    for release in ("2.0", "2.1", "2.1.5"):
        (line,) = deploy("n2", release)
        assert "the later slot 2.2 has already been used" in line
        assert ("its earlier run exited with status 0" in line) == (release == "2.1")
    deploy("n1", "2.3", code=1)
    assert deploy("n1", "2.3") == deploy("n2", "2.3") == []


def _install_on_deploy(directory: Path, run_deploy: str, role: str = "deploy") -> Path:
    """Install the sample handler with this script as `run-deploy`, and return the handler's path."""
    (directory / "run-deploy").write_text(f"#!/bin/sh\n{run_deploy}\n")
    (directory / "run-deploy").chmod(0o755)
    (directory / "polity").symlink_to(Path(sys.executable).with_name("polity"))
    handler = Path(shutil.copy(ROOT / "docs/samples/serf/on-deploy", directory))
    handler.write_text(handler.read_text().replace("polity run deploy ", f"polity run {role} "))
    return handler


@pytest.mark.slow
def test_on_deploy_logs_a_failed_release_with_the_advice_of_the_notification(nodes, tmp_path) -> None:
    handler = _install_on_deploy(tmp_path, 'echo "deploying $1"; exit 1')

    def deploy(node, slot_id):
        command = ["sh", handler, "--run", slot_id, "2.1"]
        return subprocess.run(command, env=nodes[node].env, capture_output=True, text=True, timeout=60)

    assert deploy("n1", "2.1").stdout == "deploying 2.1\n"
    repeated = deploy("n2", "2.1")
    assert f"SuccessExitStatus={repeated.returncode} " in handler.read_text()
    assert "it has already failed on n1 (exited with status 1" in repeated.stderr
    advice = "To try again, use a later ID"
    assert advice in repeated.stderr
    assert f"see `polity slots deploy`. {advice}" in run(nodes["n2"], "status", "--json", code=3)[0]
    assert deploy("n2", "2.1-1").stdout == "deploying 2.1\n"


@pytest.mark.slow
def test_a_rollback_on_another_node_leaves_both_daemons_running_as_the_guide_warns(nodes, tmp_path) -> None:
    guide = (ROOT / "docs/guides/handlers.md").read_text()
    section = " ".join(guide.partition("## On a user event")[2].partition("\n#")[0].split())
    assert re.search(r"different node.* two versions can be running .*\[service\]\(services\.md\)", section)

    upgrade, rollback = re.findall(r'serf event -coalesce=false deploy "?([^"\n]+)', guide)[-2:]
    handler = _install_on_deploy(
        tmp_path, 'sleep 600 >/dev/null 2>&1 & echo "$1 $POLITY_NODE $!"', "rollback"
    )
    daemons = {}
    try:
        for node, event in (("n1", upgrade.split()), ("n2", rollback.split())):
            command = ["sh", handler, "--run", event[0], event[-1]]
            output = subprocess.check_output(command, env=nodes[node].env, text=True, timeout=60)
            release, ran_on, pid = output.split()
            daemons[int(pid)] = f"{release} on {ran_on}"
        assert [name for pid, name in daemons.items() if is_running(pid)] == ["2.2 on n1", "2.1 on n2"]
    finally:
        signal_all(daemons, signal.SIGKILL)
