"""`polity run --retries`, `--rerun` and `--start-within` with real agents and commands."""

import json
import re
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for
from tests.cli.on_nodes import ask, run
from tests.real.cluster.runs import end, minutes_ago, running
from tests.support.commands import polity
from tests.support.shapes import mismatches

RETRY = ("--retries", "2", "--retry-delay", "0")
QUIET = ("--conflict-exit-code", "0")


def succeeds_at(attempt: int) -> tuple[str, ...]:
    return "--", "sh", "-c", f"[ $POLITY_ATTEMPT -ge {attempt} ] || exit 7"


def test_another_node_retries_a_failed_job_and_each_process_writes_one_report(
    nodes: DevCluster, tmp_path: Path
) -> None:
    n1, n2, n3 = nodes.nodes
    line = ("retried", "--slot-id", "5", *RETRY, *QUIET)
    work = ("--", "sh", "-c", "echo $POLITY_SLOT $POLITY_ATTEMPT; [ $POLITY_NODE = n2 ]")
    late = ("--retry-delay", "1h")
    with running(n1, *line, *late, "--report", str(tmp_path / "n1"), *work) as first:
        assert first.stdout.readline() == "5 1\n"
        assert run(n2, "run", *line, "--report", str(tmp_path / "n2"), *work, code=0) == ("5 2\n", "")
        assert end(first) == (0, "", "")
    for node, attempt in (("n1", 1), ("n2", 2)):
        report = json.loads((tmp_path / node).read_text())
        assert mismatches(report) == []
        assert [report[key] for key in ("outcome", "slot", "attempt", "exit_code")] == [
            "ran",
            "5",
            attempt,
            0,
        ]
        assert [(it["attempt"], it["node"], it["exit_code"]) for it in report["attempts"]] == [
            (1, "n1", 1),
            (2, "n2", 0),
        ]
    failed, done = run(n3, "slots", "retried", "-n", "1", code=0)[0].splitlines()
    assert re.fullmatch(r"5  \S+ \S+  n1  exited with status 1 after \d+ s", failed)
    assert re.fullmatch(r"5  \S+ \S+  n2  attempt 2 exited with status 0 after \d+ s", done)


def test_a_rerun_repeats_a_failed_slot_but_not_a_successful_one(nodes: DevCluster) -> None:
    n1, n2, n3 = nodes.nodes
    line = ("run", "rerun", *minutes_ago(10), *RETRY, *QUIET, "--start-within", "1m", "--rerun")
    run(n1, *line, *succeeds_at(3), code=7)
    run(n1, *line, *succeeds_at(3), code=7)
    assert ask(n3, "slots", "rerun", code=3)["error"].startswith("attempt 2 for the slot 20")
    run(n2, *line, *succeeds_at(3), code=0)
    assert [row["attempt"] for row in ask(n3, "slots", "rerun", code=0)["slots"]] == [1, 2, 3]
    out, said = run(n2, *line, "--", "echo", "again", code=0)
    assert out == ""
    assert re.match(r"polity: nothing was started: attempt 3 of .* on n2\) exited with status 0", said)


def test_a_rerun_leaves_a_running_attempt_and_a_later_slot_alone(nodes: DevCluster) -> None:
    n1, n2, _ = nodes.nodes
    with running(n1, "busy rerun", "--slot-id", "2", "--", "sh", "-c", "echo; exec sleep 100") as first:
        first.stdout.readline()
        for slot, why in (("2", "on n1) is running"), ("1", "has already moved on to the run for 2")):
            assert why in run(n2, "run", "busy rerun", "--slot-id", slot, "--rerun", "--", "true", code=3)[1]


@pytest.mark.slow
def test_a_retry_gets_the_same_signal_masks_as_the_first_attempt(nodes: DevCluster) -> None:
    """The first attempt reaches its time limit, which is a failure."""
    work = "grep -E '^Sig(Ign|Blk)' /proc/self/status; [ $POLITY_ATTEMPT = 2 ] || exec sleep 100"
    line = ("run", "alone", "--slot-id", "1", *RETRY, "--max-runtime", "2")
    masks = run(nodes["n1"], *line, "--", "sh", "-c", work, code=0)[0].splitlines()
    assert len(masks) == 4
    assert masks[:2] == masks[2:]


