"""The modules that a failover process of an earlier version uses to replace itself after an upgrade."""

from __future__ import annotations

import runpy
import subprocess
import sys

import pytest

from polity_cli.roles.failover import hook_process
from tests.support.commands import environment
from tests.support.releases import OLD_MODULES


@pytest.mark.parametrize(("text", "passes"), [("", True), ("colour = 'red'", False)])
def test_the_check_run_by_the_old_process_passes_unless_this_version_refuses_the_configuration(
    wheel, tmp_path, text, passes
):
    """After a failed check the old process keeps running, instead of starting a successor that would exit."""
    config = tmp_path / "polity.toml"
    config.write_text(text)
    check = "import polity_cli.caretaker, polity_cli.settings as s; s.load()"  # the line that it runs
    env = environment(PYTHONPATH=str(wheel), POLITY_CONFIG=str(config))
    done = subprocess.run(
        [sys.executable, "-P", "-c", check], env=env, capture_output=True, text=True, timeout=60
    )
    assert (done.returncode == 0) is passes
    assert passes or ("BadConfiguration" in done.stderr and "colour" in done.stderr)


def test_the_old_module_manages_roles_like_the_new_one(wheel, tmp_path):
    config, log = tmp_path / "polity.toml", tmp_path / "log"

    def run(text):
        config.write_text(text)
        command = [sys.executable, "-P", "-m", "polity_cli.successor", tmp_path, "polity", "member-failed"]
        env = environment(PYTHONPATH=str(wheel), POLITY_CONFIG=str(config), POLITY_HOOK_LOG=str(log))
        return subprocess.run(command, env=env, timeout=60, check=False).returncode

    assert run("[voters]\n") == 0, "nothing to do without roles"
    assert run("[roles.primary]\ntakeover_delay = -1\n") == 1
    assert "takeover_delay" in log.read_text()


def test_the_event_that_started_the_old_process_is_not_trusted(monkeypatch):
    """It may be weeks old."""
    called = []
    monkeypatch.setattr(hook_process, "main", lambda: called.append(sys.argv[1:]))
    monkeypatch.setattr(sys, "argv", ["successor", "/state", "polity", "member-failed"])
    runpy.run_path(str(OLD_MODULES / "successor.py"), run_name="__main__")
    assert called == [["/state", "polity", "upgrade"]]
