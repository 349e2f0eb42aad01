"""A fixture for the home directory of an ordinary user who has set no variables."""

import os
import pwd

import pytest

from polity_cli.core.config import environment
from polity_cli.doctor import configuration


@pytest.fixture
def home(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith(("POLITY_", "SERF_", "XDG_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    account = pwd.struct_passwd(("ops", "x", 1000, 1000, "", str(tmp_path), "/bin/sh"))
    monkeypatch.setattr(pwd, "getpwuid", lambda _: account)
    monkeypatch.setattr(environment, "SYSTEM_CONFIG", "/nonexistent")
    return tmp_path


def add_ledger(folder, namespace="polity"):
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{namespace}@n1.ledger").touch()
    return str(folder)


@pytest.fixture
def config_files(home, monkeypatch):
    """Return a function that writes the system's and the user's file, and returns their paths."""
    paths = home / "etc/polity.toml", home / ".config/polity/polity.toml"
    for module in environment, configuration:
        monkeypatch.setattr(module, "SYSTEM_CONFIG", str(paths[0]))

    def write(*texts):
        for path, text in zip(paths, texts, strict=True):
            path.parent.mkdir(parents=True, exist_ok=True)
            if text is not None:
                path.write_text(text)
        return tuple(map(str, paths))

    return write
