"""Keeps a recent copy of this user's crontab, because each reading starts a program, and is logged."""

import os
from contextlib import suppress
from math import inf
from pathlib import Path

from polity_cli.errors import Unfit
from polity_cli.jobs.schedulers.names import crontab_root
from polity_cli.system.clock import monotonic
from polity_cli.system.crontab import CrontabText, read_crontab

_VALID_S = 60.0
"""Cron itself notices a change once a minute."""


class RecentCrontab:
    """A copy of the crontab for checks and reports. Edits must read the crontab themselves."""

    def __init__(self) -> None:
        self._text: CrontabText | None = None
        self._read_s = -inf
        self._stamp: int | None = None

    def get(self) -> CrontabText | None:
        """Return the copy, or None if the crontab cannot be read, or polity has changed a job since."""
        if monotonic() >= self._read_s + _VALID_S:
            with suppress(Unfit):
                self.refresh()
        return self._text if self._stamp == _edit_stamp() else None

    def refresh(self) -> CrontabText:
        """Read the crontab now. Raises Unfit."""
        self._text, self._read_s, self._stamp = None, monotonic(), _edit_stamp()
        self._text = CrontabText(read_crontab())
        return self._text

    def note_edit(self) -> None:
        """Keep all processes from comparing their copies with the files of jobs that have changed."""
        self._read_s = -inf
        with suppress(OSError):  # a report may then be wrong for a minute
            _stamp_path().touch()


def _stamp_path() -> Path:
    return Path(crontab_root(), ".edited")


def _edit_stamp() -> int | None:
    with suppress(OSError):
        return os.stat(_stamp_path()).st_mtime_ns
    return None
