"""The latest release is upgraded node by node, by Debian's package, pip or pipx, and keeps working."""

import shutil
import socket
from contextlib import ExitStack

import pytest

from polity_cli import __version__
from tests.real.hosts import fake_watchdog
from tests.real.hosts.debian import commands
from tests.real.hosts.debian import debian as debian
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.old_releases import INSTALLS_S, set_up_release
from tests.real.hosts.package import with_another_python
from tests.real.hosts.services import install, pid, running, wait_until_standing_by
from tests.real.hosts.sources import offer_sources, upgrade_step
from tests.support.needs import demand
from tests.support.releases import LATEST

pytestmark = [pytest.mark.release, pytest.mark.timeout(1800)]  # the tests build and download packages
PIPX = "export PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin"
ADDRESS = "10.0.0.100"
SERVER = """use IO::Socket::INET;
my $client = IO::Socket::INET->new(LocalPort => 7000, Listen => 1, ReuseAddr => 1)->accept;
while (sysread $client, my $data, 1) { syswrite $client, $data }
"""
"""An echo server. A fresh Debian has Perl, but no Python."""
WORK = "echo $POLITY_ROLE $POLITY_NODE >>/run/shared/starts; until test -e /run/shared/done; do sleep 1; done"
JOB, LOCK = "polity job run batch", "polity run migration --lease 20 -- work"


@pytest.mark.parametrize("debian", ["bookworm"], indirect=True)
def test_a_service_a_job_and_a_lock_keep_running_with_the_debian_package(debian, package, tmp_path):
    set_up_release(debian, LATEST, tmp_path / "old")
    (upgrade,) = commands("docs/operations/upgrading.md", "# Upgrading")
    check_upgrade(debian, upgrade)
    check_reboot(debian)
    check_later_python(debian, with_another_python(package, tmp_path))


def test_a_service_a_job_and_a_lock_keep_running_with_pipx(site_of):
    demand(None if shutil.which("pipx") else "there is no `pipx` here; install Debian's package")
    site = site_of(3)
    offer_sources(site)
    for host in site.hosts:
        host.do(f"{PIPX}; cd /run/shared/old; pipx install --python python3.15 .", timeout_s=INSTALLS_S)
    set_up(site)
    step = upgrade_step("With pipx", r"\$ ")[0].replace("polity agent --install", "polity upgrade")
    upgrade = f"{PIPX}; cd /run/shared/new; {step} && polity voters --ready --wait"
    check_upgrade(site, upgrade)


def test_a_service_a_job_and_a_lock_keep_running_with_pip(site_of):
    site = site_of(3)
    offer_sources(site)
    (first,) = [line for line in commands("docs/operations/install.md", "## Installing") if "venv" in line]
    for host in site.hosts:
        host.do(f"cd /run/shared/old; {first}", timeout_s=INSTALLS_S)
    set_up(site)
    (step,) = upgrade_step("With pip", "# ")
    check_upgrade(site, f"cd /run/shared/new; {step} && polity voters --ready --wait")


def wait_until_fed(host):
    before = host.read(fake_watchdog.FED)
    wait_for(lambda: host.read(fake_watchdog.FED) not in ("", None, before), 30, "the watchdog to be fed")


