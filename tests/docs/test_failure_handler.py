"""Which members the `member-failed` handler of the elections guide removes.

`tests/hosts/test_election_guide.py` runs it with the real Serf and polity.
"""

import os
import subprocess

import pytest

from tests.support.pages import blocks

MEMBERS = """\
holder    10.0.0.1:7946   failed  polity=voter
earlier   10.0.0.2:7946   failed
replaced  10.0.0.21:7946  failed
new       10.0.0.21:8946  alive   note=failed
retired   10.0.0.2:7946   left
ipv6      [fd00::5]:7946  failed
"""


@pytest.fixture
def handle(tmp_path):
    def handle(polity="true", serf=f"echo '{MEMBERS}'"):
        programs = {".local/bin/polity": polity, "bin/serf": serf, "bin/remove-backend": 'cat; echo "$@"'}
        for name, text in programs.items():
            path = tmp_path / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(f"#!/bin/sh\n{text}\n")
            path.chmod(0o755)
        [handler] = [block for block in blocks("guides/elections", "sh") if "remove-backend" in block]
        done = subprocess.run(
            ["sh", "-c", handler],
            input="holder\t10.0.0.1\t\t\n",
            env={"HOME": str(tmp_path), "PATH": f"{tmp_path}/bin:{os.defpath}"},
            capture_output=True,
            text=True,
            timeout=60,
        )
        return done.returncode, sorted(done.stdout.splitlines()), done.stderr

    return handle


def test_earlier_failures_are_handled_unless_the_address_is_in_use(handle):
    assert handle() == (0, ["earlier 10.0.0.2", "holder 10.0.0.1", "ipv6 fd00::5"], "")


def test_only_the_holder_acts(handle):
    assert handle(polity="exit 3") == (0, [], "")


def test_an_error_of_serf_is_logged(handle):
    assert handle(serf="echo Authentication required; exit 1") == (1, [], "Authentication required\n")
