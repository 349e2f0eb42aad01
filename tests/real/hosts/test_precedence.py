"""The agent, Serf and supervisors get priority for system resources, and users' commands do not."""

import pytest

from polity_cli.system import precedence_units, systemd
from tests.real.hosts.hosts import install_unit, wait_for

pytestmark = pytest.mark.slow
UNITS = ("serf", "polity", "polity-service@web")
RECORD = '#!/bin/sh\necho "$(nice) $(cat /proc/self/oom_score_adj)" >>"/run/$1"\n'
CONFIG = '[roles.lock]\ncandidate = true\nonly_if = "record only_if"\n[watch]\nexec = "record exec"\n'


def priority(host, unit):
    """The nice value and the topmost slice of a unit's process."""
    pid = host.property(unit, "MainPID")
    nice = host.read(f"/proc/{pid}/stat").split()[18]
    return int(nice), host.property(unit, "ControlGroup").split("/")[1]


def restart(host, *units):
    for unit in units:
        host.do(f"systemctl restart {unit}")
    wait_for(lambda: host.property("web", "MainPID") != "0", 90, "web to run")


@pytest.mark.release
def test_daemons_on_new_and_upgraded_nodes_get_resource_priority_but_user_commands_do_not(site_of):
    site = site_of(1)
    (host,) = site.hosts
    install_unit(site)
    host.install("/usr/local/bin/record", RECORD, mode=0o755)
    host.install("/etc/polity/polity.toml", CONFIG)
    host.install("/etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n")
    assert "polity.slice" in host.do("polity init --expect 1 --dry-run")
    host.do("polity init --expect 1", timeout_s=90)
    host.do("polity service add web --health-cmd 'record check' --health-interval 1")
    assert {priority(host, unit) for unit in UNITS} == {(-10, "polity.slice")}
    assert {host.property(unit, "OOMScoreAdjust") for unit in UNITS} == {"-900"}
    assert priority(host, "web")[1] == "system.slice"
    records = ("/run/only_if", "/run/exec", "/run/check")
    wait_for(lambda: all(map(host.read, records)), 60, "the commands to run")
    for path in records:
        assert min(map(int, host.read(path).split())) >= 0, path

    # As an earlier version has left the node. The new slice must not disturb units that run.
    host.do(f"rm {' '.join(precedence_units.texts(systemd.FOLDER))}; systemctl daemon-reload")
    restart(host, "polity", "polity-service@web")
    assert priority(host, "polity")[1] == "system.slice"
    server = host.property("web", "MainPID")
    host.do("polity upgrade; systemctl reload polity-service@web")
    assert priority(host, "polity") == (-10, "polity.slice")
    assert host.property("web", "MainPID") == server
    restart(host, "polity-service@web")
    assert priority(host, "polity-service@web") == (-10, "polity.slice")