@pytest.mark.parametrize("is_running", [True, False], ids=["in the command", "between attempts"])
@pytest.mark.slow
def test_sigterm_stops_a_job_that_has_retries_left(nodes: DevCluster, is_running: bool) -> None:
    role, work = f"stopped {is_running}", "echo; exec sleep 100" if is_running else "echo; exit 7"
    with running(nodes["n1"], role, "--slot-id", "1", "--retries", "2", "-v", "--", "sh", "-c", work) as line:
        line.stdout.readline()
        while not is_running and "retrying in 60 s" not in (said := line.stderr.readline()):
            assert said
        line.terminate()
        assert end(line)[0] == 143


@pytest.mark.slow
def test_a_hung_job_does_not_suppress_the_error_for_the_next_slot(nodes: DevCluster) -> None:
    n1, n2, _ = nodes.nodes
    work = ("--check", "0.5", "--", "sh", "-c", "echo started; exec sleep 100")
    with running(n1, "hung", *minutes_ago(180), *work) as hung:
        hung.stdout.readline()
        out, said = run(n2, "run", "hung", *minutes_ago(1), *QUIET, *work, code=0)
    assert out == ""
    assert re.match(r"polity: nothing was started for hung \(run for \S+\): n1 holds hung", said)


def test_an_ineligible_node_reports_a_slot_only_if_no_node_starts_it(
    nodes: DevCluster, tmp_path: Path
) -> None:
    n1, n2, _ = nodes.nodes
    config = tmp_path / "polity.toml"
    config.write_text(f'[roles.picky]\ncandidate = false\nonly_if = "touch {tmp_path}/asked; false"\n')
    line = ("picky", "--slot-id", "1", *QUIET)
    unfit = (*line, "--config", str(config))
    assert (
        "n1 is not eligible to hold picky"
        in run(n1, "run", *unfit, "--wait-for", "0.1", "--", "true", code=0)[1]
    )
    (tmp_path / "asked").unlink()
    with running(n1, *unfit, "--", "true") as waiting:
        wait_for((tmp_path / "asked").exists, 30, "only_if to run")
        run(n2, "run", *line, "--", "true", code=0)
        assert end(waiting) == (0, "", "")


def test_a_slot_that_is_too_old_is_refused_and_stays_free(nodes: DevCluster) -> None:
    line = ("run", "old", *minutes_ago(10), *QUIET)
    out, said = run(nodes["n1"], *line, "--start-within", "5m", "--", "echo", "ran", code=0)
    assert out == ""
    assert "--start-within is 300 s" in said
    assert run(nodes["n1"], *line, "--start-within", "1h", "--", "echo", "ran", code=0) == ("ran\n", "")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--retries 1", "--retries needs --slot or --slot-id"),
        ("--rerun", "--rerun needs --slot or --slot-id"),
        ("--slot @daily --retries 10", "not in the range"),
        ("--slot @daily --retry-delay 5", "no effect without --retries"),
        ("--slot @daily --retries 1 --retry-delay nan", "--retry-delay"),
        ("--slot @daily --retries 1 --no-take-over", "cannot be used together"),
        ("--slot-id 7 --start-within 1h", "--start-within needs --slot"),
        ("--slot @daily --start-within 0", "above 0"),
        ("--slot-id monday --retries 1", "ends with a digit"),
        ("--slot-id 7+try2 --rerun", "does not contain +try"),
        (f"--slot-id {'1' * 27} --retries 1", "up to 26 characters"),
    ],
)
def test_options_that_cannot_work_are_refused(options: str, error: str) -> None:
    done = polity("run", "job", *options.split(), "--", "true")
    assert done.returncode == 2
    assert error in done.stderr
