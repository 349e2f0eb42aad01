"""Shuts down hosts with systemd, while a service needs longer than its lease to save its data.

`tests/proofs/simulation/runs/test_shutdowns.py` has many more orders and faults.
"""

import pytest

from polity_cli.core.consensus import endings
from polity_cli.roles.run import reasons
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import UNITS, install, logged, logs, pid, running, wait_until_standing_by
from tests.support.releases import LATEST, exported

pytestmark = pytest.mark.slow
WAITS = "its shutdown waits for"
SERVER = """#!/bin/sh
trap 'rm /run/serving; sleep 10 && echo $(hostname) saved >>/run/shared/store.log; exit' TERM
touch /run/serving
sleep infinity & wait
"""
"""A kill can reach `sleep` before the shell, which must then not report that it has saved."""
UNIT = f"[Service]\nExecStartPre={logs('started')}\nExecStart=/etc/store\nKillMode=mixed\n"
HEALTH = "--health-cmd 'test -e /run/serving' --health-interval 1 --health-retries 2 --health-start-period 1"


@pytest.fixture
def site(new_site):
    made = new_site()
    set_up(made)
    install(made, "store.service", UNIT)
    for host in made.hosts:
        host.install("/etc/store", SERVER, mode=0o755)
    yield made
    made.stop()


def add_store(site, options=""):
    for host in site.hosts[:2]:
        host.do(f"polity service add store --lease 6 {options}")
    wait_until_standing_by(site.hosts[1], "store")


def begin_shutdown(*hosts):
    for host in hosts:
        host.do("systemctl start --no-block --job-mode=replace-irreversibly shutdown.target")


def power_off(site, *hosts):
    for host in hosts:
        wait_for(lambda host=host: not host.property("shutdown.target", "Job"), 120, "the shutdown")
        site.pull_plug(host)


def power_on(site):
    for host in site.hosts:
        if not host.is_on:
            site.plug_in(host)
    return running(site, "store")


def wait_for_log(host, text):
    def log():
        return host.run("polity log store").stdout

    wait_for(lambda: text in log(), 60, f"{text!r} in the log", seen=lambda: log() + host.log())


def test_the_service_saves_its_data_when_all_nodes_shut_down_together(site):
    add_store(site, HEALTH)
    begin_shutdown(*site.hosts)
    power_off(site, *site.hosts)
    assert logged(site, "store") == ["db1 started", "db1 saved"]
    log = power_on(site).do("polity log store")
    assert endings.SHUTDOWN in log
    assert "killed" not in log


@pytest.mark.alone  # there is no quorum while db3's agent restarts, so that must take less than the lease
@pytest.mark.release
@pytest.mark.parametrize("options", ["", "--ip 10.0.0.100/24 --fence manual"])
def test_only_the_voter_that_the_quorum_needs_waits_for_the_service(site, options):
    db1, db2, db3 = site.hosts
    add_store(site, options)
    server = pid(db1, "store")
    begin_shutdown(db2)
    wait_for(lambda: not db2.property("shutdown.target", "Job"), 60, "the shutdown")
    assert WAITS not in db2.do("journalctl -u polity")
    power_off(site, db2)
    db3.install(f"{UNITS}/polity.service.d/short.conf", "[Service]\nTimeoutStopSec=5\n")
    db3.confine_agent()
    db3.do("systemctl daemon-reload; systemctl restart polity")
    assert db1.property("store", "ActiveState") == "active"
    assert pid(db1, "store") == server

    begin_shutdown(db3)
    wait_for(lambda: WAITS in db3.property("polity", "StatusText"), 60, "the voter to wait")
    power_off(site, db3)
    assert logged(site, "store") == ["db1 started", "db1 saved"]
    wait_for_log(power_on(site), reasons.QUORUM_SHUTDOWN)


@pytest.mark.release
def test_a_standby_takes_over_only_after_its_shutdown_is_cancelled(site):
    db1, db2, _ = site.hosts
    add_store(site)
    db2.do("systemd-run -p After=polity-service@store.service -p ExecStop='sleep 600' sleep infinity")
    begin_shutdown(db2)
    db1.do("systemctl stop store")
    wait_for_log(db1, endings.BY_OPERATOR)
    assert "the node is shutting down" in db1.run("polity status").stdout
    assert "db2" not in db1.do("polity log store")
    db2.do("systemctl cancel")
    assert running(site, "store") is db2


@pytest.mark.release
@pytest.mark.parametrize("killer", ["polity", "systemd", "last resort"])
def test_a_kill_is_in_the_log_after_the_next_boot(site, killer):
    db1, db2, db3 = site.hosts
    if killer == "systemd":
        install(site, "store.service", f"{UNIT}TimeoutStopSec=1\n")
    add_store(site)
    if killer == "last resort":
        db1.do("systemctl kill --signal=KILL polity-service@store")
        wait_for_log(db3, reasons.WORK_KILLED)
    site.pull_plug(db2)
    site.pull_plug(db3)
    db1.do("systemctl stop polity")
    begin_shutdown(db1)
    power_off(site, db1)
    assert "db1 saved" not in logged(site, "store")
    power_on(site)
    wait_for_log(db3, reasons.WORK_KILLED)


@pytest.mark.release
@pytest.mark.parametrize("old", [0, 2], ids=["holder", "voter"])
def test_a_node_of_the_latest_release_shuts_down_with_the_others(site, old):
    source = exported(LATEST, site.shared)
    for unit in ("polity", "polity-service@store"):
        site.hosts[old].install(
            f"{UNITS}/{unit}.service.d/old.conf", f"[Service]\nEnvironment=PYTHONPATH={source}\n"
        )
    site.hosts[old].do("systemctl daemon-reload; systemctl restart polity")
    add_store(site)
    begin_shutdown(*site.hosts)
    power_off(site, *site.hosts)
    assert logged(site, "store") == ["db1 started", "db1 saved"]
    power_on(site)


@pytest.mark.release
@pytest.mark.timeout(300)
@pytest.mark.parametrize("target", ["reboot", "poweroff"])
def test_only_a_rebooting_voter_leaves_while_another_is_still_stopping_its_units(site, target):
    db1, db2, db3 = site.hosts
    add_store(site)
    db2.do("systemd-run -u slow -p After=polity.service -p ExecStop='sleep 600' sleep infinity")
    db3.install(
        f"{UNITS}/{target}.target",
        "[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\nAfter=shutdown.target\n",
    )
    begin_shutdown(db2)
    wait_for(lambda: not db2.property("polity-service@store", "Job"), 60, "the standby to stop")
    db3.do(f"systemctl start --no-block --job-mode=replace-irreversibly {target}.target")
    if target == "reboot":
        power_off(site, db3)
        assert db1.property("store", "ActiveState") == "active"
        db2.do("systemctl kill slow")
        power_off(site, db2)
    else:
        wait_for(lambda: "db1 saved" in logged(site, "store"), 60, "the service to stop")
        assert WAITS in db3.property("polity", "StatusText")
    assert logged(site, "store") == ["db1 started", "db1 saved"]