def check_upgrade(site, upgrade):
    """Start work with the installed release, and run the shell command `upgrade` on one host at a time."""
    db1, db2, db3 = site.hosts
    assert db1.do("polity --version") != f"polity {__version__}\n"
    (site.shared / "server.pl").write_text(SERVER)
    install(site, "web.service", "[Service]\nExecStart=perl /run/shared/server.pl\n")
    for host in (db1, db2):
        fake_watchdog.install_without_tests(host)
        host.do(f"polity service add web --ip {ADDRESS}/24 --fence watchdog --timeout 60")
    for host in site.hosts:
        host.install("/usr/local/bin/work", f"#!/bin/sh\n{WORK}\n", mode=0o755)
        host.do("polity job add batch --at '0 0 29 2 *' --env WORD=s3cret -- work")
    (starts := site.shared / "starts").touch()

    def started():
        return sorted(starts.read_text().splitlines())

    server = pid(db1, "web")
    armed_owner, idle_owner = pid(db1, "polity-watchdog"), pid(db2, "polity-watchdog")
    with site.client.inside():
        connection = socket.create_connection((ADDRESS, 7000), 30)
    with connection, ExitStack() as stack:
        job = stack.enter_context(db2.start(JOB.split()))
        lock = stack.enter_context(db3.start(LOCK.split()))
        stack.callback((site.shared / "done").touch)
        wait_for(
            lambda: started() == ["batch db2", "migration db3"], 60, "the job and the lock", seen=started
        )
        for host in site.hosts:
            host.do(upgrade, timeout_s=INSTALLS_S)
            assert host.do("polity --version") == f"polity {__version__}\n"
            assert "s3cret" not in host.do("systemctl cat polity-job@batch polity-job-manual@batch")
            assert "POLITY_ENV_WORD=s3cret" in host.do("polity export")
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
        assert "service own-watchdog" in db1.do("systemctl cat polity-watchdog")
        assert pid(db1, "polity-watchdog") == armed_owner
        assert pid(db2, "polity-watchdog") != idle_owner
        assert db2.property("polity-watchdog", "NRestarts") == "1"

        wait_until_standing_by(db2, "web")
        db3.do("polity transfer web --to db2")
        assert running(site, "web", not_on=db1) is db2
        wait_until_fed(db2)
        assert [it.poll() for it in (job, lock)] == [None, None]
        (site.shared / "done").touch()
        assert [it.wait(60) for it in (job, lock)] == [0, 0]

    db1.do(f"{JOB}; {LOCK}")
    assert started() == ["batch db1", "batch db2", "migration db1", "migration db3"]


def check_reboot(site):
    """db1, whose watchdog was armed during the upgrade, boots and takes the service back."""
    db1, _, db3 = site.hosts
    assert "ExecStart=/usr/bin/polity service" in db1.read("/etc/systemd/system/polity-watchdog.service")
    db1.run("reboot")
    db1.wait_until_gone()
    site.pull_plug(db1)
    site.plug_in(db1)
    db3.do("polity voters --ready --wait --timeout 120", timeout_s=150)
    wait_until_standing_by(db1, "web")
    db3.do("polity transfer web --to db1")
    wait_until_fed(db1)
    assert db1.property("polity-watchdog", "NRestarts") == "0"
    assert "Error" not in db1.do("journalctl --boot --unit serf --grep polity_cli || true")
    wait_for(lambda: not db3.run("polity status --strict").returncode, 60, "a status without warnings")


def check_later_python(site, later):
    """A lock and those that wait for it outlive a package with another Python."""
    db1, _, db3 = site.hosts
    shutil.copy(later, site.shared)
    (done := site.shared / "done").unlink()
    (starts := site.shared / "starts").write_text("")
    server = pid(db1, "web")
    with ExitStack() as stack:
        locks = [stack.enter_context(db3.start(LOCK.split()))]
        stack.callback(done.touch)
        wait_for(starts.read_text, 60, "the lock")
        waiter = LOCK.replace(" -- ", " --wait-for 900 -- ").split()
        locks += [stack.enter_context(host.start(waiter)) for host in site.hosts]
        stack.callback(done.touch)
        for host in site.hosts:
            host.do("dpkg --install later.deb; polity voters --ready --wait", timeout_s=INSTALLS_S)
        assert [it.poll() for it in locks] == [None] * 4
        done.touch()
        assert [it.wait(120) for it in locks] == [0] * 4, [it.stdout.read() for it in locks]
    assert len(starts.read_text().splitlines()) == 4
    assert pid(db1, "web") == server
