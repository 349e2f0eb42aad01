"""The README and the tutorial, typed on three hosts. See also test_debian.py."""

import pytest

from tests.real.hosts.hosts import install_unit, on_all
from tests.real.hosts.tutorial import follow_tutorial, steps, type_in


@pytest.mark.slow
def test_the_commands_in_the_readme_work(site_of):
    site = site_of(3)
    install_unit(site)
    for host in site.hosts:
        host.install("/etc/systemd/system/nginx.service", "[Service]\nExecStart=sleep infinity\n")
        host.install("/usr/local/bin/run-backup", "#!/bin/sh\n", mode=0o755)
    type_in(site, [*steps("README.md", "Set up a cluster"), *steps("README.md", "Run jobs and services")])
    assert ["10.0.0.100" in shown for shown in on_all(site, "ip address")] == [True, False, False]


@pytest.mark.release
def test_the_commands_in_the_tutorial_work(site_of):
    site = site_of(3)
    install_unit(site)
    on_all(site, "systemctl add-wants multi-user.target timers.target")  # as on a real machine
    type_in(site, steps("docs/getting-started/tutorial.md", "1. Set up the nodes"))
    follow_tutorial(site)
