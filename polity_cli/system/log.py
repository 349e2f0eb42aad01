"""Provides polity's logger, and configures its output in long-running processes."""

import logging
import os
import re
import sys
import threading
from contextlib import suppress
from typing import TextIO, override

logger = logging.getLogger("polity")

SYSLOG_PRIORITIES = {
    logging.DEBUG: 7,
    logging.INFO: 6,
    logging.WARNING: 4,
    logging.ERROR: 3,
    logging.CRITICAL: 2,
}
"""The syslog(3) priorities. They are defined here because some systems lack the `syslog` module."""
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
_LEVEL_VARIABLE = "POLITY_LOG_LEVEL"
_CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


def occurrence(count: int) -> dict[str, int]:
    """Return the `extra` for a message that may repeat endlessly, and now occurs for the `count`th time."""
    return {"occurrence": count}


def _thin_out_repeats(record: logging.LogRecord) -> bool:
    """Pass the 1st, 2nd, 4th, 8th... occurrence of a repeating message, and all of them at level debug."""
    count: int = getattr(record, "occurrence", 1)
    return count.bit_count() == 1 or logger.isEnabledFor(logging.DEBUG)


logger.addFilter(_thin_out_repeats)


def log_to(handler: logging.Handler) -> None:
    """Make `handler` the only output of the log, at the level that POLITY_LOG_LEVEL names."""
    logger.handlers = [handler]
    logger.propagate = False
    name = os.environ.get(_LEVEL_VARIABLE) or "info"
    logger.setLevel(_LEVELS.get(name.lower(), logging.INFO))
    if name.lower() not in _LEVELS:  # no reason to stop a voter or to skip a job
        logger.warning("%s is %r, and is ignored; use one of %s", _LEVEL_VARIABLE, name, ", ".join(_LEVELS))


def set_level(name: str) -> None:
    """Log at the level of the setting `log_level` from now on, unless POLITY_LOG_LEVEL overrides it.

    An unknown level changes nothing, because it may come from an agent of a later version.
    """
    if os.environ.get(_LEVEL_VARIABLE, "").lower() in _LEVELS:
        return
    if name in _LEVELS and _LEVELS[name] != logger.level:
        logger.setLevel(_LEVELS[name])
        logger.info("the log level is %s now", name)


def log_to_stderr(program: str) -> None:
    """Log to stderr, each line with the time and the name of the program. Also log crashes of threads."""
    handler = _StderrHandler()
    is_journal = stderr_is_journal()
    formatter = JournalFormatter if is_journal else LineFormatter
    level = "" if is_journal else "%(levelname)s "
    handler.setFormatter(formatter(f"%(asctime)s {level}{program}: %(message)s", "%Y-%m-%dT%H:%M:%S"))
    log_to(handler)
    threading.excepthook = _log_crash


def _log_crash(crash: threading.ExceptHookArgs) -> None:
    name = crash.thread.name if crash.thread else "unknown"
    logger.error("a bug stopped the thread %s", name, exc_info=crash.exc_value)


class _StderrHandler(logging.StreamHandler[TextIO]):
    @override
    def handleError(self, record: logging.LogRecord) -> None:
        # After a full disk or a closed pipe, the default would queue a traceback for each lost line.
        if not isinstance(sys.exception(), OSError):
            super().handleError(record)


class LineFormatter(logging.Formatter):
    """Escapes control characters and indents tracebacks, so that another node's text cannot forge a line."""

    @override
    def formatMessage(self, record: logging.LogRecord) -> str:
        return _escape(super().formatMessage(record))

    @override
    def format(self, record: logging.LogRecord) -> str:
        return "\n  ".join(map(_escape, super().format(record).split("\n")))


def _escape(text: str) -> str:
    return _CONTROL_CHARACTER.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


class JournalFormatter(LineFormatter):
    """Starts each line with the prefix that systemd strips and stores as the priority (sd-daemon(3))."""

    @override
    def format(self, record: logging.LogRecord) -> str:
        prefix = f"<{SYSLOG_PRIORITIES[record.levelno]}>"
        return "\n".join(prefix + line for line in super().format(record).split("\n"))


def stderr_is_journal() -> bool:
    """Return whether systemd has connected stderr to its journal (systemd.exec(5), JOURNAL_STREAM)."""
    with suppress(OSError, AttributeError):  # stderr may be closed, or None
        stderr = os.fstat(sys.stderr.fileno())
        return os.environ.get("JOURNAL_STREAM") == f"{stderr.st_dev}:{stderr.st_ino}"
    return False
