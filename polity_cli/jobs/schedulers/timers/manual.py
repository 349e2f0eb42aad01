"""Starts a job's manual unit, for `polity job run`.

systemd runs the job, so that it has the same environment as a scheduled run and survives the loss of the
terminal. The unit sends its output back through a named pipe, and writes its result to a file.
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

from polity_cli.errors import Busy, Unfit
from polity_cli.jobs.schedulers.names import logs_hint
from polity_cli.jobs.schedulers.scheduler import Show
from polity_cli.jobs.schedulers.timers.install import copy_drop_ins
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.system import files, systemd
from polity_cli.system.shell import shell_word
from polity_cli.system.stop import Stop
from polity_cli.system.threads import run_in_thread

_FOLDER = "/run/polity-job-manual"
_POLL_S = 0.1
"""How often to check for the job's end and for Ctrl-C. A person does not notice this delay."""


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
    """Implement `Scheduler.start_manually`."""
    units = JobUnits.of(role)
    report = Path(report_path(role))
    busy = Busy(
        f"nothing was started: `polity job run` is already running {role} on this node", hint=logs_hint(role)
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
