"""The source of released versions, from git."""

import compileall
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
RELEASES = ("691cdb0", "290e780")


def export(commit, folder):
    """Write the package of a commit into `folder`, for PYTHONPATH. False if the checkout lacks the commit."""
    archive = subprocess.run(["git", "archive", commit, "polity_cli"], cwd=ROOT, capture_output=True)
    if archive.returncode:
        return False
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    return compileall.compile_dir(folder, quiet=1)
