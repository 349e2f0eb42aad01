"""The files of a release work outside the checkout. test_debian.py installs Debian's package."""

import subprocess
import sys

import pytest

from polity_cli import __version__
from tests.real.hosts.machine import ROOT


@pytest.mark.release
@pytest.mark.timeout(600)  # it downloads
@pytest.mark.parametrize("kind", ["whl", "tar.gz", "git"])
def test_a_pip_installation_can_run_an_election(kind, package, cluster, tmp_path, monkeypatch):
    source = f"git+{ROOT.as_uri()}" if kind == "git" else next(package.parent.glob(f"*.{kind}"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    programs = tmp_path / "venv/bin"
    subprocess.run([sys.executable, "-m", "venv", programs.parent], check=True)
    subprocess.run([programs / "pip", "install", "--quiet", source], check=True)
    n1, n2, n3 = cluster(3, voters="agent", agent_command=(str(programs / "polity"), "agent")).nodes

    def call(node, program, *words, code=0):
        done = subprocess.run([programs / program, *words], env=node.env, capture_output=True, text=True)
        assert done.returncode == code, done.stderr
        return done.stdout

    assert str(tmp_path) in call(n1, "python", "-c", "import polity_cli; print(polity_cli.__file__)")
    assert call(n1, "polity", "--version") == f"polity {__version__}\n"
    call(n1, "polity", "--help")  # imports every command
    call(n1, "polity", "found", "--expect", "3", "--wait", "--timeout", "60")
    call(n1, "polity", "elect", "primary")
    call(n2, "polity", "elect", "primary", code=3)
    assert call(n3, "polity", "who", "-q", "primary") == "n1\n"
