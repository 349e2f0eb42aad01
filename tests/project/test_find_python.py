"""scripts/package refuses a Python that it cannot bundle."""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_with_another_build_one_line_says_how_to_get_conda_forges(tmp_path):
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    version = Path(shutil.copy(ROOT / ".python-version", tmp_path)).read_text().strip()
    (tmp_path / "sitecustomize.py").write_text(f"import sys; sys.version = '{version}.0 (main) [GCC]'")
    python = tmp_path / f"python{version}"
    python.write_text(f'#!/bin/sh\nshift; PYTHONPATH={tmp_path} exec {sys.executable} "$@"\n')  # without -I
    python.chmod(0o755)
    env = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    done = subprocess.run([tmp_path / "scripts/package"], env=env, capture_output=True, text=True)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert f"micromamba create -y -p ~/conda-python -c conda-forge python={version}" in line
    assert not (tmp_path / ".venv").exists()
