"""Supervisors of the latest release replace themselves by the current one, on hosts with systemd.

The fixture brings each role into another state, and then upgrades all at once.
"""

import socket
from contextlib import ExitStack

import pytest

from tests.real.hosts import fake_watchdog
from tests.real.hosts.fake_watchdog import FED
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import (
    SLEEPS,
    active,
    answer,
    install,
    is_mounted,
    running,
    wait_until_standing_by,
)
from tests.support.releases import LATEST, exported

pytestmark = pytest.mark.slow
SERVERS = {"plain": ("10.0.0.130", 7000), "pinned": ("10.0.0.131", 7000), "fenced": ("10.0.0.132", 7000)}
ECHO = """import socket, sys
server = socket.create_server((sys.argv[1], int(sys.argv[2])))
while True:
    client, _ = server.accept()
    while data := client.recv(100):
        client.send(data)
"""
ASK = """from polity_cli.services.units.supervisor import control
from polity_cli.services.units.managed_service import ManagedService
print(control.ask(ManagedService.of("fenced.service")).mode)
"""
DISK = "[Mount]\nWhat=tmpfs\nWhere=/var/data\nType=tmpfs\n"
EARLIER = "/run/shared/earlier"
"""A link to the earlier release. Without it, a PYTHONPATH that names it leads to the current version."""


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    fake_watchdog.install(made["db1"])
    (made.shared / "echo.py").write_text(ECHO)
    (made.shared / "earlier").symlink_to(exported(LATEST, made.shared).name)
    install(made, "polity-service@.service.d/earlier.conf", f"[Service]\nEnvironment=PYTHONPATH={EARLIER}\n")
    for role, (ip, port) in SERVERS.items():
        command = f"/opt/polity/bin/python /run/shared/echo.py {ip} {port}"
        install(made, f"{role}.service", f"[Service]\nExecStart={command}\n")
    for name, text in {"halted.service": SLEEPS, "shop.service": SLEEPS, "var-data.mount": DISK}.items():
        install(made, name, text)
    return made


@pytest.fixture(scope="module", autouse=True)
def clients(site):
    """One connection to each server, from before the upgrade."""
    db1, db2, db3 = site.hosts
    add = f"PYTHONPATH={EARLIER} polity service add --timeout 60"
    for role, (ip, _) in SERVERS.items():
        db1.do(f"{add} {role} --ip {ip}/24 --fence {'watchdog' if role == 'fenced' else 'none'}")
    db2.do(f"{add} plain --ip {SERVERS['plain'][0]}/24 --fence none")
    db2.do(f"{add} halted; systemctl stop halted")
    db2.do(f"{add} var-data.mount shop --role shop --fence manual")
    db3.do("polity pin pinned shop")
    wait_for(lambda: phase(db2, "halted") == "stopped", 30, "the stop")

    with ExitStack() as stack:
        with site.client.inside():
            lines = {
                role: stack.enter_context(socket.create_connection(SERVERS[role], 30)) for role in SERVERS
            }
        (site.shared / "earlier").unlink()
        for host in (db1, db2):
            upgrade(host)
        yield lines


def upgrade(host):
    """Let the host's three supervisors replace themselves, which must change no process."""
    processes = "systemctl show -p MainPID 'polity-service@*' plain pinned fenced shop | sort"
    before = host.do(processes)
    assert [found["result"] for found in answer(host, "service reload")["supervisors"]] == ["replaced"] * 3
    assert host.do(processes) == before


def phase(host, role):
    services = answer(host, "service list")["services"]
    return next(found["phase"] for found in services if (found["node"], found["role"]) == (host.name, role))


def echoes(line):
    line.sendall(b"?")
    return line.recv(1) == b"?"


def test_a_pinned_disk_stays_mounted(site):
    assert (phase(site["db2"], "shop"), is_mounted(site["db2"])) == ("up", True)


def test_a_stopped_service_stays_stopped_until_it_is_started(site):
    db2 = site["db2"]
    assert phase(db2, "halted") == "stopped"
    assert "systemctl start halted" in db2.run("polity doctor").stdout
    db2.do("systemctl start halted")
    assert running(site, "halted") is db2
    wait_for(lambda: not db2.run("polity status").returncode, 30, "a green status")


def test_a_pin_stays_until_it_is_removed(site, clients):
    db1 = site["db1"]
    assert "is pinned to db1" in answer(db1, "service remove pinned")["error"]
    assert answer(db1, "unpin pinned")["outcome"] == "unpinned"
    assert echoes(clients["pinned"])


def test_the_latest_release_can_pin_a_current_supervisor(site):
    db2 = site["db2"]
    polity = f"PYTHONPATH=/run/shared/{LATEST} polity"
    db2.do(f"{polity} unpin shop && {polity} pin shop && {polity} unpin shop")
    db2.do(f"{polity} pause shop && {polity} pin shop --no-start")
    assert (is_mounted(db2), active(site, "shop")) == (True, [])
    db2.do(f"{polity} unpin shop && {polity} resume shop")
    assert running(site, "shop") is db2


def test_any_user_can_read_the_supervisor_state(site):
    as_nobody = "setpriv --reuid=65534 --regid=65534 --clear-groups"
    assert site["db1"].do(f"{as_nobody} /opt/polity/bin/python -c '{ASK}'").strip() == "running"


def test_the_watchdog_stays_armed_and_fed(site):
    fed_s = float(site["db1"].read(FED))
    wait_for(lambda: float(site["db1"].read(FED)) > fed_s, 30, "the next feeding")


@pytest.mark.parametrize("role", ["pinned", "fenced"])
def test_a_holder_keeps_its_term_and_its_client(site, clients, role):
    db1 = site["db1"]
    assert (phase(db1, role), answer(db1, f"who {role}")["term"]) == ("up", 1)
    assert echoes(clients[role])


def test_a_plain_holder_keeps_its_term_and_its_client_until_a_standby_takes_over(site, clients):
    db1, db2, db3 = site.hosts
    assert (phase(db1, "plain"), answer(db1, "who plain")["term"]) == ("up", 1)
    assert echoes(clients["plain"])
    wait_until_standing_by(db2, "plain")
    db3.do("polity transfer plain --to db2")
    assert running(site, "plain", not_on=db1) is db2
