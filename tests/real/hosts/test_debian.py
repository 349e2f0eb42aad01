"""The package on three new Debian machines: installed, used and removed by the commands of the manual."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.hosts.debian import commands
from tests.real.hosts.debian import debian as debian
from tests.real.hosts.hosts import on_all, wait_for
from tests.real.hosts.machine import Host, Site
from tests.real.hosts.package import BUNDLE, PYTHON
from tests.real.hosts.page import recipe
from tests.real.hosts.tutorial import follow_tutorial, steps, type_in

_INSTALLS_S = 300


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
    wait_for(
        lambda: "configuration was reloaded" in host.do("journalctl --unit polity"),
        30,
        "the agent to log the reload",
    )


def check_log_filter(host: Host) -> None:
    """Serf's error about a client that left early stays out of the journal, if systemd can filter."""
    token = "--property=EnvironmentFile=/etc/serf/polity.env"
    host.do(f"systemd-run --unit=monitor {token} sh -c 'serf monitor -log-level=err >/run/errors'")

    def is_reported() -> bool:
        host.run("set -a; . /etc/serf/polity.env; timeout -s KILL 0.5 serf query -timeout 1s nothing")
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
    assert [install] == commands("docs/getting-started/tutorial.md", "## 1. Set up the nodes")
    unpack = commands("docs/operations/install.md", "## Installing")[2]
    # db3 has no internet and gets one file.
    db3.do("rm -r /var/lib/apt/lists /var/cache/apt; mkdir /srv/new; cp polity.tar /srv/new")
    ways = (install, install, f"cd /srv/new; {unpack}")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host, way: host.do(way, timeout_s=_INSTALLS_S), debian.hosts, ways))
    for host in debian.hosts:
        assert host.run("systemctl is-active serf polity").stdout == "inactive\ninactive\n"
        assert host.run("command -v python3").returncode
    check_serfs_own_error(db1)
    type_in(debian, steps("README.md", "Set up a cluster"))
    # The tutorial repeats the commands of the README, and its `init` then finds a bootstrapped polity.
    (host, command, _), *joins = steps("docs/getting-started/tutorial.md", "1. Set up the nodes")
    type_in(debian, [(host, command, []), *joins])
    follow_tutorial(debian)
    type_in(debian, steps("docs/guides/elections.md", "From a shell"))
    on_all(debian, "polity doctor")
    db3.do("polity run backup --slot '0 3 * * *' -- true")
    # Debian's libraries have every symbol that the extension modules need.
    db3.do(f"LD_BIND_NOW=1 LD_PRELOAD=$(find /{BUNDLE} -name '*.so' | tr '\\n' :) {PYTHON} -V 2>/tmp/errors")
    assert db3.read("/tmp/errors") == ""
    assert "see `polity --help`" in db3.run("polity bogus").stderr
    logged = db1.do("journalctl --unit polity --priority info..info --output cat")
    assert re.search(r"^[\dT:-]+ polity agent: voting as db1 ", logged, re.MULTILINE), logged
    check_units(db1)
    check_log_filter(db1)
    db2.install("/etc/polity/polity.toml", '[http]\nlisten = "127.0.0.1:7380"\n')

    # An upgrade restarts a running agent, and a removal leaves the ledger.
    old = db2.property("polity", "MainPID")
    db2.do("dpkg --install polity_*.deb", timeout_s=_INSTALLS_S)
    assert db2.property("polity", "MainPID") not in (old, "0")
    check = "import urllib.request as u; print(u.urlopen('http://127.0.0.1:7380/health').status)"
    wait_for(lambda: db2.run(f'{PYTHON} -c "{check}"').stdout == "200\n", 30, "the health check")
    db3.do("\n".join(line for _, line in next(recipe("Removing polity"))))
    left = db3.do("find /etc /usr /var -name '*polity*' -not -path '/var/lib/polity/*'").splitlines()
    assert left == ["/var/lib/polity"]
    assert db3.do("ls /var/lib/polity/*.ledger") == "/var/lib/polity/polity@db3.ledger\n"
