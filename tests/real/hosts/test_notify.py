"""Notifications on three hosts with systemd, by a command that appends to a shared file."""

import re
import time

import pytest

from tests.real.hosts.hosts import SERF, wait_for
from tests.real.hosts.services import ONESHOT, install
from tests.real.samples import reboots
from tests.real.samples.reboot_work import ALL, install_work

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]


def test_a_rolling_reboot_sends_nothing_and_a_blocked_role_is_notified_once(new_site):
    db1, db2, db3 = (site := new_site()).hosts
    (inbox := site.shared / "messages").touch()
    install_work(site)
    for host in site.hosts:
        path = "/etc/polity/polity.toml"
        host.install(path, f'{host.read(path)}\n[notify]\nexec = "cat >>/run/shared/messages"\n')
        host.do("systemctl reload polity")
    wait_for(lambda: "one of: db1, db2, db3" in db1.run("polity doctor").stdout, 60, "all agents to notify")
    with reboots.powered(site) as power:
        db1.do(f"{SERF} query reboot")
        reboots.wait_until_done(site, power, ALL)

    install(site, "busy.service", f"{ONESHOT}ExecStart=true\nExecStop=test %H = db2\n")
    for host in (db1, db2):
        host.do("polity service add busy --fence none")
    db1.do("systemctl stop busy")
    stopped_s = time.monotonic()
    wait_for(lambda: "FAIL busy is blocked" in inbox.read_text(), 90, "the message", seen=inbox.read_text)
    print(f"the message took {time.monotonic() - stopped_s:.0f} s")
    db3.do("polity service unblock busy --yes")
    wait_for(lambda: "OK busy is running" in inbox.read_text(), 90, "the all-clear", seen=inbox.read_text)
    print(inbox.read_text())
    assert re.findall(r"\[polity\] (\w+ \w+)", inbox.read_text()) == ["FAIL busy", "OK busy"]
