"""Where the event handler for Serf is found."""

import os
import sys

import pytest

from polity_cli.core.config.serf_handler import handler_command, hook_path
from polity_cli.core.config.settings import load
from polity_cli.errors import BadConfiguration


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Puts a polity-hook into "beside", the folder of the interpreter, or into "path", the PATH."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "executable", str(tmp_path / "beside" / "python"))
    monkeypatch.setenv("PATH", "path")

    def install(folder):
        hook = tmp_path / folder / "polity-hook"
        hook.parent.mkdir()
        hook.touch(0o755)
        return str(hook)

    return install


def test_the_hook_next_to_the_interpreter_is_preferred_to_path_and_both_are_absolute(install):
    in_path = install("path")
    assert hook_path() == in_path
    beside = install("beside")
    assert hook_path() == beside


def test_without_a_hook_the_error_says_how_to_install_it(install):
    with pytest.raises(BadConfiguration, match="polity-hook is not installed") as caught:
        handler_command(load(config=os.devnull, environ={}))
    assert "pip" in caught.value.hint
