"""Installs an earlier release on test hosts."""

from tests.real.hosts.machine import ROOT
from tests.real.hosts.package import run
from tests.real.hosts.tutorial import steps, type_in
from tests.support.releases import LATEST

INSTALLS_S = 300
WITH_OLD_DEPENDENCIES = (
    "bookworm python3-click python3-h11 python3-msgpack python3-prometheus-client python3-requests"
)
"""The parameter of the fixture `debian` for releases up to 0.13.0, whose package used Debian's Python."""


def check_out_release(source, commit=LATEST):
    run("git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, source)
    run("git", "-C", source, "checkout", "--quiet", commit)


def set_up_release(site, commit, source):
    """Build the package of this commit in the folder `source`, and follow the README with it."""
    check_out_release(source, commit)
    run(source / "scripts/package", site.shared / "old")
    for host in site.hosts:
        host.do("apt-get install -y --no-install-recommends serf ./old/polity_*.deb", timeout_s=INSTALLS_S)
    type_in(site, steps("README.md", "Set up a cluster"))
