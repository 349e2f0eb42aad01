"""Restores and stops of bound units, on one host with systemd."""

import time

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.machine import Site, obstacle
from tests.real.hosts.services import SLEEPS, answer
from tests.support.needs import demand

pytestmark = pytest.mark.slow

LIKE_JAVA = """ExecStart=sh -c 'trap "exit 143" TERM; sleep infinity & wait'"""
BOUND_UNITS = {
    "java": LIKE_JAVA,
    "starting": f"Type=notify\nTimeoutStartSec=infinity\n{LIKE_JAVA}",
    "deaf": """TimeoutStopSec=1\nExecStart=sh -c 'trap "" TERM; sleep infinity'""",
    "restarting": "Restart=always\nRestartSec=1h\nExecStart=sleep 0.5",
    "oneshot": "Type=oneshot\nRemainAfterExit=yes\nExecStart=true\nExecStop=test -e /run/may-stop",
}


@pytest.fixture(scope="module")
def site():
    demand(obstacle())
    with Site(1) as site:
        set_up(site, "--expect=1")
        yield site


def install(host, name, text):
    host.install(f"/etc/systemd/system/{name}", text)


def is_active(host, unit):
    return host.property(unit, "ActiveState") == "active"


def test_stopping_bound_units_keeps_the_role_but_a_crash_does_not(site):
    host = site["db1"]
    names = " ".join(f"{name}.service" for name in BOUND_UNITS)
    install(host, "main.service", f"[Unit]\nWants={names}\n{SLEEPS}")
    for name, settings in BOUND_UNITS.items():
        install(
            host,
            f"{name}.service",
            f"[Unit]\nBindsTo=main.service\nAfter=main.service\n[Service]\n{settings}\n",
        )
    host.do("polity service add main --timeout 3")
    wait_for(
        lambda: host.property("restarting", "SubState") == "auto-restart", 60, "the units", seen=host.log
    )
    pid = host.property("main", "MainPID")

    host.do(f"systemctl stop {names}")
    time.sleep(3)
    assert host.property("main", "MainPID") == pid, host.log()

    host.do("touch /run/may-stop; systemctl start java; systemctl kill --signal=KILL java")
    wait_for(lambda: "java.service has failed" in host.do("polity log main"), 60, "the crash", seen=host.log)


def test_a_bound_unit_that_announces_its_stop_and_fails_has_crashed(site):
    host = site["db1"]
    program = (
        "systemd-notify --ready; until rm /run/fatal 2>/dev/null; do sleep 0.2; done; "
        "systemd-notify STOPPING=1; exit 1"
    )
    install(host, "front.service", f"[Unit]\nWants=fatal.service\n{SLEEPS}")
    install(
        host,
        "fatal.service",
        "[Unit]\nBindsTo=front.service\nAfter=front.service\n"
        f"[Service]\nType=notify\nNotifyAccess=all\nExecStart=sh -c '{program}'\n",
    )
    host.do("polity service add front")
    wait_for(lambda: is_active(host, "fatal"), 60, "the bound unit", seen=host.log)

    host.do("touch /run/fatal")
    wait_for(
        lambda: "fatal.service has failed" in host.do("polity log front"), 60, "the crash", seen=host.log
    )


def test_other_units_can_start_a_pinned_service_unless_the_no_start_option_is_set(site):
    host = site["db1"]
    install(host, "db.service", SLEEPS)
    install(host, "app.service", f"[Unit]\nWants=db.service\n{SLEEPS}")
    assert "app.service can start db.service" in host.do("systemctl start app; polity service add db 2>&1")
    assert "app.service can start" in host.do("polity job add copy --at '0 3 29 2 *' --with db -- true 2>&1")
    refused = host.run("polity pin db --no-start")
    assert refused.returncode == 3
    assert "polity pause db" in refused.stderr

    assert "app.service can start db" in host.do("polity pause db; polity pin db 2>&1")
    host.do("systemctl start db")
    assert is_active(host, "db")
    assert host.run("polity pin db --no-start").returncode == 3

    host.do("systemctl stop db")
    assert answer(host, "pin db --no-start")["no_start"] == ["db"]
    assert "db stays pinned" in host.do("polity unpin --all 2>&1")
    assert host.run("polity resume db").returncode == 3
    host.do("systemctl restart app; systemctl start db")
    assert "blocks all starts" in host.run("polity status").stdout
    assert not is_active(host, "db")

    assert "paused again" in host.do("polity unpin db")
    host.do("polity resume db")
    wait_for(lambda: is_active(host, "db"), 60, "the server", seen=host.log)


COLD_BACKUP = """#!/bin/sh -e
polity pin store
trap 'polity unpin store && systemctl start store' EXIT
systemctl stop store
polity pin store --no-start
systemctl restart reader
systemctl show --value -p ActiveState store >/run/during-backup
"""


@pytest.mark.release
def test_a_cold_backup_can_block_starts_from_its_job(site):
    host = site["db1"]
    install(host, "store.service", SLEEPS)
    install(host, "reader.service", f"[Unit]\nWants=store.service\nAfter=store.service\n{SLEEPS}")
    host.install("/usr/local/bin/cold-backup", COLD_BACKUP, mode=0o755)
    host.do("polity service add store")
    host.do("polity job add cold --at '0 3 29 2 *' --with store -- /usr/local/bin/cold-backup")
    host.do("polity job run cold", timeout_s=120)
    assert host.read("/run/during-backup") == "inactive\n"
    assert is_active(host, "store")
    assert answer(host, "who store")["term"] == 1


def test_unpin_shows_how_to_start_a_service_that_stays_down_for_a_job(site):
    host = site["db1"]
    name = "web"
    install(host, f"{name}.service", SLEEPS)
    host.do(f"polity service add {name}")
    host.do(f"polity pin {name}; systemctl stop {name}")
    assert answer(host, f"unpin {name}")["warnings"] == []
    wait_for(lambda: is_active(host, name), 60, "the server", seen=host.log)

    host.do(f"polity job add {name}-job --at @yearly --with {name} --shell 'touch /run/{name}; sleep 999'")
    host.do(f"systemctl start --no-block polity-job-manual@{name}-job")
    wait_for(lambda: host.run(f"test -e /run/{name}").returncode == 0, 60, "the job", seen=host.log)
    host.do(f"polity pin {name}")
    assert answer(host, f"unpin {name}")["warnings"] == []

    host.do(f"polity pin {name}; systemctl stop {name}")
    output = host.do(f"polity unpin {name} 2>&1")
    assert f"{name} is still down on db1" in output
    assert not is_active(host, name)
    host.do(output.split("`")[1])
    assert is_active(host, name)
