"""Runs the script in the section "In a runbook" of the elections guide on real agents."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from tests.real.cluster.maintenance import WAIT_LIMIT_S, configured, told
from tests.support.needs import demand
from tests.support.pages import blocks

pytestmark = pytest.mark.slow


def test_the_runbook_fails_without_a_live_primary_and_never_takes_over(cluster, tmp_path):
    demand(None if shutil.which("jq") else "jq is not installed")
    n1, n2, n3 = configured(cluster, tmp_path).nodes
    (runbook,) = (block for block in blocks("guides/elections", "sh") if "Not promoting" in block)
    (tmp_path / "bin").mkdir()
    promote = tmp_path / "bin" / "promote"
    promote.write_text('#!/bin/sh\necho "promoted in term $1"\n')
    promote.chmod(0o755)

    def run(node, script=runbook):
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        env = {**node.env, "HOME": str(tmp_path), "PATH": path}
        return subprocess.run(["sh", "-c", script], env=env, capture_output=True, text=True, timeout=90)

    assert run(n1).stdout == "promoted in term 1\n"
    done = run(n2)
    assert (done.returncode, done.stdout, done.stderr) == (
        0,
        "Not promoting: n1 holds primary (term 1)\n",
        "",
    )

    n1.kill()
    wait_for(lambda: told(n2, "who", "primary")[1]["holder_status"] == "failed", WAIT_LIMIT_S, "n1 to fail")
    done = run(n2)
    assert (done.returncode, told(n3, "who", "primary")[1]["holder"]) == (3, "n1")
    assert ("--take-over" in done.stderr, done.stderr.count("polity recall")) == (False, 1)
    assert run(n2, done.stderr.splitlines()[-1]).returncode == 0
    assert run(n2).stdout == "promoted in term 3\n"

    assert told(n3, "pause", "primary")[0] == 0
    done = run(n2)
    assert (done.returncode, "primary is paused" in done.stdout) == (4, True)

    done = run(n1)
    assert (done.returncode, "no Serf agent answers" in done.stderr) == (7, True)
