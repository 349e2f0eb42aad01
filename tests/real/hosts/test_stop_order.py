"""Checks the order of polity's units after Serf and tunnels, on hosts with systemd."""

import json

import pytest

from tests.real.hosts.hosts import KEY, install_unit, set_up, wait_for
from tests.real.hosts.services import SLEEPS, UNITS

pytestmark = pytest.mark.slow
SERF = f"serf agent -config-dir /etc/gossip -bind 10.0.0.1 -encrypt {KEY}"
INIT = "polity init --expect=1 --allow-no-token"


def warnings(host):
    findings = json.loads(host.run("polity doctor --json").stdout)["findings"]
    return [f"{each['text']}; {each['advice']}" for each in findings if each["check"] == "shutdown"]


def host_with_own_serf(site, name, settings=""):
    host = site["db1"]
    host.install(f"{UNITS}/{name}", f"[Unit]\n{settings}\n[Service]\nExecStart={SERF}\n")
    install_unit(site)
    host.do(f"rm /usr/local/lib/systemd/system/serf.service; mkdir /etc/gossip; systemctl start {name}")
    wait_for(lambda: host.run("serf members").returncode == 0, 60, "Serf", seen=host.log)
    return host


@pytest.mark.parametrize(
    "name", ["gossip@lan.service", pytest.param("serf.service", marks=pytest.mark.release)]
)
def test_init_orders_all_units_after_the_users_serf_and_the_network(site_of, name):
    host = host_with_own_serf(site_of(1), name)
    assert "10-polity-serf.conf" in host.do(f"{INIT} --dry-run")
    (warning,) = warnings(host)
    assert "polity init" in warning

    host.install(f"{UNITS}/db.service", SLEEPS)
    host.do(f"{INIT}; polity service add db; polity job add copy --at @yearly -- true", timeout_s=120)
    for unit in ("polity", "polity-service@db", "polity-job@copy", "polity-job-manual@copy"):
        assert {name, "network.target"} <= set(host.property(unit, "After").split())
    assert warnings(host) == []
    assert "10-polity-serf.conf" not in host.do(f"{INIT} --dry-run; polity export 2>&1")


@pytest.mark.release
def test_doctor_warns_about_a_serf_that_cannot_be_ordered(site_of):
    host = host_with_own_serf(site_of(1), "late.service", "After=multi-user.target")
    host.do(INIT, timeout_s=90)
    assert "late.service" not in host.property("polity", "After")
    (warning,) = warnings(host)
    assert "does not start after multi-user.target" in warning

    host.do(f"systemctl stop late; setsid -f {SERF} >/dev/null 2>&1")
    wait_for(lambda: host.run("serf members").returncode == 0, 60, "Serf", seen=host.log)
    (warning,) = warnings(host)
    assert "no systemd service" in warning


@pytest.mark.release
def test_doctor_warns_about_a_tunnel_until_it_is_ordered(site_of):
    site = site_of(3)
    set_up(site)
    db1, db2, _ = site.hosts
    assert warnings(db1) == []
    for host, own, other in ((db1, 1, 2), (db2, 2, 1)):
        host.install(
            f"{UNITS}/vpn.service",
            "[Service]\nType=oneshot\nRemainAfterExit=yes\n"
            f"ExecStart=ip address add 10.0.0.10{own}/24 dev eth0\n"
            f"ExecStart=ip link add vpn0 up type vxlan id 1 remote 10.0.0.10{other} dstport 4789\n"
            f"ExecStart=ip route add 10.0.0.{other} dev vpn0\n",
        )
        host.do("systemctl start vpn")
    (warning,) = warnings(db1)
    assert "the tunnel vpn0" in warning
    command = warning.split("`")[1]
    db1.do(command)
    assert warnings(db1) == [warning]
    db1.do(command.replace("NAME", "vpn"))
    assert "vpn.service" in db1.property("serf", "After")
    assert warnings(db1) == []

    db2.install(
        f"{UNITS}/vpn.service.d/own.conf",
        "[Unit]\nBefore=serf.service\n[Service]\nExecStop=ip link del vpn0\n",
    )
    db2.do("systemctl daemon-reload")
    assert warnings(db2) == []
