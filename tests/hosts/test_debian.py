"""The package on three new Debian machines: installed, used and removed by the commands of the manual."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.hosts.debian import commands
from tests.hosts.debian import debian as debian
from tests.hosts.hosts import on_all, wait_for
from tests.hosts.machine import ROOT, Host, Site
from tests.hosts.package import run
from tests.hosts.page import recipe
from tests.hosts.tutorial import follow_tutorial, steps, type_in
from tests.support.releases import BEFORE_PINS

_INSTALLS_S = 300
_VERSION = "dpkg-query --show --showformat '${Version}' polity"


def check_serfs_own_error(host: Host) -> None:
    """`polity init` and `polity doctor` quote the journal. The next `polity init` succeeds."""
    host.install("/etc/serf/typo.json", '{"loglevel": "info"}')
    for command in ("polity init", "polity doctor"):
        done = host.run(command)
        assert done.returncode == 7, done
        assert "typo.json" in done.stdout + done.stderr, done
        assert "invalid keys: loglevel" in done.stdout + done.stderr, done
    host.do("rm /etc/serf/typo.json")


def check_units(host: Host) -> None:
    """systemd knows every key of the units, Serf waits for the network, and a reload reaches the agent."""
    # The systemd of these hosts logs nothing until it is told to; Debian 12's starts after the next reload.
    host.do(
        "systemctl log-target journal; systemctl daemon-reload; systemctl daemon-reload; journalctl --sync"
    )
    logged = host.do("journalctl _PID=1 --output cat")
    assert "Reloading" in logged
    assert "Unknown" not in logged
    assert host.run("systemd-analyze verify serf.service polity.service").stderr == ""
    for relation in ("Wants", "After"):
        assert "network-online.target" in host.property("serf", relation).split()

    host.do("systemctl reload polity")
    wait_for(lambda: "is in force" in host.do("journalctl --unit polity"), 30, "the agent to log the reload")


def check_log_filter(host: Host) -> None:
    """Serf's error about a client that left early stays out of the journal, if systemd can filter."""
    host.do("systemd-run --unit=monitor sh -c 'serf monitor -log-level=err >/run/errors'")

    def is_reported() -> bool:
        host.run("timeout -s KILL 0.5 serf query -timeout 1s nothing")
        return "Failed to stream" in host.read("/run/errors")

    wait_for(is_reported, 60, "Serf to report the query")
    host.do("systemctl stop monitor; journalctl --sync")
    can_filter = int(host.do("systemctl --version").split()[1]) >= 253
    assert ("Failed to stream" not in host.do("journalctl --unit serf --output cat")) == can_filter


@pytest.mark.release
@pytest.mark.timeout(900)
def test_the_package_is_installed_elects_and_is_removed(debian: Site) -> None:
    db1, db2, db3 = debian.hosts
    assert len({host.read("/proc/sys/kernel/random/boot_id") for host in debian.hosts}) == 3
    (install,) = commands("README.md", "## Set up a cluster")
    assert [install] == commands("docs/tutorial.md", "## 1. Set up the nodes")
    unpack = commands("docs/operations.md", "## Installing")[2]
    # db3 has no internet and gets one file.
    db3.do("rm -r /var/lib/apt/lists /var/cache/apt; mkdir /srv/new; cp polity.tar /srv/new")
    ways = (install, install, f"cd /srv/new; {unpack}")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host, way: host.do(way, timeout_s=_INSTALLS_S), debian.hosts, ways))
    for host in debian.hosts:
        assert host.run("systemctl is-active serf polity").stdout == "inactive\ninactive\n"
    check_serfs_own_error(db1)
    type_in(debian, steps("README.md", "Set up a cluster"))
    # The tutorial repeats the commands of the README, and its `init` then finds a founded polity.
    (host, command, _), *joins = steps("docs/tutorial.md", "1. Set up the nodes")
    type_in(debian, [(host, command, []), *joins])
    follow_tutorial(debian)
    type_in(debian, steps("docs/elections.md", "From a shell"))
    on_all(debian, "polity doctor")
    db3.do("polity run backup --slot '0 3 * * *' -- true")  # with the bundled cronsim
    assert "see `polity --help`" in db3.run("polity bogus").stderr  # with Debian's click
    logged = db1.do("journalctl --unit polity --priority info..info --output cat")
    assert re.search(r"^[\dT:-]+ polity agent: voting as db1 ", logged, re.MULTILINE), logged
    check_units(db1)
    check_log_filter(db1)
    db2.install("/etc/polity/polity.toml", '[http]\nlisten = "127.0.0.1:7380"\n')

    # An upgrade restarts a running agent, and a removal leaves the ledger.
    old = db2.property("polity", "MainPID")
    db2.do("dpkg --install polity_*.deb")
    assert db2.property("polity", "MainPID") not in (old, "0")
    check = "import urllib.request as u; print(u.urlopen('http://127.0.0.1:7380/health').status)"
    wait_for(lambda: db2.run(f'python3 -c "{check}"').stdout == "200\n", 30, "an answer by Debian's h11")
    db3.do("\n".join(line for _, line in next(recipe("Removing polity"))))
    left = db3.do("find /etc /usr /var -name '*polity*' -not -path '/var/lib/polity/*'").splitlines()
    assert left == ["/var/lib/polity"]
    assert db3.do("ls /var/lib/polity/*.ledger") == "/var/lib/polity/polity@db3.ledger\n"


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.parametrize("debian", ["bookworm"], indirect=True)
def test_the_package_upgrades_the_last_one_while_a_service_runs(debian: Site, tmp_path: Path) -> None:
    db1, db2, db3 = debian.hosts
    run("git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, old := tmp_path / "old")
    run("git", "-C", old, "checkout", "--quiet", BEFORE_PINS)
    run(old / "scripts/package", debian.shared / "old")
    for host in debian.hosts:
        host.do("apt-get install -y ./old/polity_*.deb", timeout_s=_INSTALLS_S)
    type_in(debian, steps("README.md", "Set up a cluster"))
    for host in (db1, db2):
        host.install("/etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n")
        host.do("polity service add web")
    db3.do("polity elect primary")
    server = db1.property("web", "MainPID")
    assert server != "0"

    (upgrade,) = commands("docs/upgrading.md", "# Upgrading")
    (restart,) = commands("docs/upgrading.md", "## From 0.1.0")
    for host in debian.hosts:
        before, agent = host.do(_VERSION), host.property("polity", "MainPID")
        host.do(upgrade, timeout_s=_INSTALLS_S)
        host.do(f"dpkg --compare-versions {host.do(_VERSION)} gt {before}")
        assert host.property("polity", "MainPID") not in (agent, "0")
    wait_for(lambda: "web on db1 is too old" in db3.run("polity status").stdout, 60, "the old holder's name")
    assert [host.property("web", "MainPID") for host in (db1, db2)] == [server, "0"]
    assert db1.do("polity who primary") == "db3 holds primary (term 1)\n"

    for host, other in ((db1, db2), (db2, db1)):
        host.do(restart, timeout_s=120)
        assert [it.property("web", "ActiveState") for it in (host, other)] == ["inactive", "active"]
    wait_for(lambda: not db3.run("polity status --strict").returncode, 60, "a green status")
