"""`polity job history` and `polity job logs --failed` with real agents. The tests start the runners."""

import json
import re
import shlex
import signal
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.jobs.results import history_files
from polity_cli.jobs.results.history_records import AttemptRecord, RunState, line_of
from polity_cli.jobs.results.output import KEPT_ATTEMPTS
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.roles.run.slots.cron import slot_at
from polity_cli.system.clock import sleep, time
from polity_cli.system.processes import family, signal_all
from tests.jobs.job_nodes import (
    give_homes,
    history_folder,
    record_schedule,
    start_as_cron,
    started_as_cron,
    store_job,
)
from tests.support.clusters import started_cluster, wait_until_voting
from tests.support.shapes import mismatches

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def _nodes_with_homes():
    with started_cluster(3, voters="agent") as cluster:
        give_homes(cluster.nodes)
        assert cluster.nodes[0].polity("found", "--expect", "3", "--wait").returncode == 0
        cluster.add_node(voters="none")  # It has no agent, and so must never count as missing.
        yield cluster


@pytest.fixture
def nodes(_nodes_with_homes, used_clusters):
    used_clusters.append(_nodes_with_homes)
    _nodes_with_homes.heal()
    nodes = _nodes_with_homes.nodes[:3]
    wait_until_voting(nodes)
    wait_for(lambda: nodes[2].polity("job", "history").returncode == 0, 60, "all agents to answer")
    return nodes


def answer(node, *words):
    done = node.polity("job", *words, "--json")
    data = json.loads(done.stdout)
    assert mismatches(data) == []
    return data | {"code": done.returncode}


def runs(node, role, *keys):
    return [tuple(run[key] for key in keys) for run in answer(node, "history", role)["runs"]]


