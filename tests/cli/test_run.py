"""When `polity run` releases its role after the command."""

import signal
import sys
from pathlib import Path

import click
import pytest

from polity_cli.cli.common import terminal
from polity_cli.cli.common.interruption import Interruption
from polity_cli.cli.common.options import Location, Options
from polity_cli.cli.runs.execution import execute
from polity_cli.cli.runs.run import run as run_command
from polity_cli.errors import BadConfiguration, BadInput, NoQuorum
from polity_cli.roles.run.held_role import HeldRole
from polity_cli.roles.run.holding import runner
from polity_cli.roles.run.lifecycle import Run
from polity_cli.roles.run.work import Ended
from tests.roles.run.specs import held_role

OPTIONS = Options(15.0, False, False, False, Location())
LOST = "no quorum has confirmed it for 30 s"


@pytest.mark.parametrize(
    ("ended", "keep", "code", "was_released"),
    [
        (Ended(0), False, 0, [True]),
        (Ended(4), True, 4, []),
        (Ended(0, unhealthy="the check ended with 1"), True, 123, [True]),
        (Ended(124, timed_out_s=5), False, 124, [True]),
        (Ended(143, LOST), True, 122, [True]),
        (Ended(122, LOST, unstarted=LOST), True, 122, [True]),
        (Ended(127, unstarted="there is none"), True, 127, [True]),
        (Ended(137, LOST, may_run_on=True), False, 122, [False]),
        (Ended(128 + signal.SIGTERM, unstarted="interrupted"), False, 128 + signal.SIGTERM, [True]),
    ],
    ids=[
        *("it ends", "it is kept", "it is unhealthy", "it times out"),
        *("it is lost", "it was lost before", "it cannot be started"),
        *("processes are left", "it was cancelled"),
    ],
)
def test_a_role_is_released_unless_the_user_keeps_it(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    ended: Ended,
    keep: bool,
    code: int,
    was_released: list[bool],
) -> None:
    """It is released only if nothing runs any more. Without a quorum the run file still names the role."""
    told: list[bool] = []

    def release(*_: object, released: bool, **__: object) -> bool:
        told.append(released)
        raise NoQuorum("nobody answers")

    monkeypatch.setattr(runner.Runner, "start", lambda *_: None)
    monkeypatch.setattr(runner.Runner, "wait", lambda _: ended)
    monkeypatch.setattr(HeldRole, "release", release)
    # Signals and timers would affect the test process.
    for name in ("listen", "defer_signals"):
        monkeypatch.setattr(Interruption, name, lambda *_, **__: None)
    held = held_role(tmp_path, "true")
    held.lock.write("job", 7)
    monkeypatch.setattr(Run, "acquire", lambda _: held)
    assert (execute(held.spec._replace(keep=keep), OPTIONS), told) == (code, was_released)
    # Term 0 means that processes may still run.
    assert held.lock.read() == (("job", 0 if ended.may_run_on else 7) if was_released else None)


@pytest.mark.parametrize(("words", "denied"), [([], []), (["--no-new-privileges"], ["true"])])
def test_new_privileges_are_denied_only_on_request(monkeypatch, words, denied):
    programs = []
    monkeypatch.setattr("polity_cli.cli.runs.run.renounce", programs.append)
    monkeypatch.setattr("polity_cli.cli.runs.execution.execute", lambda *_, **__: 0)
    for name in ("never_wait_for_stderr", "log_to_terminal"):  # they would change the whole test process
        monkeypatch.setattr(terminal, name, lambda: None)
    argv = ["job", *words, "--", "true"]
    monkeypatch.setattr(sys, "argv", ["polity", "run", *argv])
    run_command.main(argv, standalone_mode=False)
    assert programs == denied


@pytest.mark.parametrize(
    ("words", "options", "command"),
    [
        ("r -- true", "", "true"),
        ("r true", "", "true"),
        ("r git checkout -- file", "", "git checkout -- file"),
        ("r --keep git --keep -- --keep", "--keep", "git --keep -- --keep"),
        (
            "--check 3 r --reason why prog --reason mine -- file",
            "--check --reason",
            "prog --reason mine -- file",
        ),
        ("r --check=3 -v prog", "--check -v", "prog"),
        ("r --keep -- -- file", "--keep", "-- file"),
        ("-- r prog -- file", "", "prog -- file"),
    ],
)
def test_command_arguments_are_passed_unchanged(words, options, command):
    with click.Context(run_command) as context:
        run_command.parse_args(context, words.split())
    given = [option for option in ("--keep", "--check", "--reason", "-v") if option in options.split()]
    found = context.params
    changed = {
        "--keep": found["keep"],
        "--check": found["check"] == 3,
        "--reason": found["reason"] == "why",
        "-v": found["verbose"],
    }
    assert (found["role"], " ".join(found["argv"])) == ("r", command)
    assert [option for option, is_given in changed.items() if is_given] == given


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--health-retries", "3"], "--health-retries needs --health-cmd"),
        (["--health-cmd", " "], "--health-cmd is empty"),
    ],
)
def test_a_health_check_that_would_check_nothing_is_refused(monkeypatch, words, message):
    monkeypatch.setattr(terminal, "log_to_terminal", lambda: None)
    with pytest.raises(BadInput, match=message):
        run_command.main(["job", *words, "--", "true"], standalone_mode=False)


def test_a_failure_after_the_command_is_not_reported_as_not_started(tmp_path, monkeypatch):
    held = held_role(tmp_path, "true")
    monkeypatch.setattr(Run, "acquire", lambda _: held)
    monkeypatch.setattr(runner.SupervisedCommand, "run", lambda *_: Ended(0))
    held.lock.close()
    held.lock.fd = -1  # the run file cannot be cleared
    with pytest.raises(BadConfiguration):
        execute(held.spec._replace(keep=True), OPTIONS, report=str(tmp_path / "report"))
    assert not (tmp_path / "report").exists()
