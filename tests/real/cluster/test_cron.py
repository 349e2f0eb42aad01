"""Cron lines that are the same on all nodes: many jobs at once, and jobs that take too long."""

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.commands import OK, ask, bootstrapped
from tests.real.cluster.runs import minutes_ago


def started(stack, node, *words):
    """Start `polity run WORDS` as cron does, without a terminal."""
    run = subprocess.Popen(
        [sys.executable, "-X", "faulthandler", "-m", "polity_cli", "run", *words],
        env=node.env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    stack.callback(run.communicate)
    stack.callback(run.kill)
    return run


@pytest.fixture
def shared_nodes(shared_cluster):
    """For tests that change no node. Each has roles of its own."""
    return bootstrapped(shared_cluster(3, voters="agent")).nodes


def result_of(run, limit_s):
    """The output and the exit code. A run that hangs fails the test with the stacks of its threads."""
    try:
        return *run.communicate(timeout=limit_s), run.returncode
    except subprocess.TimeoutExpired:
        run.send_signal(signal.SIGABRT)
        pytest.fail(f"{run.args} hangs:\n{run.communicate(timeout=20)[1]}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "roles", "runnable"),
    [(1, 10, 0), pytest.param(5, 20, 100_000, marks=[pytest.mark.release, pytest.mark.alone])],
    ids=["idle", "starved"],
)
def test_many_jobs_at_the_same_second_run_once_each_without_a_mail(cluster, tmp_path, count, roles, runnable):
    (tmp_path / "loadavg").write_text(f"0 0 0 {runnable}/200000 1")
    nodes = bootstrapped(cluster(max(3, count), voters="agent", env={"HOST_PROC": str(tmp_path)})).nodes[
        :count
    ]
    write = f'echo "$POLITY_ROLE $POLITY_NODE" >>{tmp_path}/runs'
    names = [f"job-{number}" for number in range(roles)]
    # One machine does the work of all nodes here.
    limit = str(15 * count)
    line = (*minutes_ago(1), "--timeout", limit, "--conflict-exit-code", "0", "--", "/bin/sh", "-c", write)
    with ExitStack() as stack:
        runs = [started(stack, node, name, *line) for name in names for node in nodes]
        ended = [result_of(run, 120) for run in runs]
    assert set(ended) == {("", "", OK)}
    ran = (tmp_path / "runs").read_text().splitlines()
    assert sorted(text.split()[0] for text in ran) == sorted(names)


@pytest.mark.slow
def test_only_the_run_for_the_latest_slot_waits_for_a_busy_role(shared_nodes, tmp_path):
    n1, n2, _ = shared_nodes
    busy = tmp_path / "busy"
    os.mkfifo(busy)
    slots = [minutes_ago(count) for count in (9, 8, 7, 6)]
    line = ("--wait", "--check", "0.5", "--conflict-exit-code", "0", "--", "/bin/sh", "-c")
    with ExitStack() as stack:
        runs = {n1: [], n2: []}
        first = started(stack, n1, "job", *slots[0], *line, f"echo started; read end <{busy}")
        assert first.stdout.readline() == "started\n"
        for slot in slots[1:]:
            for node, waiting in runs.items():
                waiting.append(started(stack, node, "job", *slot, *line, "echo ran"))
            time.sleep(1)
        for node, waiting in runs.items():
            wait_for(
                lambda w=waiting: [run.poll() for run in w] == [OK, OK, None],
                30,
                f"one run to wait on {node}",
            )
            for run in waiting[:2]:
                said = run.communicate()[1]
                assert said.startswith("polity: nothing was started for job (run for 20"), said
                assert said.endswith("Z, which is now waiting on this node\n"), said
        busy.write_text("end\n")
        last = [run.communicate(timeout=60) for *_, run in runs.values()]
        assert first.communicate(timeout=60) == ("", "")
    assert sorted(last) == [("", ""), ("ran\n", "")]


@pytest.mark.parametrize("seconds", [0, pytest.param(8, marks=pytest.mark.slow)])
@pytest.mark.slow
def test_of_two_cron_jobs_with_the_same_role_and_minute_the_skipped_one_reports_it(shared_nodes, seconds):
    """On one node the second run meets the first run's lock, not its slot."""
    node, role = shared_nodes[0], f"repo-{seconds}"
    line = (role, *minutes_ago(1), "--conflict-exit-code", "0", "--", "/bin/sh", "-c")
    with ExitStack() as stack:
        backup = started(stack, node, *line, f"echo backup; sleep {seconds + 1}")
        assert backup.stdout.readline() == "backup\n"
        prune = started(stack, node, *line, "echo prune")
        output, said = prune.communicate(timeout=60)
        assert backup.communicate(timeout=60) == ("", "")
    assert (output, prune.returncode) == ("", OK)
    assert f"of {role} was used on {node.name} for another command" in said


@pytest.mark.slow
def test_the_two_jobs_in_the_manual_run_in_sequence_and_each_shows_its_result(cluster, tmp_path):
    nodes = bootstrapped(cluster(3, voters="agent")).nodes[:2]
    manual = (Path(__file__).parents[3] / "docs/guides/jobs.md").read_text().splitlines()
    lines = [shlex.split(text.partition("job add")[2]) for text in manual if " run repo " in text]
    done, busy = tmp_path / "done", tmp_path / "busy"
    os.mkfifo(busy)
    runs = []
    with ExitStack() as stack:
        for (role, *options), code in zip(lines, (7, OK), strict=True):
            *lock, name = options[options.index("--") + 2 :]
            work = f"echo {name} >>{done}; read end <{busy}; echo end >>{done}; exit {code}"
            command = (sys.executable, "-m", "polity_cli", *lock, "/bin/sh", "-c", work)
            words = (role, *minutes_ago(1), "--conflict-exit-code", "0", "--", *command)
            runs.extend(started(stack, node, *words) for node in nodes)
            wait_for(lambda: done.exists() and runs[-1].poll() != runs[-2].poll(), 30, "one node to lose")
        (waiting,) = (run for run in runs[-2:] if run.poll() is None)
        assert "standing by for repo" in waiting.stderr.readline()
        busy.write_text("end\n")
        wait_for(lambda: "prune" in done.read_text(), 30, "the second command")
        busy.write_text("end\n")
        assert sorted(result_of(run, 60)[2] for run in runs) == [OK, OK, OK, 7]
    assert done.read_text().split() == ["run-backup", "end", "run-prune", "end"]
    jobs = ask(nodes[0], "status").data["work"]["jobs"]
    assert {job["role"]: job["state"] for job in jobs} == {"backup": "failed", "prune": "done"}


@pytest.mark.release
@pytest.mark.alone
def test_with_hooks_a_job_is_retried_on_another_node_and_one_node_reports(cluster):
    nodes = bootstrapped(cluster(3, voters="hook")).nodes[:2]
    line = ("job", *minutes_ago(1), "--retries", "1", "--retry-delay", "0", "--conflict-exit-code", "0")
    work = ("--timeout", "60", "--", "/bin/sh", "-c", "echo $POLITY_ATTEMPT; exit 7")
    with ExitStack() as stack:
        runs = [started(stack, node, *line, *work) for node in nodes]
        first, last = sorted(result_of(run, 120) for run in runs)
    assert first == ("1\n", "", OK)
    assert (last[0], last[2]) == ("2\n", 7)
    assert last[1].startswith("polity: attempt 2 of job (run for 20")


@pytest.mark.slow
def test_the_node_with_the_lowest_priority_runs_each_job(shared_nodes, tmp_path):
    nodes = shared_nodes
    jobs = {"first": (1, 2, 3), "second": (100, 98, 99), "third": (1, 1, 0)}
    for index, node in enumerate(nodes):
        tables = [f"[roles.{role}]\npriority = {numbers[index]}\n" for role, numbers in jobs.items()]
        (tmp_path / node.name).write_text("".join(tables))
    line = (*minutes_ago(1), "--wait", "--conflict-exit-code", "0", "--", "printenv", "POLITY_NODE")
    for role, numbers in jobs.items():
        with ExitStack() as stack:
            runs = [started(stack, node, role, f"--config={tmp_path / node.name}", *line) for node in nodes]
            output = "".join(result_of(run, 60)[0] for run in runs)
        assert output == f"{nodes[numbers.index(min(numbers))].name}\n"


@pytest.mark.slow
@pytest.mark.parametrize("wait", [(), pytest.param(("--wait",), marks=pytest.mark.release)], ids=str)
def test_a_job_stays_on_its_node_although_another_node_asks_first(cluster, wait):
    n1, n2, _ = bootstrapped(cluster(3, voters="agent")).nodes
    first, second = minutes_ago(2), minutes_ago(1)
    line = (*wait, "--conflict-exit-code", "0", "--", "printenv", "POLITY_NODE")
    with ExitStack() as stack:
        assert result_of(started(stack, n1, "job", *first, *line), 60) == (f"{n1.name}\n", "", OK)
        # Cron starts both at once. To decide the order, n2 stands still from when it has begun to wait.
        n2.settings = replace(n2.settings, env={**n2.settings.env, "POLITY_LOG_LEVEL": "debug"})
        early = started(stack, n2, "job", *second, *line)
        assert any(f"giving {n1.name} a head start" in text for text in early.stderr)
        early.send_signal(signal.SIGSTOP)
        assert result_of(started(stack, n1, "job", *second, *line), 60) == (f"{n1.name}\n", "", OK)
        early.send_signal(signal.SIGCONT)
        assert result_of(early, 60)[::2] == ("", OK)


@pytest.mark.slow
def test_the_recipe_for_once_every_n_seconds_survives_a_new_n(shared_nodes, tmp_path):
    guide = (Path(__file__).parents[3] / "docs/guides/jobs.md").read_text()
    (recipe,) = re.findall(r"```sh\nN=300\n(.*?)```", guide, re.DOTALL)
    for name, script in {"date": 'echo "$NOW"', "run-refresh": "echo ran"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    path = f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    calls = [  # N, the seconds since a full hour, and the output
        (300, 10, "ran\n"),
        (300, 299, ""),
        (300, 300, "ran\n"),
        (3600, 400, ""),
        (3600, 3600, "ran\n"),
        (60, 3659, ""),
        (60, 3660, "ran\n"),
    ]
    for number, (interval_s, after_s, output) in enumerate(calls):
        env = shared_nodes[number % 3].env | {
            "PATH": path,
            "N": str(interval_s),
            "NOW": str(1_800_000_000 + after_s),
        }
        done = subprocess.run(["sh", "-c", recipe], env=env, capture_output=True, text=True, timeout=60)
        assert (done.returncode, done.stdout) == (OK, output)
        if (interval_s, after_s) == (3600, 400):  # the guide announces this message after N is raised
            (line,) = done.stderr.splitlines()
            assert "sorts too early" in line
        else:
            assert done.stderr == ""
