"""Lets test hosts install the latest release and this checkout from their sources, without a network."""

import os
import sys
import tomllib

from tests.real.hosts.debian import commands
from tests.real.hosts.machine import ROOT
from tests.real.hosts.old_releases import check_out_release
from tests.real.hosts.package import run

_PIP_CONFIG = "[global]\nno-index = true\nfind-links = /run/shared/wheels\n"
_UV_CONFIG = 'offline = true\nno-index = true\nfind-links = ["/run/shared/wheels"]\n'


def offer_sources(site):
    """Replace the hosts' polity with the sources /run/shared/old and /run/shared/new, and provide uv."""
    current = os.path.realpath(sys.executable)
    check_out_release(site.shared / "old")
    (site.shared / "new").mkdir()
    run("sh", "-c", f"git ls-files -z | xargs -0 cp --parents -t {site.shared / 'new'}")
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    needed = *project["dependencies"], "hatchling", "pip", "setuptools", "wheel"  # pipx needs the last three
    pip = sys.executable, "-m", "pip", "--quiet"
    run(*pip, "download", "--dest", site.shared / "wheels", *needed)
    run(*pip, "install", "--target", site.shared / "uv", "uv")
    site.shared.chmod(0o777)
    for host in site.hosts:
        host.install("/etc/pip.conf", _PIP_CONFIG)
        host.install("/etc/uv/uv.toml", _UV_CONFIG)
        host.do("rm -r /usr/local/bin/polity /opt/polity")
        host.do(f"ln -sf {current} /run/shared/uv/bin/uv /usr/local/bin")


def upgrade_step(heading, prompt):
    """Return the manual's commands under this heading of the page on upgrading."""
    return commands("docs/operations/upgrading.md", f"## {heading}", prompt)
