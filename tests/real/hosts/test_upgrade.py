"""The package replaces that of an earlier release on Debian machines, node by node, and stops no service."""

import socket
from contextlib import ExitStack

import pytest

from polity_cli import __version__
from tests.real.hosts import fake_watchdog
from tests.real.hosts.debian import commands
from tests.real.hosts.debian import debian as debian
from tests.real.hosts.hosts import wait_for
from tests.real.hosts.machine import ROOT
from tests.real.hosts.package import run
from tests.real.hosts.services import install, pid, running, wait_until_standing_by
from tests.real.hosts.tutorial import steps, type_in
from tests.support.releases import BEFORE_PINS, LATEST

pytestmark = [
    pytest.mark.release,
    pytest.mark.timeout(1800),  # each test builds a Debian system and two packages
    pytest.mark.parametrize("debian", ["bookworm"], indirect=True),
]
INSTALLS_S = 300
VERSION = "dpkg-query --show --showformat '${Version}' polity"
ADDRESS = "10.0.0.100"
SERVER = """import socket
client, _ = socket.create_server(("", 7000)).accept()
while data := client.recv(1):
    client.send(data)
"""
WORK = "echo $POLITY_ROLE $POLITY_NODE >>/run/shared/starts; until test -e /run/shared/done; do sleep 1; done"
JOB, LOCK = "polity job run batch", "polity run migration --lease 20 -- work"


def set_up_release(site, commit, source):
    """Build the package of this commit in the folder `source`, and follow the README with it."""
    run("git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, source)
    run("git", "-C", source, "checkout", "--quiet", commit)
    run(source / "scripts/package", site.shared / "old")
    for host in site.hosts:
        host.do("apt-get install -y ./old/polity_*.deb", timeout_s=INSTALLS_S)
    type_in(site, steps("README.md", "Set up a cluster"))


def wait_until_fed(host):
    before = host.read(fake_watchdog.FED)
    wait_for(lambda: host.read(fake_watchdog.FED) not in ("", None, before), 30, "the watchdog to be fed")


def test_a_service_a_job_and_a_lock_of_the_latest_release_keep_running(debian, tmp_path):
    db1, db2, db3 = debian.hosts
    set_up_release(debian, LATEST, tmp_path / "old")
    (debian.shared / "server.py").write_text(SERVER)
    install(debian, "web.service", "[Service]\nExecStart=python3 /run/shared/server.py\n")
    for host in (db1, db2):
        fake_watchdog.install_on_debian(host)
        host.do(f"polity service add web --ip {ADDRESS}/24 --fence watchdog --timeout 60")
    for host in debian.hosts:
        host.install("/usr/local/bin/work", f"#!/bin/sh\n{WORK}\n", mode=0o755)
        host.do("polity job add batch --at '0 0 29 2 *' --env WORD=s3cret -- work")
    (starts := debian.shared / "starts").touch()

    def started():
        return sorted(starts.read_text().splitlines())

    (upgrade,) = commands("docs/operations/upgrading.md", "# Upgrading")
    server = pid(db1, "web")
    watchdog_unit = db1.do("systemctl cat polity-watchdog")
    with debian.client.inside():
        connection = socket.create_connection((ADDRESS, 7000), 30)
    with connection, ExitStack() as stack:
        job = stack.enter_context(db2.start(JOB.split()))
        lock = stack.enter_context(db3.start(LOCK.split()))
        stack.callback((debian.shared / "done").touch)
        wait_for(
            lambda: started() == ["batch db2", "migration db3"], 60, "the job and the lock", seen=started
        )
        for host in debian.hosts:
            host.do(upgrade, timeout_s=INSTALLS_S)
            assert host.do("polity --version") == f"polity {__version__}\n"
            assert "s3cret" not in host.do("systemctl cat polity-job@batch polity-job-manual@batch")
            assert "--env WORD=s3cret" in host.do("polity export")
            db3.do(f"polity elect after-{host.name} --timeout 60")
            connection.sendall(b"?")
            assert connection.recv(1) == b"?"
            assert [db1.run(it).returncode for it in (JOB, LOCK)] == [3, 3]
            wait_until_fed(db1)
        # This run waits for longer than a lease, so the old holder must renew with the new agents.
        assert db1.run("polity run migration --wait-for 21 -- work").returncode == 3
        # A supervisor of another version than its agent is a warning.
        wait_for(lambda: not db3.run("polity status --strict").returncode, 60, "a status without warnings")
        assert pid(db1, "web") == server
        assert "db1 holds web (term 1)" in db3.do("polity who web")
        assert db1.do("systemctl cat polity-watchdog") == watchdog_unit

        wait_until_standing_by(db2, "web")
        db3.do("polity transfer web --to db2")
        assert running(debian, "web", not_on=db1) is db2
        wait_until_fed(db2)
        assert [it.poll() for it in (job, lock)] == [None, None]
        (debian.shared / "done").touch()
        assert [it.wait(60) for it in (job, lock)] == [0, 0]

    db1.do(f"{JOB}; {LOCK}")
    assert started() == ["batch db1", "batch db2", "migration db1", "migration db3"]


def test_a_supervisor_that_cannot_replace_itself_keeps_its_service_until_a_drain(debian, tmp_path):
    db1, db2, db3 = debian.hosts
    set_up_release(debian, BEFORE_PINS, tmp_path / "old")
    for host in (db1, db2):
        host.install("/etc/systemd/system/web.service", "[Service]\nExecStart=sleep infinity\n")
        host.do("polity service add web")
    db3.do("polity elect primary")
    server = db1.property("web", "MainPID")
    assert server != "0"

    (upgrade,) = commands("docs/operations/upgrading.md", "# Upgrading")
    (restart,) = commands("CHANGELOG.md", "### Upgrading from 0.1.0")
    for host in debian.hosts:
        before, agent = host.do(VERSION), host.property("polity", "MainPID")
        host.do(upgrade, timeout_s=INSTALLS_S)
        host.do(f"dpkg --compare-versions {host.do(VERSION)} gt {before}")
        assert host.property("polity", "MainPID") not in (agent, "0")
    wait_for(lambda: "web on db1 is too old" in db3.run("polity status").stdout, 60, "the old holder's name")
    assert [host.property("web", "MainPID") for host in (db1, db2)] == [server, "0"]
    assert db1.do("polity who primary") == "db3 holds primary (term 1)\n"

    for host, other in ((db1, db2), (db2, db1)):
        host.do(restart, timeout_s=120)
        assert [it.property("web", "ActiveState") for it in (host, other)] == ["inactive", "active"]
    wait_for(lambda: not db3.run("polity status --strict").returncode, 60, "a green status")
