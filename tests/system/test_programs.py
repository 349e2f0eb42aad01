"""Finding a program."""

import shutil

import pytest

from polity_cli.system.programs import which


@pytest.mark.parametrize("name", ["sh", "tool", "./tool", "./sh", "/bin/sh", "text", "folder", "a b", ""])
def test_the_result_is_that_of_the_standard_library(name, tmp_path, monkeypatch):
    (tmp_path / "tool").touch(0o755)
    (tmp_path / "text").touch(0o644)
    (tmp_path / "folder").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin")
    assert which(name) == shutil.which(name)
