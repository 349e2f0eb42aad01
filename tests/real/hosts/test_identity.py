"""Cloned machines and unstable addresses, on hosts with systemd."""

import json
import re

import pytest

from tests.real.hosts.hosts import SERF, install_unit, wait_for
from tests.real.hosts.machine import ROOT

pytestmark = pytest.mark.release

DISK = "etc/polity etc/serf var/lib/serf var/lib/polity"


@pytest.mark.alone
def test_a_clone_never_acts_as_its_original_and_one_command_makes_it_a_new_node(new_site):
    site = new_site()
    install_unit(site)
    db1, db2, db3 = site.hosts
    db1.do("polity init --expect 1; cp /var/lib/serf/keyring /run/shared/key")
    db2.do("polity join 10.0.0.1 --hook --address eth0 </run/shared/key", timeout_s=90)
    db2.do("rm /var/lib/polity/*.machine; polity elect a")  # as if an earlier version had set it up
    wait_for(lambda: db2.read("/var/lib/polity/polity@db2.machine"), 60, "the hook to record its machine")
    db2.do(f"systemctl kill -s KILL serf; systemctl stop serf; tar -cf /run/shared/disk -C / {DISK}")

    # Nodes with a floating address let Serf bind an address that they lack.
    db3.space.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind")
    db3.do("tar -xf /run/shared/disk -C /; systemctl start serf")
    wait_for(lambda: db3.run(f"{SERF} members").returncode == 0, 60, "the copy's Serf")
    assert "is a copy of db2" in db3.run("polity elect a").stderr
    db3.do("systemctl start --no-block polity")
    wait_for(
        lambda: "not configured on this machine" in db3.log(), 60, "the agent to hold back", seen=db3.log
    )
    db3.do("systemctl stop polity; ip address add 10.0.0.2/32 dev lo; systemctl start --no-block polity")
    wait_for(lambda: "is a copy of db2" in db3.log(), 60, "the agent to refuse", seen=db3.log)
    db3.do("systemctl stop polity; ip address del 10.0.0.2/32 dev lo")
    hook = "SERF_EVENT=query SERF_QUERY_NAME=polity SERF_SELF_NAME=db2 POLITY_HOOK_LOG=/tmp/log"
    question = (
        "from polity_cli.core.wire import codec; "
        "from polity_cli.core.consensus.messages import Fetch; import os"
    )
    question += "; os.write(1, codec.encode(Fetch(bytes(8), b'', 0)))"
    assert (
        db3.run(f'/opt/polity/bin/python -c "{question}" | {hook} /opt/polity/bin/polity-hook').stdout == ""
    )
    assert "is a copy of db2" in db3.read("/tmp/log")

    condition = (
        (ROOT / "scripts/packaging/serf.conf")
        .read_text()
        .replace("/usr/lib/polity/bin/python", "/opt/polity/bin/python")
    )
    db3.install("/etc/systemd/system/serf.service.d/polity.conf", condition)
    db3.do("systemctl daemon-reload; systemctl kill -s KILL serf; systemctl restart serf")
    assert db3.property("serf", "ActiveState") == "inactive"
    assert "is a copy of db2" in db3.run("polity init").stderr
    command = re.search(
        r"FAIL  node identity: .*\n +.*If it is a copy, run `(.*?)`", db3.run("polity doctor").stdout
    )[1]

    db2.do("systemctl start serf")
    assert "db3 is up at 10.0.0.3" in db3.do(command, timeout_s=90)
    assert "moved" not in db2.do(f"{command} 2>&1", timeout_s=90)
    voters = json.loads(db1.do("polity voters --json"))["voters"]
    assert [row["node"] for row in voters if row["enrolled"]] == ["db1", "db2", "db3"]
    assert "db2 holds a" in db3.do("polity who a")


def test_hints_lead_from_a_nat_interface_or_a_lost_address_to_the_right_address(new_site):
    site = new_site()
    install_unit(site)
    db1, db2, _ = site.hosts
    for host in (db1, db2):
        host.space.ip("link add nat0 up type veth peer name nat1", "link set nat1 up")
        host.space.ip("addr add 10.0.2.15/24 dev nat0", "route add default via 10.0.2.2")

    def follow_doctor():
        return db1.do(
            re.search(r"  address: .*\n.*`(.*?)`", db1.run("polity doctor").stdout)[1], timeout_s=90
        )

    assert "at 10.0.0.1 (eth0) instead" in db1.do(
        "polity init 2>&1; cp /var/lib/serf/keyring /run/shared/key"
    )
    assert "--address" in db2.run("polity join 10.0.2.15").stderr
    assert "db1 is up at 10.0.0.1" in follow_doctor()
    db1.space.ip("link del nat0", "addr flush dev eth0", "addr add 10.0.0.11/24 dev eth0")
    assert "db1 is up at 10.0.0.11" in follow_doctor()
    assert "it has 2" in db2.do("polity join 10.0.0.11 --address 10.0.0.0/24 </run/shared/key", timeout_s=90)
