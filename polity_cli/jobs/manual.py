"""A start by hand. systemd runs it, so it has the timer's environment and outlives the terminal.

The unit sends its output to `polity job run` through a named pipe, and leaves its result in a file.
"""

import fcntl
import json
import os
import select
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from polity_cli.client.session import Session
from polity_cli.consensus.shell import shell_word
from polity_cli.errors import Busy, SlotTaken, Unfit
from polity_cli.jobs.install import copy_drop_ins
from polity_cli.jobs.unit_files import JobUnits
from polity_cli.run.slots.attempts import attempt_slot, split_attempt
from polity_cli.run.slots.retries import described
from polity_cli.run.slots.runs import Fate, read_runs
from polity_cli.system import files, systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import is_down
from polity_cli.system.threads import run_in_thread

_FOLDER = "/run/polity-job-manual"
_LOOK_S = 0.1
"""A person does not notice this delay after the job's end, or after Ctrl-C."""


def slot_for(session: Session, role: str, due: str, deadline: Deadline) -> str:
    """The slot `due` if it is unused, or else one more attempt for the role's latest. Raises PolityError.

    So the voters record a start by hand like any other, and its success makes up for a failure.
    """
    tenure = session.tenure_of(session.name_of(role, deadline=deadline), deadline=deadline)
    runs = read_runs(session, role, 1, deadline=deadline)
    if runs and runs[0].fate is Fate.RUNNING:
        raise SlotTaken(f"nothing was started: {described(role, runs[0])}", hint=_hint(role))
    slot, made = split_attempt(tenure.slot)
    return attempt_slot(slot, made + 1) if tenure.has_had(due) else due


def report_path(role: str) -> str:
    return _path(role, "json")


def connect_to_terminal(role: str) -> list[int]:
    """For the unit: the descriptor that leads to `polity job run`, if that command waits."""
    with suppress(OSError):
        files.make_private_folder(_FOLDER)
        fd = os.open(_path(role, "pipe"), os.O_WRONLY | os.O_NONBLOCK)
        os.set_blocking(fd, True)
        return [fd]
    return []


def start(role: str, show: Callable[[bytes], object], stop: Stop) -> dict[str, Any] | None:
    """Run the job, and return its report. After `stop`, return None while the job goes on.

    Raises PolityError.
    """
    units, report = JobUnits.of(role), Path(report_path(role))
    busy = Busy(f"nothing was started: `polity job run` already runs {role} on this node", hint=_hint(role))
    try:
        files.make_private_folder(_FOLDER)
        with suppress(FileExistsError):
            os.mkfifo(_path(role, "pipe"), 0o600)
        # Opened for writing too, the pipe does not wait for the unit (fifo(7)).
        with open(_path(role, "pipe"), "r+b", buffering=0) as pipe:
            fcntl.flock(pipe, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if not is_down(systemd.show([units.manual], ["ActiveState"])[0]):
                raise busy
            copy_drop_ins(units)
            report.unlink(missing_ok=True)
            _follow(units.manual, pipe.fileno(), show, stop)
            return None if stop.is_set() else dict(json.loads(report.read_bytes()))
    except BlockingIOError:
        raise busy from None
    except (OSError, ValueError) as error:
        raise Unfit(
            f"{units.manual} has left no result: {error}",
            hint=f"`journalctl -u {units.manual}` says why, and `polity slots` whether the job has run",
        ) from None


def _follow(unit: str, pipe: int, show: Callable[[bytes], object], stop: Stop) -> None:
    running = run_in_thread("job", partial(systemd.run, "systemctl", "start", "--", unit, timeout_s=None))
    while not stop.is_set():
        has_ended = running.done()
        if select.select([pipe], [], [], _LOOK_S)[0]:
            show(os.read(pipe, 1 << 16))
        # `systemctl start` returns early if somebody stops the unit.
        elif has_ended and is_down(systemd.show([unit], ["ActiveState"])[0]):
            return


def _path(role: str, kind: str) -> str:
    return f"{_FOLDER}/{JobUnits.of(role).name}.{kind}"


def _hint(role: str) -> str:
    return f"`polity job logs {shell_word(role)}` shows its output so far"