def an_hour_ago():
    """Returns a daily schedule, and its latest time, which will not be followed by another during a test."""
    due_at = (int(time()) // 60 - 60) * 60
    return f"{due_at // 60 % 60} {due_at // 3600 % 24} * * *", due_at


def test_any_node_lists_a_failure_and_its_retry_and_a_loser_records_nothing(nodes):
    n1, n2, n3 = nodes
    script = "[ -e ~/failed ] || { touch ~/failed; echo first; echo 'queue: refused'; echo; exit 2; }"
    for node in (n1, n2):
        store_job(node, "flaky", script, options={"retries": "1", "retry_delay": "0"}, shares_output=True)
        store_job(node, "plain")
    for role in ("flaky", "plain"):
        assert [start_as_cron(node, role).returncode for node in (n1, n2)] == [0, 0]
        assert not list(history_folder(n2).glob(f"*/{role}"))
    assert runs(n3, "flaky", "node", "state", "attempt", "exit_code", "last_line") == [
        ("n1", "failed", 1, 2, "queue: refused"),
        ("n1", "done", 2, 0, None),
    ]
    text = n3.polity("job", "history", "flaky").stdout
    assert re.search(r"flaky +n1 +[\d.]+ s +failed with status 2: queue: refused\n.*retry 1, done\n$", text)
    assert "done" not in n3.polity("job", "history", "flaky", "--failed").stdout
    assert not re.search("slot|term|role", text + n3.polity("job", "logs", "flaky", "--failed").stdout)
    assert b"refused" not in b"".join(path.read_bytes() for path in history_folder(n1).glob("*/flaky"))
    assert answer(n3, "history", "unheard-of")["code"] == 4
    assert "up to 31d" in n3.polity("job", "history", "--since", "40d").stderr


def test_the_last_line_is_shown_only_to_those_who_may_read_the_output(nodes):
    n1, _, n3 = nodes
    for role, fields in (("unshared", {}), ("private", {"is_private": True})):
        store_job(n1, role, "echo s3cret; exit 1", **fields)
        start_as_cron(n1, role)
        assert runs(n1, role, "last_line") == [("s3cret",)]
        assert runs(n3, role, "state", "last_line") == [("failed", None)]


def test_a_failure_outlasts_many_successes_and_needs_no_quorum(nodes):
    n1, n2, n3 = nodes
    store_job(
        n1, "poller", "[ -e ~/polled ] || { touch ~/polled; echo refused; exit 3; }", shares_output=True
    )
    start_as_cron(n1, "poller")
    hint = re.search(r"`polity (job logs [^`]* poller)`", n3.polity("status").stdout)[1]
    assert n1.polity("job", "run", "poller").returncode == 0
    for number in range(KEPT_ATTEMPTS):
        for name in (f"{number}", f"{number}.done"):
            Path(JobFile.of("poller", str(n1.folder)).output_folder, name).touch()
    assert n1.polity("job", "run", "poller").returncode == 0
    assert runs(n3, "poller", "state", "count", "manual") == [("failed", 1, False), ("done", 2, True)]
    assert len(answer(n3, "history", "poller", "--each")["runs"]) == 3
    assert n3.polity(*shlex.split(hint)).stdout.endswith("\nrefused\n")
    assert answer(n3, "logs", "poller", "--at", "2020-01-01 03:00")["code"] == 4
    states = [attempt["state"] for attempt in answer(n3, "logs", "poller", "-n", "3")["attempts"]]
    assert states == ["shown", "not_kept", "shown"]

    n1.kill_voter()
    (known_to_voters,) = answer(n3, "logs", "poller", "--failed")["attempts"]
    assert (known_to_voters["run"]["exit_code"], known_to_voters["state"]) == (3, "no_answer")
    assert len(answer(n1, "history", "poller")["runs"]) == 2, "a node reads its own records itself"
    n1.start_voter()
    wait_for(lambda: answer(n3, "history", "poller")["code"] == 0, 60, "the agent to answer again")

    n2.leave()
    n3.kill_voter()
    wait_for(lambda: n3.members()["n2"] != "alive", 60, "Serf to notice")
    listed = answer(n3, "history", "poller")
    assert (listed["code"], listed["silent"], len(listed["runs"])) == (8, ["n2", "n3"], 2)
    assert "n2 is down; n3 does not answer" in listed["error"]
    assert [it["output"] for it in answer(n3, "logs", "poller", "--failed")["attempts"]] == ["refused\n"]


def test_a_run_is_running_until_its_processes_are_killed(nodes):
    n1, _, n3 = nodes
    store_job(n1, "long", "echo halfway; sleep 600", shares_output=True)
    with started_as_cron(n1, "long") as runner:
        wait_for(lambda: "halfway" in n3.polity("job", "logs", "long").stdout, 60, "the job to start")
        assert runs(n3, "long", "state") == [("running",)]
        pids = list(family(runner.pid))
        for number in (signal.SIGSTOP, signal.SIGKILL):
            signal_all(pids, number)
    wait_for(lambda: runs(n3, "long", "state") != [("running",)], 60, "the end of the run")
    assert runs(n3, "long", "state", "duration_s", "last_line") == [("interrupted", None, "halfway")]


def test_a_duration_does_not_include_the_wait_for_a_quorum(nodes):
    n1, n2, n3 = nodes
    store_job(n1, "dump", "touch ~/begun; until [ -e ~/go ]; do sleep 0.1; done")
    with started_as_cron(n1, "dump") as runner:
        wait_for((n1.folder / "begun").exists, 60, "the job to start")
        sleep(1)
        n2.pause()
        n3.pause()
        (n1.folder / "go").touch()
        wait_for(lambda: runs(n1, "dump", "state") == [("done",)], 60, "the record of the end")
        n2.resume()
        n3.resume()
        runner.wait(60)
    ((took_s,),) = runs(n1, "dump", "duration_s")
    wait_for(lambda: "exited" in n1.polity("slots", "dump").stdout, 90, "the voters to learn the result")
    by_voters_s = int(re.search(r"after (\d+) s", n1.polity("slots", "dump").stdout)[1])
    assert 1 <= took_s < by_voters_s - 2
    assert f"after {round(took_s)} s" in n1.polity("job", "logs", "dump").stdout


def test_a_skipped_run_says_why(nodes):
    n1, n2, n3 = nodes
    line, _ = an_hour_ago()
    for node in (n1, n2):
        store_job(node, "paused", line=line)
    assert n1.polity("pause", "paused", "--force").returncode == 0
    store_job(n1, "late", line=line, options={"start_within": "60"})
    store_job(n1, "broken", line=line, chdir="/nonexistent")
    for node, role in ((n1, "paused"), (n2, "paused"), (n1, "late"), (n1, "broken")):
        start_as_cron(node, role)
    assert [
        run for role in ("paused", "late", "broken") for run in runs(n3, role, "state", "node", "reason")
    ] == [
        ("skipped", None, "the job was paused"),
        ("skipped", "n1", "its --start-within had passed"),
        ("skipped", "n1", "the command could not be started"),
    ]


def test_a_time_without_a_record_is_missed_only_if_the_voters_say_so(nodes):
    n1, n2, n3 = nodes
    line, due_at = an_hour_ago()
    for role in ("never", "lost"):
        store_job(n1, role, line=line)
        record_schedule(n1, role, line, due_at - 60)
    start_as_cron(n1, "lost")
    for path in history_folder(n1).glob("2*/lost"):
        path.write_bytes(path.read_bytes()[:30] + b"\0\xff")
    assert runs(n3, "never", "state", "scheduled") == [("missed", slot_at(due_at))]
    assert runs(n3, "lost", "state") == [("no_record",)]
    assert len(answer(n3, "history", "never", "--since", "7d")["runs"]) == 1, "recording began later"
    n2.kill_voter()
    n3.kill_voter()
    assert runs(n1, "never", "state") == [("no_record",)]


def test_the_next_run_shows_that_a_time_was_missed_even_without_a_quorum(nodes):
    n1, n2, n3 = nodes
    line, due_at = an_hour_ago()
    store_job(n1, "gap", line=line)
    record_schedule(n1, "gap", line, due_at - 3 * 86_400)
    assert n1.polity("run", "gap", "--slot-id", slot_at(due_at - 2 * 86_400), "--", "true").returncode == 0
    start_as_cron(n1, "gap")
    n2.kill_voter()
    n3.kill_voter()
    listed = answer(n1, "history", "gap", "--since", "7d")["runs"]
    assert [run["state"] for run in listed] == ["no_record", "missed", "done"]


def test_runs_on_a_node_that_kept_no_records_are_shown_as_such(nodes):
    n1, n2, n3 = nodes
    line, due_at = an_hour_ago()
    for node in (n1, n2):
        store_job(node, "upgraded", line=line)
    record_schedule(n1, "upgraded", line, due_at - 2 * 86_400 - 60)
    for days in (2, 1):
        n2.polity("run", "upgraded", "--slot-id", slot_at(due_at - days * 86_400), "--", "true")
    start_as_cron(n2, "upgraded")
    listed = answer(n3, "history", "upgraded", "--since", "7d")["runs"]
    assert [(run["state"], run["count"]) for run in listed] == [("no_record", 2), ("done", 1)]


def test_a_job_runs_although_its_history_cannot_be_written(nodes):
    n1, _, _ = nodes
    store_job(n1, "blind", "touch ~/ran")
    blocked = history_folder(n1) / history_files.day_of(time()) / "blind"
    blocked.mkdir(parents=True)
    done = start_as_cron(n1, "blind")
    blocked.rmdir()
    assert (done.returncode, (n1.folder / "ran").exists()) == (0, True)
    assert "cannot record the run" in done.stderr


def test_a_history_of_many_pages_arrives_whole_and_outlives_its_job(nodes):
    n1, n2, n3 = nodes
    now_at = int(time()) // 60 * 60
    for node, days in ((n1, (1, 2, 3)), (n2, (4, 5))):
        for day in days:
            begun_at = now_at - day * 86_400
            records = (
                AttemptRecord(slot_at(begun_at), n, begun_at, RunState.DONE, 1.0, 0, is_manual=True)
                for n in range(9000)
            )
            path = history_folder(node) / history_files.day_of(begun_at) / "busy"
            history_files.append(path, b"\n".join(map(line_of, records)))
    assert not JobFile.of("busy", str(n1.folder)).exists()
    listed = answer(n3, "history", "busy", "--since", "7d")["runs"]
    assert [(run["node"], run["count"]) for run in listed] == [("n2", 18_000), ("n1", 27_000)]
