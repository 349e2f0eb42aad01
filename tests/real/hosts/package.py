"""Runs the tools that build, check and unpack Debian's package."""

import re
import subprocess
from pathlib import Path

from tests.real.hosts.machine import ROOT
from tests.real.netns.namespace import ENV

BUNDLE = "usr/lib/polity/dist"
PYTHON = "/usr/lib/polity/bin/python"
_CONTROL = (ROOT / "scripts/packaging/debian/control").read_text()
DEPENDENCIES = re.sub(r" \(.*?\)| ", "", re.search(r"^Depends:(.*)", _CONTROL, re.MULTILINE)[1])
"""The packages that it depends on, separated by commas."""


def run(*command: str | Path) -> str:
    """Runs a command in the checkout. It must succeed; returns its output."""
    done = subprocess.run(command, cwd=ROOT, env=ENV, capture_output=True, text=True)
    assert done.returncode == 0, f"{command}: {done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done.stdout


def obstacle() -> str | None:
    """The reason why the package cannot be built here, or None."""
    done = subprocess.run([ROOT / "scripts/packaging/find-python"], env=ENV, capture_output=True, text=True)
    return done.stderr.strip() if done.returncode else None


def build(folder: Path) -> Path:
    return Path(run("scripts/package", folder).splitlines()[-1])


def with_another_python(package: Path, folder: Path) -> Path:
    """Returns a copy of the package whose asyncio and ssl fail in the original's processes."""
    root = folder / "later"
    run("dpkg-deb", "--raw-extract", package, root)
    (stdlib,) = (root / BUNDLE).glob("lib/python3.*")
    (stdlib / "site-packages/sitecustomize.py").write_text("import sys\nsys.is_later = True\n")
    for module in (stdlib / "asyncio/__init__.py", stdlib / "ssl.py"):
        module.write_text(f"{module.read_text()}\nimport sys\nsys.is_later\n")
    run("dpkg-deb", "--root-owner-group", "-Znone", "--build", root, folder / "later.deb")
    return folder / "later.deb"
