"""The limits of the agent's unit hinder neither users' commands nor other users' access to the agent."""

import re

import pytest

from tests.real.hosts.hosts import lives_by_heartbeats, node_json, wait_for
from tests.real.hosts.page import installation

COMMAND = """#!/bin/sh -e
# What a failover may do.
mkdir -p /run/data; mount -t tmpfs tmpfs /run/data; touch /run/data/mounted /etc/promoted /tmp/promoted
ip addr replace 10.0.0.99/24 dev eth0
setpriv --reuid=65534 --regid=65534 --clear-groups true
systemctl is-active serf
# The unit filters system calls, and a service that the command starts escapes that.
grep -q '^Seccomp:.2' /proc/self/status
systemd-run --quiet cp /proc/self/status "/run/$1.outside"
touch "/run/$1"
"""
CONFIG = """
[http]
listen = "127.0.0.1:7380"
[roles.web]
candidate = true
only_if = "promote only_if"
[watch]
exec = "promote exec"
"""
GUEST = """
import os
from polity_cli.core.client.local import find_agent
from polity_cli.serf.client import SerfClient
with SerfClient.connect("127.0.0.1:7373") as serf:
    os.setgid(65534); os.setuid(65534)
    sock, handshake = find_agent(serf, "/var/lib/polity", "polity", "db1").connect()
    sock.settimeout(20)
    handshake.finish(sock)
"""


def filters(status):
    return int(re.search(r"Seccomp_filters:\s*(\d+)", status)[1])


def check(host, most_exposure):
    assert host.run("systemd-analyze verify polity.service").stderr == ""
    report = host.do("systemd-analyze security polity.service")
    exposure = float(re.search(r"exposure level for polity.service: ([\d.]+)", report)[1])
    assert exposure <= most_exposure
    wait_for(
        lambda: host.run("/opt/polity/bin/python /run/guest.py").returncode == 0, 30, "the agent's socket"
    )


@pytest.mark.release
def test_the_unit_is_confined_and_commands_and_other_users_still_work(new_site):
    host = new_site()["db1"]
    host.install("/etc/serf/node.json", node_json(host))
    host.install("/etc/polity/polity.toml", CONFIG)
    host.install("/usr/local/bin/promote", COMMAND, mode=0o755)
    host.install("/run/guest.py", GUEST)
    host.do("mkdir /var/lib/serf; polity serf-config --agent >/etc/serf/polity.json")
    host.do("\n".join(installation("Agent service").splitlines()[:3]))
    host.do("polity found --expect 1 --min-votes 1 --wait --timeout 50")
    wait_for(lambda: host.run("ls /run/only_if /run/exec").returncode == 0, 60, "both commands to succeed")
    host.do("ls /run/data/mounted /etc/promoted /tmp/promoted")
    wait_for(lambda: "Seccomp_filters" in host.read("/run/exec.outside"), 30, "the command's own service")
    inside = host.read(f"/proc/{host.property('polity', 'MainPID')}/status")
    assert filters(host.read("/run/exec.outside")) < filters(inside)
    check(host, 8.3)

    host.install("/etc/polity/polity.toml", CONFIG.partition("[roles")[0])
    host.confine_agent()
    host.do("systemctl daemon-reload; systemctl restart polity")
    check(host, 3.5)
    boot_id = "/proc/sys/kernel/random/boot_id"
    assert host.do(f"cat /proc/{host.property('polity', 'MainPID')}/root{boot_id}") == host.read(boot_id)
    host.do("polity elect strict --wait --timeout 50; polity doctor")
    host.do("systemd-run --quiet polity run beaten --lease 3 -- sleep 600")
    wait_for(lambda: lives_by_heartbeats(host, "beaten"), 60, "the confined agent to keep beats")
