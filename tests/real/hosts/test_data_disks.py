"""Status reports disks and accounts that a running service cannot use, and leaves the service where it is."""

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import SLEEPS, install, pid, wait_for_problem

pytestmark = pytest.mark.slow
ADD = "polity service add run-data.mount shop --fence none 2>&1"


def test_a_different_uid_and_a_full_or_read_only_disk_are_reported(new_site):
    site = new_site()
    set_up(site)
    db1, db2 = site["db1"], site["db2"]
    install(site, "run-data.mount", "[Mount]\nWhat=tmpfs\nWhere=/run/data\nType=tmpfs\nOptions=size=8M\n")
    install(site, "shop.service", f"{SLEEPS}User=shop\n")
    db1.do("useradd --no-log-init --uid 7001 shop")
    db2.do("useradd --no-log-init --uid 7002 shop")
    difference = "the uid of shop is 7001 on db1 but 7002 on db2"

    db1.do(ADD)
    process = pid(db1, "shop")
    assert difference in db2.do(ADD)
    assert wait_for_problem(site, difference) == 0

    db1.do("! cat /dev/zero >/run/data/fill")
    assert wait_for_problem(site, "shop cannot write to its disk on db1: /run/data is full") != 0
    db1.do("rm /run/data/fill && mount -o remount,ro /run/data")
    assert wait_for_problem(site, "/run/data is read-only") != 0

    db1.do("mount -o remount,rw /run/data")
    db2.do("usermod --uid 7001 shop && groupmod --gid 7001 shop && systemctl daemon-reload")
    wait_for(lambda: db1.run("polity status --strict").returncode == 0, 60, "a status without problems")
    assert pid(db1, "shop") == process
