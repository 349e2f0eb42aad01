"""A node dies after `polity pin` has requested a disk pin there, on hosts with systemd."""

import re

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import (
    SLEEPS,
    active,
    answer,
    install,
    running,
    signal_polity,
    wait_for_problem,
    wait_until_standing_by,
)

pytestmark = [pytest.mark.slow, pytest.mark.release, pytest.mark.timeout(300)]


def test_the_hint_of_status_keeps_the_service_paused(new_site):
    site = new_site()
    set_up(site)
    db1, db2, db3 = site.hosts
    install(site, "db.service", SLEEPS)
    install(site, "var-data.mount", "[Mount]\nWhat=tmpfs\nWhere=/var/data\nType=tmpfs\n")
    for host in (db1, db2):
        host.do("polity service add var-data.mount db --fence manual --timeout 60", timeout_s=90)
    db3.do("polity pause db")
    wait_until_standing_by(db2, "db")

    db2.do(signal_polity("STOP", "db"))
    db2.do("systemd-run polity pin db")
    wait_for(lambda: answer(db3, "who db").get("holder") == "db2", 30, "the request")
    site.pull_plug(db2)

    wait_for_problem(site, "is failed in Serf; nothing is running, because `polity pin` did not finish")
    (command,) = re.findall("release the role with `(.+)`", db3.run("polity status").stdout)
    db3.do(command)
    assert "db is paused" in db3.run("polity status").stdout
    assert not active(site, "db")

    db3.do("polity resume db")
    assert running(site, "db") is db1
