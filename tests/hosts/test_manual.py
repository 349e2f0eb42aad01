"""The README, the tutorial and the guide to elections, typed on three hosts. See also test_debian.py."""

import json
import re

import pytest

from tests.hosts.hosts import install_unit, on_all, set_up, wait_for
from tests.hosts.machine import ROOT
from tests.hosts.tutorial import follow_tutorial, steps, type_in
from tests.support.pages import blocks


@pytest.mark.slow
def test_the_readme(site_of):
    site = site_of(3)
    install_unit(site)
    for host in site.hosts:
        host.install("/etc/systemd/system/nginx.service", "[Service]\nExecStart=sleep infinity\n")
        host.install("/usr/local/bin/run-backup", "#!/bin/sh\n", mode=0o755)
    type_in(site, [*steps("README.md", "Set up a cluster"), *steps("README.md", "Use it")])
    assert ["10.0.0.100" in shown for shown in on_all(site, "ip address")] == [True, False, False]


@pytest.mark.release
def test_the_tutorial(site_of):
    site = site_of(3)
    install_unit(site)
    on_all(site, "systemctl add-wants multi-user.target timers.target")  # as on a real machine
    type_in(site, steps("docs/tutorial.md", "1. Set up the nodes"))
    follow_tutorial(site)


@pytest.mark.release
@pytest.mark.parametrize("voter", ["--agent", pytest.param("--hook", marks=pytest.mark.alone)])
def test_elections_from_a_shell_and_from_a_handler(site_of, voter):
    site = site_of(3)
    script, handler = blocks("elections", "sh")
    (line,) = re.findall(r'`"(user:.+?)"`', (ROOT / "docs/elections.md").read_text())
    set_up(site, voter)
    for host in site.hosts:
        host.install(line.partition("=")[2], handler, mode=0o755)
        host.install("/usr/local/bin/become-primary", "#!/bin/sh\nhostname >>/run/shared/won\n", mode=0o755)
        host.install("/etc/serf/choose.json", json.dumps({"event_handlers": [line]}))
        host.do("systemctl kill --kill-who=main --signal=HUP serf")
    type_in(site, steps("docs/elections.md", "From a shell"))
    site["db1"].do("serf event choose")
    wait_for((site.shared / "won").exists, 60, "a winner")
    answers = {host.name: host.run(script).stdout.splitlines()[-1] for host in site.hosts}
    assert answers.pop((site.shared / "won").read_text().strip()) == "this node is the primary"
    assert set(answers.values()) == {"another node is the primary"}
