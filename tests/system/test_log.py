"""The log of a service. Each test runs a process, because the set-up of logging is global."""

import os
import re
import subprocess
import sys

import pytest

SET_UP = """
import os, sys, threading
from polity_cli.system.log import log_to_stderr, logger, occurrence, set_level
log_to_stderr("polity agent")
"""
EACH_LEVEL = "logger.debug('d'); logger.info('i'); logger.warning('w'); logger.error('e')"
REPEATS = "for n in range(1, 100): logger.warning('%d', n, extra=occurrence(n))"


@pytest.fixture
def log_of(tmp_path):
    """Runs code with stderr in a file, which may stand for the journal. Returns the lines."""

    def run(code, *, level="", journal=None, exit_code=0):
        path = tmp_path / "stderr"
        with path.open("wb") as stderr:
            stat = os.stat(path if journal == "stderr" else tmp_path)
            stream = f"{stat.st_dev}:{stat.st_ino}" if journal else ""
            env = {**os.environ, "POLITY_LOG_LEVEL": level, "JOURNAL_STREAM": stream, "PYTHONUNBUFFERED": ""}
            done = subprocess.run([sys.executable, "-c", SET_UP + code], stderr=stderr, env=env, timeout=60)
        assert done.returncode == exit_code, path.read_text()
        return re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d", "TIME", path.read_text()).splitlines()

    return run


def messages(lines):
    return [line.partition("polity agent: ")[2] for line in lines]


def test_a_repeated_message_is_logged_with_backoff_except_at_debug_level(log_of):
    assert messages(log_of(REPEATS)) == ["1", "2", "4", "8", "16", "32", "64"]
    assert len(log_of(REPEATS, level="debug")) == 99


@pytest.mark.parametrize(
    ("level", "shown"), [("", "iwe"), ("debug", "diwe"), ("WARNING", "we"), ("error", "e")]
)
def test_the_environment_sets_the_level(log_of, level, shown):
    assert messages(log_of(EACH_LEVEL, level=level)) == list(shown)


@pytest.mark.parametrize(
    ("variable", "setting", "shown"),
    [
        ("", "debug", "diwe"),
        ("", "error", "e"),
        ("error", "debug", "e"),
        ("loud", "error", "e"),
        ("", "new", "iwe"),
    ],
)
def test_the_setting_changes_the_level_unless_the_environment_has_one(log_of, variable, setting, shown):
    lines = log_of(f"set_level({setting!r}); {EACH_LEVEL}", level=variable)
    assert [text for text in messages(lines) if len(text) == 1] == list(shown)


def test_an_unknown_level_is_reported_and_stops_nothing(log_of):
    assert "WARNING polity agent: POLITY_LOG_LEVEL is 'loud'" in log_of("", level="loud")[-1]


def test_lines_for_the_journal_start_with_their_priority(log_of):
    assert log_of(EACH_LEVEL, level="debug", journal="stderr") == [
        "<7>TIME polity agent: d",
        "<6>TIME polity agent: i",
        "<4>TIME polity agent: w",
        "<3>TIME polity agent: e",
    ]


@pytest.mark.parametrize("journal", [None, "another file"])
def test_other_lines_name_their_level(log_of, journal):
    """A process inherits JOURNAL_STREAM even if its stderr was redirected."""
    assert log_of("logger.warning('w')", journal=journal) == ["TIME WARNING polity agent: w"]


def test_a_crashed_thread_is_logged_with_the_priority_on_each_line_of_its_traceback(log_of):
    lines = log_of("threading.Thread(target=lambda: 1 / 0, name='poller').start()", journal="stderr")
    assert lines[0] == "<3>TIME polity agent: a bug stopped the thread poller"
    assert lines[-1] == "<3>  ZeroDivisionError: division by zero"
    assert all(line.startswith("<3>  ") for line in lines[1:])


@pytest.mark.parametrize("journal", [None, "stderr"])
def test_text_from_another_node_cannot_forge_a_line(log_of, journal):
    name = r"'n1\n<0>forged\r\x1b[2J\x00\x85\u2028é'"
    [line] = log_of(f"logger.info('%s', {name})", journal=journal)
    assert messages([line]) == [name.strip("'")]
    _, *traceback = log_of(f"logger.error('bug', exc_info=ValueError({name}))", journal=journal)
    assert len(traceback) == 2
    assert all(line.removeprefix("<3>").startswith("  ") and line.isprintable() for line in traceback)


@pytest.mark.parametrize(
    "failure",
    [
        "os.dup2(os.open('/dev/full', os.O_WRONLY), 2)",
        "reading, writing = os.pipe(); os.dup2(writing, 2); os.close(reading)",
        "os.close(2)",
    ],
    ids=["a full disk", "a pipe without a reader", "a closed descriptor"],
)
def test_a_failing_stderr_neither_stops_the_service_nor_causes_tracebacks_later(log_of, failure):
    lines = log_of(f"good = os.dup(2); {failure}; logger.info('lost'); os.dup2(good, 2); logger.info('back')")
    assert messages(lines) in (["back"], ["lost", "back"])


def test_a_service_runs_without_stderr():
    command = [
        "/bin/sh",
        "-c",
        'exec "$@" 2>&-',
        "sh",
        sys.executable,
        "-c",
        f"{SET_UP}{EACH_LEVEL}; print('on')",
    ]
    assert subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout == "on\n"
