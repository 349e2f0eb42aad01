"""The manual in the wheel, from which the Debian package takes it too."""

import re
import subprocess
import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

ROOT = Path(__file__).parents[3]


@pytest.mark.slow
def test_the_installed_manual_has_no_dead_link_and_keeps_the_entry_points_old_path(tmp_path):
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path]
    subprocess.run(build, cwd=ROOT, check=True)
    with ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(tmp_path)
    (manual,) = tmp_path.glob("*.data/data/share/polity")
    targets = [
        page.parent / link
        for page in manual.rglob("*.md")
        for link in re.findall(r"\]\(([\w./@-]+)[#)]", page.read_text())
    ]
    assert len(targets) > 100
    assert [target for target in targets if not target.exists()] == []
    module = tmp_path / "polity_cli/container/entrypoint.py"
    assert (manual / "docs/samples/polity-entrypoint").read_text() == module.read_text()
