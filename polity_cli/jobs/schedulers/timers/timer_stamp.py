"""Manages the stamp file through which systemd's `Persistent=` starts a job with --catch-up after a boot.

systemd reads the file's modification time only when the timer starts, and fires at once if a scheduled time
has passed since. It updates the file whenever the timer fires. That leaves three gaps:

- A timer that is already active gets no file from a reload, and without a file nothing is caught up.
- The file outlives its timer, so an old one would start a job as soon as it is added.
- A timer that has fired counts as done, even if the node loses power again while it waits for a quorum.
"""

import os
from contextlib import suppress
from pathlib import Path

from polity_cli.errors import Unfit
from polity_cli.jobs.schedulers.timers.unit_files import JobUnits
from polity_cli.system import files, systemd
from polity_cli.system.clock import monotonic, time

FOLDER = "/var/lib/systemd/timers"


def write(units: JobUnits, at_s: float) -> None:
    """Make the timer's next start catch up only on times after the Unix time `at_s`. Raises Unfit."""
    path = _path_of(units)
    try:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        path.touch(mode=0o644)
        os.utime(path, (at_s, at_s))
        files.sync(str(path))
    except OSError as error:
        raise Unfit(
            f"cannot write {path}, which --catch-up needs: {error.strerror}",
            hint="check that the file system is writable and has free space (`df -h`), and run this "
            "command again",
        ) from None


def delete(units: JobUnits) -> None:
    with suppress(OSError):  # systemd ignores the file without `Persistent=`
        _path_of(units).unlink()


def was_active_at(units: JobUnits, at_s: float) -> bool:
    """Return whether the timer is known to have been active since the Unix time `at_s`.

    This uses the monotonic clock, because the time of day may have been corrected since the boot.
    """
    try:
        (state,) = systemd.show([units.timer], ["ActiveEnterTimestampMonotonic"])
        started_s = int(state["ActiveEnterTimestampMonotonic"]) / 1e6
    except Unfit, ValueError:
        return False
    return started_s > 0 and monotonic() - started_s >= time() - at_s


def _path_of(units: JobUnits) -> Path:
    return Path(FOLDER, f"stamp-{units.timer}")
