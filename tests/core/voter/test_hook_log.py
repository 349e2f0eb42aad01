"""The log of the hook: a file or syslog, and never its output."""

import logging
import re
import syslog

import pytest

from polity_cli.core.voter.hook_log import log_as_hook
from polity_cli.system.log import logger
from tests.core.voter.hooks import Result

pytestmark = pytest.mark.usefixtures("restored_logger")


def test_a_log_that_cannot_be_written_causes_no_output(node, tmp_path):
    assert node.run(b"garbage", POLITY_HOOK_LOG=str(tmp_path)) == Result(1, b"", b"")


def test_a_log_that_cannot_be_written_neither_raises_nor_prints(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("POLITY_HOOK_LOG", str(tmp_path))
    log_as_hook()
    logger.error("lost")
    assert capsys.readouterr() == ("", "")


def test_the_file_can_be_rotated_and_takes_any_name(tmp_path, monkeypatch):
    path = tmp_path / "log"
    monkeypatch.setenv("POLITY_HOOK_LOG", str(path))
    log_as_hook()
    logger.error("before")
    path.rename(tmp_path / "log.1")
    logger.info("one")
    logger.debug("hidden")
    logger.error("a name that is not UTF-8: \udcff")
    assert re.match(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d[+-]\d{4} ", path.read_text())
    assert [line.partition(" ")[2] for line in path.read_text().splitlines()] == [
        "INFO polity-hook: one",
        "ERROR polity-hook: a name that is not UTF-8: ?",
    ]


def test_without_a_file_syslog_gets_each_line_with_the_priority_of_its_level(monkeypatch):
    logged = []
    monkeypatch.setenv("POLITY_HOOK_LOG", "")
    monkeypatch.setattr(syslog, "openlog", lambda name, *_: logged.append(name))
    monkeypatch.setattr(syslog, "syslog", lambda *entry: logged.append(entry))
    log_as_hook()
    logger.error("bad \udcff")
    logger.info("news")
    assert logged == ["polity-hook", (syslog.LOG_ERR, "bad ?"), "polity-hook", (syslog.LOG_INFO, "news")]


def test_a_bad_log_level_is_logged_and_replaced_by_the_default(tmp_path, monkeypatch):
    monkeypatch.setenv("POLITY_HOOK_LOG", str(tmp_path / "log"))
    monkeypatch.setenv("POLITY_LOG_LEVEL", "loud")
    log_as_hook()
    assert logger.level == logging.INFO
    assert "WARNING polity-hook: POLITY_LOG_LEVEL is 'loud'" in (tmp_path / "log").read_text()
