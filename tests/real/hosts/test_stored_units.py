"""The units of any release work with today's code, even if a boot comes before `polity upgrade`."""

import re
from glob import glob

import pytest

from tests.real.hosts import fake_watchdog
from tests.real.hosts.hosts import install_unit, wait_for
from tests.real.hosts.machine import ROOT
from tests.real.hosts.services import SLEEPS, UNITS, install, running
from tests.support.releases import LATEST, RELEASES, V0_11_0, exported

ONLY_SERVICES = "a8c065f"
"""The first snapshot with managed services. It has no jobs and no fences."""
OLDER = RELEASES[RELEASES.index(ONLY_SERVICES) : -1]
WITH_ENV = RELEASES[RELEASES.index(V0_11_0) :]
VERSIONS = [
    pytest.param(None, id="today", marks=pytest.mark.slow),
    pytest.param(LATEST, marks=pytest.mark.slow),
    *(pytest.param(commit, marks=pytest.mark.release) for commit in OLDER),
]
USE_RELEASE = f"{UNITS}/service.d/release.conf"
FAKE_OWNER = f"{UNITS}/polity-watchdog.service.d/fake.conf"


@pytest.mark.skipif(
    bool(glob("/dev/watchdog*")), reason="the real owner must not find this machine's watchdog"
)
@pytest.mark.parametrize("commit", VERSIONS)
def test_the_stored_units_of_a_service_a_job_and_the_watchdog_work_after_a_boot(site_of, commit):
    site = site_of(1)
    (host,) = site.hosts
    source = exported(commit, site.shared) if commit else ROOT
    has_all = commit != ONLY_SERVICES

    def by_release(line):
        host.do(f"PYTHONPATH={source} polity {line}", timeout_s=120)

    host.install(USE_RELEASE, f"[Service]\nEnvironment=PYTHONPATH={source}\n")
    fake_watchdog.install(host)
    host.do(f"echo UnsetEnvironment=PYTHONPATH >>{FAKE_OWNER}")
    install(site, "web.service", SLEEPS)
    install(site, "db.service", SLEEPS)
    install_unit(site)
    by_release("init --expect 1")
    by_release("service add web --role shop --lease 5")
    if has_all:
        by_release("service add db --ip 10.0.0.100/24 --fence watchdog --stop-timeout 20 --lease 5")
        task = "-- touch '/tmp/a b'"
        if commit is None or commit in WITH_ENV:
            task = """--env 'NAME=a b' --shell 'touch "/tmp/$NAME"'"""
        by_release(f"job add backup --at '0 0 29 2 *' --user nobody --retries 1 {task}")
        host.install(FAKE_OWNER, "[Service]\nPrivateDevices=yes\n")
    reloads = re.findall(r"^ExecReload=(.*)", host.do(f"cat {UNITS}/polity-service@*.service"), re.MULTILINE)

    host.do(f"rm {USE_RELEASE}")
    site.pull_plug(host)
    site.plug_in(host)

    running(site, "web")
    assert "db1 holds shop" in host.do("polity who shop")
    if has_all:
        # The supervisor of db gets this answer from the owner that the stored command line has started.
        answer = "no usable watchdog device: the kernel lists no"
        seen = lambda: host.run("polity status --all").stdout  # noqa: E731
        wait_for(lambda: answer in seen(), 60, "the watchdog's owner to answer", seen=seen)
        host.do("chmod 1777 /tmp; systemctl start polity-job-manual@backup; test -e '/tmp/a b'")
        (by_timer,) = re.findall(r"\nExecStart=(.*)", host.read(f"{UNITS}/polity-job@backup.service"))
        host.do(by_timer)
    for line in reloads:
        host.do(line)
    if commit is None:
        assert "polity_cli." not in host.do(f"cat {UNITS}/polity-*.service"), "a unit names a module"
