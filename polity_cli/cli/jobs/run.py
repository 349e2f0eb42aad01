"""Implements `polity job run`, which starts a job and relays its output, its result and Ctrl-C."""

import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.interruption import stop_timer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
    json_option,
)
from polity_cli.cli.common.terminal import status_line
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import BadInput, PolityError
from polity_cli.jobs.schedulers.choice import check_not_of_other_user, find_job
from polity_cli.roles.run.command_runs import RunOutcome
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.system.shell import shell_word

_STDOUT, _STDERR = 1, 2


@click.command(
    cls=Command,
    short_help="Start a job now, on this node.",
    exits=(2, 3, 5, 6, 7, 8, 121, 122, 123, 124, 125, 126, 127, 130),
    meanings={
        3: (
            "nothing was started: the job is already running or is paused, this node is drained or not "
            "eligible, or the --with service is not up here"
        ),
        123: "the --with service crashed or left this node",
    },
    example="polity job run backup",
)
@click.argument("role", metavar="JOB")
@json_option
def run(role: str, as_json: bool) -> int:
    """Run a job on this node now, show its output, and exit with its exit code.

    The run counts as another attempt at the latest scheduled run, so a success makes up for a failed or
    missed one. It does not start while another attempt is running. Ctrl-C stops the job, but losing the
    terminal does not. With --json, the job's output goes to stderr.
    """
    with open_invocation("job run", Options(as_json=as_json)) as invocation:
        return _carry_out(invocation, check_role(role))


def _carry_out(invocation: Invocation, role: str) -> int:
    """Run the job, and return its exit code. Raises PolityError."""
    found = find_job(role)
    if found is None:
        check_not_of_other_user(role, invocation.settings)
        raise BadInput(
            f"the job {role} was not added on this node",
            hint="run `polity job list` to see which nodes have it. To repeat a `polity run --slot`, run its "
            "command with --rerun",
        )
    interruption = invocation.interruption
    status_line.stop()  # the job's output follows
    interruption.listen()
    interruption.defer_signals()
    show = partial(_write, _STDERR if invocation.options.as_json else _STDOUT)

    def cancels() -> bool:
        stop_timer()  # the command may take a while to stop
        return interruption.signal != signal.SIGHUP  # the job outlives a lost terminal

    report = found.scheduler.start_manually(role, show, interruption, cancels)
    if report is not None:
        return _print_result(invocation, role, report)
    hint = f"run `polity job logs {shell_word(role)}` to see the job's output so far"
    raise _error("interrupted", 128 + interruption.signal, hint)


def _print_result(invocation: Invocation, role: str, report: Mapping[str, Any]) -> int:
    code = report["exit_code"]
    data = {key: report[key] for key in ("outcome", "role", "attempt", "exit_code")}
    data["slot"] = split_attempt(report["slot"])[0] if report["slot"] else None
    text = report["reason"] or f"{role} exited with status {code}"
    if code == 0:
        return invocation.report(Answer(data, note=f"polity: {text}"))
    has_unit_said_why = report["outcome"] == RunOutcome.NOT_STARTED
    return invocation.report(Answer(data, error=_error(text, code)), is_error_shown=has_unit_said_why)


def _error(text: str, code: int, hint: str = "") -> PolityError:
    error = PolityError(text, hint=hint)
    error.exit_code = code
    return error


def _write(fd: int, data: bytes) -> None:
    with suppress(OSError):  # the job goes on without a reader
        while data:
            written = os.write(fd, data)
            data = data[written:]
