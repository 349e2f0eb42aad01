"""What the Serf handlers of the elections guide pass to the reader's scripts.

`tests/hosts/test_election_guide.py` runs them with the real Serf and polity.
"""

import os
import subprocess

import pytest

from polity_cli.devcluster import wait_for
from tests.support.pages import blocks

MEMBERS = """\
web1  10.0.0.1:7946   alive  polity=voter
ipv6  [fd00::5]:8946  alive
"""
PROGRAMS = {
    ".local/bin/polity": "true",
    "bin/serf": f"[ \"$*\" = 'members -status alive' ] && printf '{MEMBERS}'",
    "bin/set-backends": "echo backends; cat",
    "bin/migrate-database": 'echo "start $1"; sleep 0.3; echo "end $1"',
}


@pytest.fixture
def home(tmp_path):
    for name, text in PROGRAMS.items():
        install(tmp_path / name, text)
    return tmp_path


def install(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def handle(home, action, event="web2\t10.0.0.2\t\t\n"):
    [handler] = [block for block in blocks("guides/elections", "sh") if action in block]
    env = {"HOME": str(home), "PATH": f"{home}/bin:{os.defpath}"}
    done = subprocess.run(
        ["sh", "-c", handler], input=event, env=env, capture_output=True, text=True, timeout=60
    )
    return done.returncode, done.stdout, done.stderr


def test_the_action_gets_all_live_members(home):
    assert handle(home, "set-backends") == (0, "backends\nweb1 10.0.0.1\nipv6 [fd00::5]\n", "")


def test_only_the_holder_acts(home):
    install(home / ".local/bin/polity", "exit 3")
    assert handle(home, "set-backends") == (0, "", "")


def test_a_holder_whose_serf_has_not_joined_yet_removes_no_backend(home):
    install(home / "bin/serf", "echo web1 10.0.0.1:7946 alive")
    assert handle(home, "set-backends") == (0, "", "")


def test_an_error_of_serf_is_logged_and_changes_nothing(home):
    install(home / "bin/serf", "echo Authentication required; exit 1")
    assert handle(home, "set-backends") == (1, "", "serf members failed: Authentication required\n")


def test_deployments_on_a_node_do_not_overlap(home):
    for release in "12":
        assert handle(home, "migrate-database", f"{release}\n") == (0, "", "")
    log = home / "handlers.log"
    wait_for(lambda: log.read_text().count("end") == 2, 60, "both deployments")
    assert log.read_text() in ("start 1\nend 1\nstart 2\nend 2\n", "start 2\nend 2\nstart 1\nend 1\n")
