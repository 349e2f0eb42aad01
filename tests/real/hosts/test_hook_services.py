"""A managed service in a cluster that votes by hook, and so has no node reports."""

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import answer, install

pytestmark = [pytest.mark.slow, pytest.mark.alone, pytest.mark.release]


def test_a_service_group_moves_without_a_warning(new_site):
    set_up(site := new_site(), "--hook")
    db1, db2, db3 = site.hosts
    install(site, "web.service", "[Service]\nExecStart=sleep infinity\n")
    for host in (db1, db2):
        host.do(
            "polity service add web --ip 10.0.0.100/24 --fence manual --lease 20 --timeout 40", timeout_s=90
        )
    wait_for(lambda: db3.run("polity status --strict").returncode == 0, 60, "a green status")
    assert [it["role"] for it in answer(db1, "service list")["services"]] == ["web"]
    done = db1.run("polity drain", timeout_s=120)
    assert (done.returncode, "db2 has started web but sends no status report" in done.stderr) == (0, True), (
        done
    )
    has_all = "systemctl is-active web && ip address | grep 10.0.0.100/"
    assert [host.run(has_all).returncode == 0 for host in (db1, db2)] == [False, True]
