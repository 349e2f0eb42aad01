"""Makes the Debian package for the machines. It brings its bytecode, which is slow to compile there."""

import shutil
from pathlib import Path

from tests.real.hosts.machine import ROOT
from tests.real.hosts.package import BUNDLE, run


def build(folder: Path) -> Path:
    run("scripts/package", folder)
    return next(folder.glob("polity_*.deb"))


def with_current_code(built: Path, folder: Path) -> Path:
    """Returns a copy of a package with the checkout's code and samples."""
    root = folder / "package"
    if not root.exists():
        run("dpkg-deb", "--raw-extract", built, root)
    bundle = root / BUNDLE
    (code,) = bundle.glob("lib/python3.*/site-packages/polity_cli")
    no_bytecode = shutil.ignore_patterns("__pycache__")
    shutil.copytree(ROOT / "polity_cli", code, ignore=no_bytecode, dirs_exist_ok=True)
    shutil.copytree(ROOT / "docs/samples", root / "usr/share/polity/docs/samples", dirs_exist_ok=True)
    run(bundle / "bin/python", "-I", "-m", "compileall", "-q", "-s", root, "-p", "/", bundle / "lib")
    current = folder / "current.deb"
    run("dpkg-deb", "--root-owner-group", "-Znone", "--build", root, current)
    return current
