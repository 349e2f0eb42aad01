"""An installation whose program or Python has moved is noticed."""

import os
import re
import sys

import pytest

from polity_cli import version
from polity_cli.agent.install import restart_check, unit
from polity_cli.agent.restart import record_installation
from polity_cli.core.config.settings import load
from polity_cli.core.transport.presence import installation_id
from tests.support.homes import home as home

WORKS = '#!/bin/sh\ntest "$*" = --version\n'
BROKEN = {
    "program": (None, "not found|No such file"),
    "python": ("#!/deleted/bin/python\n", "not found|bad interpreter"),
    "modules": (f"#!{sys.executable}\nimport polity_moved\n", "No module named 'polity_moved'"),
}


@pytest.mark.parametrize(("module", "name"), [(sys, "executable"), (version, "__file__")])
def test_the_installation_changes_with_the_place_and_the_time_of_its_files(
    tmp_path, monkeypatch, module, name
):
    def id_with(target, time_s):
        (tmp_path / target).touch()
        os.utime(tmp_path / target, (time_s, time_s))
        (tmp_path / "link").unlink(missing_ok=True)
        (tmp_path / "link").symlink_to(target)
        return installation_id()

    monkeypatch.setattr(module, name, str(tmp_path / "link"))
    first = id_with("old", 1)
    assert len({first, id_with("new", 1), id_with("old", 2)}) == 3
    assert id_with("old", 1) == first


@pytest.fixture
def program(home):
    record_installation(load(), "polity agent --install --zone a")
    path = home / "my 100%/polity"
    path.parent.mkdir()
    path.write_text(WORKS)
    path.chmod(0o755)
    return path


def check_breaking_is_noticed(program, gone, place):
    assert list(restart_check.check_restart(load())) == []
    text, cause = BROKEN[gone]
    if text:
        program.write_text(text)
    else:
        program.unlink()
    (finding,) = restart_check.check_restart(load())
    assert (finding.check, finding.level) == ("restart", "FAIL")
    assert re.search(f"{place} runs .*polity.*({cause})", finding.text)
    assert "`polity agent --install --zone a`" in finding.advice


@pytest.mark.parametrize("gone", BROKEN)
@pytest.mark.parametrize(
    "entry", ["'{}/my 100\\%/polity'", "~/'my 100\\%/polity'", '"$TOOLS"/polity', 'PATH="$TOOLS" polity']
)
def test_doctor_fails_if_cron_cannot_run_its_program(program, home, monkeypatch, entry, gone):
    command = f"{entry.format(home)} agent --detach"
    other = "@reboot /deleted/polity agent --namespace other --detach"
    crontab = f"TOOLS={program.parent}\n@reboot {command}\n* * * * * {command}\n{other}\n"
    monkeypatch.setattr(restart_check, "read_crontab", lambda: crontab)
    monkeypatch.setattr(restart_check, "is_cron_running", lambda: True)
    monkeypatch.setattr(restart_check, "enabled_unit", lambda _: None)
    monkeypatch.setattr(restart_check, "glob", lambda _: [])
    check_breaking_is_noticed(program, gone, "your crontab")


def test_doctor_fails_if_the_unit_cannot_run_its_program(program, monkeypatch):
    agent_unit = unit.unit_for("polity")
    monkeypatch.setattr(unit.systemd, "run", lambda *_, **__: "")
    monkeypatch.setattr(os, "sync", lambda: None)
    monkeypatch.setattr(restart_check, "enabled_unit", lambda _: agent_unit)
    unit.install_unit(agent_unit, [str(program)], ["--vote"])
    check_breaking_is_noticed(program, "program", "polity-agent.service")
