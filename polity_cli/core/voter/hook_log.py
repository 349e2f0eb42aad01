"""Sends the log of the hook and its failover process to a file or to syslog."""

import logging
import os
import syslog
from contextlib import suppress
from typing import override

from polity_cli.system.log import SYSLOG_PRIORITIES, LineFormatter, log_to, logger


def log_as_hook() -> None:
    """Send polity's log to the file that POLITY_HOOK_LOG names, or to syslog if it is unset.

    Neither this function nor a later log call raises or prints anything.
    """
    path = os.environ.get("POLITY_HOOK_LOG")
    log_to(_FileHandler(path) if path else _SyslogHandler())


def log_error(message: str, *args: object) -> None:
    """Log an error of the hook itself, which sets up logging only when it has something to report."""
    log_as_hook()
    logger.error(message, *args)


class _FileHandler(logging.Handler):
    """Opens the file for each line, so that the file can be rotated."""

    def __init__(self, path: str) -> None:
        super().__init__()
        self._path = path
        self.setFormatter(
            LineFormatter("%(asctime)s %(levelname)s polity-hook: %(message)s", "%Y-%m-%dT%H:%M:%S%z")
        )

    @override
    def emit(self, record: logging.LogRecord) -> None:
        # There is nowhere left to report an error.
        with suppress(Exception), open(self._path, "a", encoding="utf-8", errors="replace") as file:
            file.write(f"{self.format(record)}\n")


class _SyslogHandler(logging.Handler):
    """Logs by syslog(3), which finds the daemon's socket by itself and does not fail if there is none."""

    def __init__(self) -> None:
        super().__init__()
        self.setFormatter(LineFormatter())

    @override
    def emit(self, record: logging.LogRecord) -> None:
        with suppress(Exception):  # there is nowhere left to report an error
            text = self.format(record).encode(errors="replace").decode()  # a name may not be UTF-8
            syslog.openlog("polity-hook", 0, syslog.LOG_DAEMON)
            syslog.syslog(SYSLOG_PRIORITIES[record.levelno], text)
