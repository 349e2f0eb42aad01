"""Where `polity run --report` writes its report."""

import json
import os
from pathlib import Path

import pytest

from polity_cli.cli.runs import report as run_report
from tests.support.commands import shell
from tests.support.shapes import mismatches

_REPORTED = "$polity run job --rpc-addr 127.0.0.1:1 --report"


def test_a_report_replaces_a_file_but_keeps_its_mode_and_links(tmp_path: Path) -> None:
    (tmp_path / "report").write_text("old")
    (tmp_path / "report").chmod(0o600)
    (tmp_path / "link").symlink_to("report")
    assert shell(f"{_REPORTED} {tmp_path}/link -- true").returncode == 7
    assert json.loads((tmp_path / "report").read_text())["exit_code"] == 7
    assert (tmp_path / "report").stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "link").is_symlink()


@pytest.mark.slow
def test_a_report_is_appended_to_pipes_and_to_files_that_the_command_writes(tmp_path: Path) -> None:
    (tmp_path / "stdout").symlink_to("/proc/self/fd/1")  # like /dev/stdout, which a test must not replace
    done = shell(
        f"{{ echo before; {_REPORTED} {tmp_path}/stdout -- true; echo after; }} >{tmp_path}/out; "
        f"{_REPORTED} >(cat) -- true"
    )
    before, report, after = (tmp_path / "out").read_text().splitlines()
    assert (before, json.loads(report)["exit_code"], after) == ("before", 7, "after")
    assert json.loads(done.stdout)["exit_code"] == 7
    (tmp_path / "log").write_text("before\n")
    (tmp_path / "third").symlink_to("/proc/self/fd/3")
    shell(f"{{ {_REPORTED} {tmp_path}/third -- true; echo after >&3; }} 3>>{tmp_path}/log")
    assert len((tmp_path / "log").read_text().splitlines()) == 3, "before, the report, and after"
    os.mkfifo(tmp_path / "pipe")
    done = shell(f"{_REPORTED} {tmp_path}/pipe -- true")
    assert "cannot be written: No such device" in done.stderr, "the pipe has no reader"
    assert (tmp_path / "pipe").is_fifo()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code"),
    [("--check 20 -- true", 2), ("--slot 'every night' -- true", 2), ("-- none-such", 127), ("-- /etc", 126)],
)
def test_an_early_failure_replaces_an_old_report(tmp_path: Path, words: str, code: int) -> None:
    (tmp_path / "report").write_text("old")
    done = shell(f"{_REPORTED} {tmp_path}/report {words}")
    assert done.returncode == code, done.stderr
    report = json.loads((tmp_path / "report").read_text())
    assert mismatches(report) == []
    assert (report["outcome"], report["exit_code"], report["reason"] in done.stderr) == (
        "not_started",
        code,
        True,
    )


def test_a_report_never_overwrites_a_file_that_polity_has_open(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Such as /dev/fd/8, if the caller has not opened that descriptor."""
    (tmp_path / "lock").write_text("held")
    with (tmp_path / "lock").open("r+") as lock:
        run_report.write(f"/proc/self/fd/{lock.fileno()}", {})
    assert (tmp_path / "lock").read_text() == "held"
    assert "cannot be written: polity uses that file itself" in capsys.readouterr().err


def test_a_report_on_stderr_comes_last(tmp_path: Path) -> None:
    (tmp_path / "stderr").symlink_to("/proc/self/fd/2")
    done = shell(f"{_REPORTED} {tmp_path}/stderr -- true")
    *errors, report = done.stderr.splitlines()
    assert (errors[0].startswith("polity: no Serf agent"), json.loads(report)["exit_code"]) == (True, 7)
