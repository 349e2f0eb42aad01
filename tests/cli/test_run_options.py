"""How the options of `polity run` are converted to job settings."""

import os
import signal
from math import inf

import click
import pytest

from polity_cli.cli.common import terminal
from polity_cli.cli.runs import execution as run_command
from polity_cli.cli.runs.run import run
from polity_cli.errors import BadInput


@pytest.fixture
def job_of(monkeypatch):
    monkeypatch.setattr(run_command, "execute", lambda job, *_, **__: job)
    monkeypatch.setattr(terminal, "never_wait_for_stderr", lambda: None)
    monkeypatch.setattr(terminal, "log_to_terminal", lambda: None)
    return lambda words: run.main(["job", *words.split(), "--", "true"], standalone_mode=False)


@pytest.mark.parametrize(
    ("words", "takes_over"),
    [
        ("", True),
        ("--wait", True),
        ("--no-take-over", False),
        ("--take-over", True),
        ("--lease 3", True),
        ("--slot-id 7", True),
        ("--slot-id 7 --no-take-over", False),
    ],
)
def test_failover_is_the_default(job_of, words, takes_over):
    assert job_of(words).takes_over is takes_over


@pytest.mark.parametrize(
    ("user", "words", "is_marked"),
    [
        *((1000, f"-- {program} true", True) for program in ("sudo", "/usr/bin/su", "doas")),
        (1000, "--wait --no-take-over --max 2 -- sudo true", True),
        (0, "--no-take-over -- true", True),
        (0, "--no-take-over --lease 9 -- true", True),
        *((0, f"--no-take-over {o} -- true", False) for o in ("--service", "--slot-id 1", "--keep")),
        (0, "-- sudo true", False),
        (1000, "-- sh -c sudo", False),
        *(
            (1000, f"{o} -- sudo true", False)
            for o in ("--take-over", "--lease 9", "--service", "--slot-id 1")
        ),
        (1000, "--keep-on-failure -- sudo true", False),
    ],
)
def test_a_lock_forbids_a_take_over_on_request_or_around_sudo(job_of, monkeypatch, user, words, is_marked):
    monkeypatch.setattr(run_command, "check", lambda *_: None)  # the program need not be installed
    monkeypatch.setattr(os, "geteuid", lambda: user)
    assert bool(job_of(words).mark) is is_marked


@pytest.mark.parametrize(
    ("words", "kind", "linger_s"),
    [
        ("", "lock", 30),
        ("--wait", "lock", 30),
        ("--wait --linger 5", "lock", 5),
        ("--wait --leave-running", "lock", 0),
        ("--wait --lease 3 --no-take-over", "lock", 30),
        ("--wait --take-over --keep-on-failure", "lock", 30),
        ("--wait --take-over", "lock", 30),
        ("--wait --lease 3", "lock", 30),
        ("--wait --lease 3 --linger 5", "lock", 5),
        ("--service", "service", 0),
        ("--service --lease 3 --no-take-over", "service", 0),
        ("--service --wait-for 1h", "service", 0),
        ("--slot-id 7", "job", 30),
    ],
)
def test_only_a_declared_service_is_one_and_does_not_linger(job_of, words, kind, linger_s):
    spec = job_of(words)
    assert (spec.kind, spec.command.linger_s) == (kind, linger_s)


def test_a_service_waits_indefinitely(job_of):
    assert job_of("--service").waits_forever


@pytest.mark.parametrize("words", ["--wait --max 3", "--wait --take-over", "--wait --lease 20"])
def test_any_lock_may_leave_processes_running(job_of, words):
    assert job_of(f"--leave-running {words}").command.leaves_running


@pytest.mark.parametrize("words", ["", "--wait", "--rerun"])
def test_a_slot_id_may_leave_processes_running_and_then_does_not_linger(job_of, words):
    command = job_of(f"--leave-running --slot-id 7 {words}").command
    assert (command.leaves_running, command.linger_s) == (True, 0)


def test_limits_and_signals_are_accepted_in_common_notations(job_of):
    job = job_of("--lease 1m --wait-for 10m --stop-signal sigint")
    assert (job.bounds, job.wait, job.wait_for_s, job.command.stop_signal) == (
        (6, 36, 6, 60, 0),
        True,
        600,
        signal.SIGINT,
    )
    assert (job_of("--wait").wait_for_s, job_of("--stop-signal 3").command.stop_signal) == (
        inf,
        signal.SIGQUIT,
    )


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--lease 2.5", "whole seconds"),
        ("--lease 0", "not in the range"),
        ("--lease 3 --grace 30", "--lease and --grace cannot be used together"),
        ("--leave-running --slot-id 7 --retries 1", "cannot be used with --retries"),
        ("--leave-running --slot-id 7 --linger 30", "--leave-running and --linger cannot"),
        ("--leave-running --slot @daily", "cannot be used with --slot"),
        ("--service --leave-running", "--service cannot be used with --leave-running"),
        ("--service --keep", "--service cannot be used with --keep,"),
        ("--service --keep-on-failure", "--service cannot be used with --keep-on-failure"),
        ("--service --slot-id 7", "--service cannot be used with a slot"),
        ("--keep-on-failure --keep", "--keep and --keep-on-failure cannot be used together"),
        ("--keep-on-failure --slot-id 7", "--slot-id and --keep-on-failure cannot be used together"),
        ("--service --linger 5", "--service cannot be used with --linger"),
        ("--wait-for 0", "above 0"),
        ("--stop-signal HALT", "is not a signal"),
        ("--stop-signal STOP", "does not terminate a command"),
    ],
)
def test_bad_values_are_refused(job_of, words, message):
    with pytest.raises((click.BadParameter, BadInput), match=message):
        job_of(words)
