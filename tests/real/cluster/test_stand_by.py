"""Standbys survive an upgrade."""

import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

import polity_cli
from tests.real.cluster.commands import OK, ask, bootstrapped


@pytest.mark.slow
def test_standbys_keep_working_after_the_polity_installation_is_replaced(cluster, tmp_path):
    nodes = bootstrapped(cluster(3, voters="agent"))
    assert ask(nodes["n1"], "elect", "web").code == OK
    installed = tmp_path / "polity_cli"
    shutil.copytree(Path(polity_cli.__file__).parent, installed)
    words = [
        "run",
        "web",
        "--verbose",
        "--wait",
        "--check",
        "0.3",
        "--slot-id",
        "7",
        "--",
        "echo",
        "taken over",
    ]
    with ExitStack() as stack:
        runs = [
            stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "-m", "polity_cli", *words],
                    cwd=tmp_path,  # `-m` finds the package there first
                    env=nodes[name].env,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    text=True,
                )
            )
            for name in ("n2", "n3")
        ]
        for run in runs:
            stack.callback(run.kill)
            assert run.stderr is not None
            while "standing by" not in run.stderr.readline():
                pass
        subprocess.run(["sleep", "1"], check=True)
        shutil.rmtree(installed)
        assert ask(nodes["n1"], "recall", "web").code == OK
        ended = [(*run.communicate(timeout=60), run.returncode) for run in runs]
    assert sorted((out, code) for out, _, code in ended) == [("", 3), ("taken over\n", 0)], ended
    assert any("web has already used the slot 7" in errors for _, errors, _ in ended), ended
