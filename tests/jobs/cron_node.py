"""A node whose jobs go into a stand-in for the crontab, and the commands on it."""

import json
import os

import pytest
from click.testing import CliRunner

from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.group import cli
from polity_cli.core.transport.agent_socket import RunningAgent
from polity_cli.errors import SerfError
from polity_cli.jobs.schedulers import choice
from polity_cli.jobs.schedulers.choice import CRONTAB
from polity_cli.jobs.schedulers.cron import cron_scheduler
from polity_cli.jobs.schedulers.cron.recent_crontab import RecentCrontab
from polity_cli.system import systemd
from tests.support.shapes import mismatches


@pytest.fixture
def cron_node(tmp_path, monkeypatch):
    """A node without systemd or Serf, whose agent belongs to the test's user."""

    def refuse(*_, **__):
        raise SerfError("this node has no Serf")

    monkeypatch.setenv("POLITY_CONFIG", os.devnull)
    monkeypatch.setattr(systemd, "FOLDER", str(tmp_path))
    monkeypatch.setattr(systemd, "is_running", lambda: False)
    monkeypatch.setattr(Invocation, "connect", refuse)
    monkeypatch.setattr(choice, "ask_presence", lambda _: RunningAgent(uid=os.geteuid()))
    monkeypatch.setattr(cron_scheduler, "is_cron_running", lambda: True)


def polity(*words):
    CRONTAB._recent = RecentCrontab()  # as in a new process
    done = CliRunner().invoke(cli, [*words[:2], "--json", *words[2:]], catch_exceptions=False)
    answer = json.loads(done.stdout.splitlines()[0])
    assert mismatches(answer) == []
    return answer | {"stderr": done.stderr}


def add(*words, at="0 3 * * *", role="poller"):
    return polity("job", "add", role, "--at", at, *(words or ["true"]))
