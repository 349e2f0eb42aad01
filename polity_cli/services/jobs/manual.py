"""Starts a job manually, for `polity job run`.

systemd runs the job, so that it has the same environment as a scheduled run and survives the loss of the
terminal. The unit sends its output back through a named pipe, and writes its result to a file.
"""

import fcntl
import json
import os
import select
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.config.settings import Settings
from polity_cli.core.consensus.shell import shell_word
from polity_cli.errors import Busy, NotFounded, SlotTaken, Unfit
from polity_cli.roles.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.roles.run.slots.retries import described
from polity_cli.roles.run.slots.runs import SlotOutcome, read_runs
from polity_cli.roles.run.spec import RunSpec, Slot
from polity_cli.services.jobs.install import copy_drop_ins
from polity_cli.services.jobs.unit_files import JobUnits
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread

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


def start(role: str, show: Callable[[bytes], object], stop: Stop) -> dict[str, Any] | None:
    """Run the job, and return its report. If `stop` is set, return None and leave the job running.

    Raises PolityError.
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
            return None if stop.is_set() else dict(json.loads(report.read_bytes()))
    except BlockingIOError:
        raise busy from None
    except (OSError, ValueError) as error:
        raise Unfit(
            f"cannot get the result of {units.manual}: {error}",
            hint=f"run `journalctl -u {units.manual}` to see why, and `polity slots {shell_word(role)}` to "
            "see whether the job ran",
        ) from None


def stop_unit(role: str) -> None:
    """Stop a manual run, and wait until it has exited. Raises Unfit."""
    systemd.run("systemctl", "stop", "--", JobUnits.of(role).manual, timeout_s=None)


def _start_and_stream_output(unit: str, pipe: int, show: Callable[[bytes], object], stop: Stop) -> None:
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
