"""New Debian machines, for tests of the package."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.hosts.machine import ROOT, Site, obstacle
from tests.real.hosts.package import run
from tests.real.netns.namespace import ENV
from tests.support.needs import demand

_CONTENT = ("--variant=minbase", "--include=systemd-sysv", "--skip=cleanup/apt")


def commands(page: str, heading: str, prompt: str = "# ") -> list[str]:
    """The commands with this prompt under a heading of a page."""
    text = "\n" + (ROOT / page).read_text(encoding="utf-8")
    section = text.partition(f"\n{heading}\n")[2].partition("\n## ")[0]
    return re.findall(rf"^{prompt}(.*?)(?:  +# .*)?$", section, re.MULTILINE)


@pytest.fixture(params=["bookworm", "trixie"])
def debian(request: pytest.FixtureRequest, package: Path, tmp_path: Path) -> Iterator[Site]:
    """Three machines with Debian 12 or 13 and no Python. /run/shared has the package, and all it needs."""
    demand(obstacle())
    if shutil.which("mmdebstrap", path=ENV["PATH"]) is None:
        demand("there is no `mmdebstrap` here; `scripts/setup --all` installs it")
    tree = tmp_path / "debian"
    try:
        suite, *stock = request.param.split()
        run("mmdebstrap", *_CONTENT, suite, tree)
        shutil.copy(package, tree / "srv")
        download, pack, *_ = commands("docs/operations/install.md", "## Installing")
        run("chroot", tree, "sh", "-ec", f"cd /srv; {download}; {pack}")
        if stock:  # further packages that a test may install
            run(
                "chroot",
                tree,
                "apt-get",
                "install",
                "-y",
                "--download-only",
                "--no-install-recommends",
                *stock,
            )
        with Site(3, tree=tree) as site:
            for file in (tree / "srv").iterdir():
                shutil.copy(file, site.shared)
            yield site
    finally:
        shutil.rmtree(tree, ignore_errors=True)
