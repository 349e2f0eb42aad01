"""The log of the hook: a file or syslog, and never its output."""

from __future__ import annotations

import syslog
from pathlib import Path

from polity_cli.voter.hook_log import log
from tests.voter.hooks import HookNode, Result


def test_a_log_that_cannot_be_written_causes_no_output(node: HookNode, tmp_path: Path) -> None:
    assert node.run(b"garbage", POLITY_HOOK_LOG=str(tmp_path)) == Result(1, b"", b"")


def test_a_rotated_file_is_begun_anew_and_takes_any_name(tmp_path, monkeypatch):
    path = tmp_path / "log"
    monkeypatch.setenv("POLITY_HOOK_LOG", str(path))
    log("before")
    path.rename(tmp_path / "log.1")
    log("one")
    log("a name that is not UTF-8: \udcff")
    assert [line.partition(" ")[2] for line in path.read_text().splitlines()] == [
        "polity-hook: one",
        "polity-hook: a name that is not UTF-8: ?",
    ]


def test_without_a_file_syslog_gets_errors_and_notices(monkeypatch):
    logged = []
    monkeypatch.setenv("POLITY_HOOK_LOG", "")
    monkeypatch.setattr(syslog, "openlog", lambda name, *_: logged.append(name))
    monkeypatch.setattr(syslog, "syslog", lambda *entry: logged.append(entry))
    log("bad")
    log("news", is_error=False)
    assert logged == ["polity-hook", (syslog.LOG_ERR, "bad"), "polity-hook", (syslog.LOG_NOTICE, "news")]
