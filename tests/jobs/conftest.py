"""Keeps the tests of jobs away from this machine's crontab, home directory and agent."""

import os

import pytest

from polity_cli.jobs.definitions import environment
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.cron.recent_crontab import RecentCrontab
from tests.jobs.cron_node import cron_node as cron_node

_CRONTAB = """#!/bin/sh
cd "$HOME"
case $1 in
    -l) cat crontab 2>/dev/null || { echo 'no crontab for you' >&2; exit 1; } ;;
    -) [ ! -e read-only ] && cat >crontab ;;
esac
"""


@pytest.fixture(autouse=True)
def home(tmp_path_factory, monkeypatch):
    """Return a home directory. Its file `crontab` is the user's crontab, unless `read-only` exists too."""
    home = tmp_path_factory.mktemp("home")
    (home / "bin").mkdir()
    (home / "bin/crontab").write_text(_CRONTAB)
    (home / "bin/crontab").chmod(0o755)
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("PATH", f"{home}/bin:{os.environ['PATH']}")
    monkeypatch.setattr(environment, "PATH", f"{home}/bin:{environment.PATH}")
    monkeypatch.setattr(choice, "ask_presence", lambda _: None)
    monkeypatch.setattr(choice.CRONTAB, "_recent", RecentCrontab())
    return home
