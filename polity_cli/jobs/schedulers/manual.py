"""Starts a job manually, for `polity job run`.

systemd runs the job, so that it has the same environment as a scheduled run and survives the loss of the
terminal. The unit sends its output back through a named pipe, and writes its result to a file. A job from a
crontab runs in a session of its own instead, with cron's environment.
"""

import fcntl
import json
import os
import select
import signal
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.errors import Busy, NotFounded, SlotTaken, Unfit
from polity_cli.jobs.schedulers.cron.cron_entries import environment_of
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.timers.install import copy_drop_ins
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.roles.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.roles.run.slots.retries import described
from polity_cli.roles.run.slots.runs import SlotOutcome, read_runs
from polity_cli.roles.run.spec import RunSpec, Slot
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.programs import own_program
from polity_cli.system.shell import shell_word
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread

type Show = Callable[[bytes], object]
_FOLDER = "/run/polity-job-manual"
_POLL_S = 0.1
"""How often to check for the job's end and for Ctrl-C. A person does not notice this delay."""


def slot_for(session: Session, role: str, due: str, deadline: Deadline) -> str:
    """Return the slot `due` if it is unused, or else one more attempt for the role's latest slot.

    This way the voters record a manual run like any other, and its success clears an earlier failure. Raises
    PolityError.
    """
    tenure = session.tenure_of(session.name_of(role, deadline=deadline), deadline=deadline)
    runs = read_runs(session, role, 1, deadline=deadline)
    if runs and runs[0].fate is SlotOutcome.RUNNING:
        raise SlotTaken(f"nothing was started: {described(role, runs[0])}", hint=_logs_hint(role))
    if not tenure.has_had(due):
        return due
    slot, made = split_attempt(tenure.slot)
    return attempt_slot(slot, made + 1)


def as_manual_run(spec: RunSpec, settings: Settings) -> RunSpec:
    """Convert a scheduled run into a single attempt that does not wait or retry. Raises PolityError."""
    assert spec.slot is not None
    name = spec.slot.name
    with (
        suppress(NotFounded),
        closing(Client(settings)) as client,
        client.session(limit_s=spec.timeout_s) as session,
    ):
        name = slot_for(session, spec.role, name, Deadline(spec.timeout_s))
    reason = spec.reason or "started by hand"
    slot = Slot(name, spec.slot.line, is_manual=True)
    return spec._replace(slot=slot, wait=False, wait_for_s=inf, reason=reason)


def report_path(role: str) -> str:
    return _path(role, "json")


def connect_to_terminal(role: str) -> list[int]:
    """Open the unit's end of the pipe to `polity job run`. Return an empty list if there is no reader."""
    with suppress(OSError):
        files.make_private_folder(_FOLDER)
        fd = os.open(_path(role, "pipe"), os.O_WRONLY | os.O_NONBLOCK)
        os.set_blocking(fd, True)
        return [fd]
    return []


def start(role: str, show: Show, stop: Stop, cancels: Callable[[], bool]) -> dict[str, Any] | None:
    """Run the job's unit, and return its report. Raises PolityError.

    If `stop` is set, return None. `cancels` then decides whether the job is stopped first.
    """
    units = JobUnits.of(role)
    report = Path(report_path(role))
    busy = Busy(
        f"nothing was started: `polity job run` is already running {role} on this node", hint=_logs_hint(role)
    )
    try:
        files.make_private_folder(_FOLDER)
        with suppress(FileExistsError):
            os.mkfifo(_path(role, "pipe"), 0o600)
        # Opening the pipe for both reading and writing avoids blocking until the unit opens it (fifo(7)).
        with open(_path(role, "pipe"), "r+b", buffering=0) as pipe:
            fcntl.flock(pipe, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if not _is_down(units.manual):
                raise busy
            copy_drop_ins(units)
            report.unlink(missing_ok=True)
            _start_and_stream_output(units.manual, pipe.fileno(), show, stop)
            if not stop.is_set():
                return dict(json.loads(report.read_bytes()))
    except BlockingIOError:
        raise busy from None
    except (OSError, ValueError) as error:
        raise Unfit(
            f"cannot get the result of {units.manual}: {error}",
            hint=f"run `journalctl -u {units.manual}` to see why, and `polity slots {shell_word(role)}` to "
            "see whether the job ran",
        ) from None
    if cancels():
        systemd.run("systemctl", "stop", "--", units.manual, timeout_s=None)
    return None


def start_like_cron(role: str, show: Show, stop: Stop, cancels: Callable[[], bool]) -> dict[str, Any] | None:
    """Like `start`, for a job from a crontab."""
    file = JobFile.of(role)
    environ = environment_of(file)
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder, "report")
        try:
            process = subprocess.Popen(
                [*own_program(), "job", "from-cron", file.name, f"--report={report}"],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                cwd=environ["HOME"],
                env=environ,
                umask=0o022,
                start_new_session=True,
            )
            _stream_until_exit(process, show, stop)
            if not stop.is_set():
                return dict(json.loads(report.read_bytes()))
        except (OSError, ValueError) as error:
            raise Unfit(
                f"cannot get the result of {role}: {error}",
                hint=f"run `polity slots {shell_word(role)}` to see whether the job ran",
            ) from None
        if cancels():
            process.send_signal(signal.SIGTERM)
            _stream_until_exit(process, show, Stop())
        return None


def _stream_until_exit(process: subprocess.Popen[bytes], show: Show, stop: Stop) -> None:
    assert process.stdout is not None
    while not stop.is_set():
        if select.select([process.stdout], [], [], _POLL_S)[0]:
            data = os.read(process.stdout.fileno(), 1 << 16)
            if not data:
                process.wait()
                return
            show(data)


def _start_and_stream_output(unit: str, pipe: int, show: Show, stop: Stop) -> None:
    """Start the unit, and show what it writes until it is down."""
    running = run_in_thread("job", partial(systemd.run, "systemctl", "start", "--", unit, timeout_s=None))
    while not stop.is_set():
        has_ended = running.done()
        if select.select([pipe], [], [], _POLL_S)[0]:
            show(os.read(pipe, 1 << 16))
        # `systemctl start` returns early if somebody stops the unit.
        elif has_ended and _is_down(unit):
            return


def _is_down(unit: str) -> bool:
    (state,) = systemd.show([unit], ["ActiveState"])
    return systemd.is_down(state)


def _path(role: str, kind: str) -> str:
    return f"{_FOLDER}/{JobUnits.of(role).name}.{kind}"


def _logs_hint(role: str) -> str:
    return f"`polity job logs {shell_word(role)}` shows its output so far"
