"""Finding programs, including polity's own."""

import os
import shutil
import subprocess
import sys

import pytest

from polity_cli.system.programs import script_folder, which


@pytest.mark.parametrize("name", ["sh", "tool", "./tool", "./sh", "/bin/sh", "text", "folder", "a b", ""])
def test_the_result_is_that_of_the_standard_library(name, tmp_path, monkeypatch):
    (tmp_path / "tool").touch(0o755)
    (tmp_path / "text").touch(0o644)
    (tmp_path / "folder").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin")
    assert which(name) == shutil.which(name)


@pytest.mark.parametrize(("option", "is_obeyed"), [("-P", True), ("-E", False), ("-I", False)])
def test_a_child_interpreter_treats_variables_as_its_parent_does(option, is_obeyed, tmp_path):
    (tmp_path / "path").mkdir()
    (tmp_path / "path/this.py").write_text("print('from the variable')")
    (tmp_path / "this.py").write_text("raise SystemExit('from the working directory')")
    code = (
        "import os; from polity_cli.system.programs import python_command as c; os.execv(c()[0], c('this'))"
    )
    env = os.environ | {"PYTHONPATH": str(tmp_path / "path")}
    output = subprocess.check_output([sys.executable, option, "-c", code], cwd=tmp_path, env=env, text=True)
    assert ("from the variable" in output) == is_obeyed


def test_scripts_are_next_to_the_interpreter_or_else_next_to_the_running_one(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    monkeypatch.setattr(sys, "argv", [str(tmp_path / "bin/polity")])
    assert script_folder() == str(tmp_path / "bin")
    (tmp_path / "polity-hook").touch(0o755)
    assert script_folder() == str(tmp_path)
