"""The demo shows a job, a failover and a lost quorum, serves the status page, and cleans up on Ctrl-C."""

import json
import os
import re
import secrets
import signal
import subprocess
import sys
import urllib.request

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.system.processes import of_environment
from tests.support.commands import polity


@pytest.mark.serf
@pytest.mark.slow
def test_the_demo_shows_a_failover_and_leaves_the_cluster_running():
    command = [sys.executable, "-m", "polity_cli", "demo", "-n", "3", "--keep"]
    mark = secrets.token_hex(8)
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, env=os.environ | {"TOUR": mark}
    ) as demo:
        try:
            seen = ""
            while "To see the page" not in seen:
                line = demo.stdout.readline()
                assert line, seen
                seen += line
            check_chapters(seen)
            check_cluster(seen)
        finally:
            demo.send_signal(signal.SIGINT)
        assert "stopped" in demo.stdout.read()
        assert demo.wait(10) == 0
    wait_for(lambda: not of_environment(f"TOUR={mark}"), 30, "all processes of the tour to end")


def check_chapters(seen):
    _, elect, job, service, take_over, no_quorum = re.split(r"^\d\. .*", seen, flags=re.MULTILINE)
    assert job.count("$ polity run backup") == 3
    assert job.splitlines().count("     backing up") == 1
    assert re.findall(r"(\w+) \| serving in term (\d+)", service) == [("n3", "1")]
    [(successor, term)] = re.findall(r"(\w+) \| serving in term (\d+)", take_over)
    assert successor == "n1"
    assert f"n1 holds web (term {term})" in take_over.partition("$ polity who web")[2]
    # A holder that had given the role back would be replaced at once, not after most of its lease.
    assert float(re.search(r"back on n1 ([\d.]+) s after n3 died", take_over)[1]) >= 1
    assert "n1 | polity: n1 has lost web" in no_quorum
    assert re.findall(r"exit code (\d+),", no_quorum) == ["5", "0", "0"]
    assert "n1 holds primary (term 1)" in elect
    assert re.findall(r"exit code (\d+),", elect) == ["0", "3", "0"]


def check_cluster(seen):
    address = re.search(r"http://127\S+", seen).group()
    with urllib.request.urlopen(address, timeout=10) as page:
        assert b"polity" in page.read()
    with urllib.request.urlopen(f"{address}status", timeout=10) as status:
        assert {row["role"]: row["holder"] for row in json.load(status)["roles"]}["primary"] == "n1"
    lines = re.findall(r"^  ((?:export|polity) .*)", seen, re.MULTILINE)
    done = subprocess.run(["sh", "-ec", "\n".join(lines)], capture_output=True, text=True)
    assert done.stdout == "hello\n", done.stderr


def test_the_demo_refuses_to_start_with_two_nodes():
    done = polity("demo", "-n", "2")
    assert (done.returncode, done.stdout) == (2, "")
    assert "needs 3 to 50 nodes" in done.stderr
