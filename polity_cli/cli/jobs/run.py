"""Implements `polity job run`, which starts a job and relays its output, its result and Ctrl-C."""

import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.interruption import stop_timer
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.common.terminal import status_line
from polity_cli.errors import BadInput, PolityError
from polity_cli.jobs.schedulers import manual, scheduler
from polity_cli.jobs.schedulers.stored import stored_job
from polity_cli.jobs.schedulers.timers import install
from polity_cli.roles.run.command_runs import RunOutcome
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.system.shell import shell_word

_STDOUT, _STDERR = 1, 2


def carry_out(invocation: Invocation, role: str) -> int:
    """Run the job, and return its exit code. Raises PolityError."""
    job = stored_job(role)
    if job is None:
        scheduler.check_not_of_other_user(role, invocation.settings)
        raise BadInput(
            f"the job {role} was not added on this node",
            hint="run `polity job list` to see which nodes have it. To repeat a `polity run --slot`, run its "
            "command with --rerun",
        )
    if not job.in_crontab:
        install.check_root()
    interruption = invocation.interruption
    status_line.stop()  # the job's output follows
    interruption.listen()
    interruption.defer_signals()
    show = partial(_write, _STDERR if invocation.options.as_json else _STDOUT)

    def cancels() -> bool:
        stop_timer()  # the command may take a while to stop
        return interruption.signal != signal.SIGHUP  # the job outlives a lost terminal

    start = manual.start_like_cron if job.in_crontab else manual.start
    report = start(role, show, interruption, cancels)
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
