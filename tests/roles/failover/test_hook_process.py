"""The process that the hook starts to manage roles."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from polity_cli.core.config.settings import Settings, load
from polity_cli.roles.failover import hook_process
from tests.support.commands import NO_AGENT


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The configuration file; the hook's log is the file `log` beside it."""
    path = tmp_path / "polity.toml"
    path.write_text("[roles.primary]\ncandidate = true\n")
    monkeypatch.setenv("POLITY_CONFIG", str(path))
    monkeypatch.setenv("SERF_RPC_ADDR", NO_AGENT)  # the process sets a tag on the Serf agent that it finds
    monkeypatch.setenv("POLITY_HOOK_LOG", str(tmp_path / "log"))
    return path


@pytest.mark.parametrize(
    ("event", "is_settled"),
    [("member-join", False), ("member-failed", True), ("member-leave", True), ("user", False)],
)
def test_the_serf_member_list_is_trusted_immediately_after_a_node_loss_event(
    monkeypatch: pytest.MonkeyPatch, config: Path, event: str, is_settled: bool
) -> None:
    runs = list[bool]()

    class FailoverService:
        def __init__(self, settings: Settings, _stop: Any, *, is_settled: bool) -> None:
            assert settings == load(state_dir=str(config.parent), namespace="lab")
            self._is_settled = is_settled

        def run_after_event(self) -> None:
            runs.append(self._is_settled)

    monkeypatch.setattr(hook_process, "FailoverService", FailoverService)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    assert hook_process.manage_roles(str(config.parent), "lab", event) == 0
    assert runs == [is_settled]
    assert hook_process.manage_roles(str(config.parent / "removed"), "lab", event) == 0
    assert runs == [is_settled], "the node was removed"


def run_module(module: str, config: Path) -> int:
    command = [sys.executable, "-P", "-m", module, str(config.parent), "polity", "member-failed"]
    return subprocess.run(command, env=dict(os.environ), timeout=60, check=False).returncode


def test_errors_are_in_the_hooks_log(config: Path) -> None:
    config.write_text("[roles.primary]\ntakeover_delay = -1\n")
    assert run_module("polity_cli.roles.failover.hook_process", config) == 1
    [line] = (config.parent / "log").read_text().splitlines()
    assert "ERROR polity-hook: cannot manage failover: " in line
    assert "takeover_delay" in line


def test_an_import_that_fails_during_an_upgrade_is_in_the_hooks_log(config):
    program = (
        "import runpy, sys\n"
        "sys.modules['polity_cli.core.client.session'] = None\n"
        "runpy.run_module('polity_cli.roles.failover.hook_process', run_name='__main__')"
    )
    command = [sys.executable, "-c", program, config.parent, "polity", "user"]
    assert subprocess.run(command, timeout=60, check=False).returncode == 1
    assert "cannot manage failover: ModuleNotFoundError" in (config.parent / "log").read_text()
