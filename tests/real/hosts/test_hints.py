"""With systemd: `polity status` describes what a service really does, and its hints work when pasted."""

import re

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import SLEEPS, active, answer, install, is_mounted, running, wait_for_problem

pytestmark = pytest.mark.slow
UNTIL_TOLD = "sh -c 'until rm /run/%N.go; do sleep 0.2; done'"


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    return made


def on_both(site, command):
    for host in site.hosts[:2]:
        host.do(command)


def test_the_documented_rename_leaves_no_problem(site):
    db3 = site["db3"]
    install(site, "web.service", SLEEPS)
    on_both(site, "polity service add web")
    db3.do("polity pause web")
    on_both(site, "polity service add web --role shop")
    db3.do("polity resume web")
    work = answer(db3, "status")["work"]
    assert work["problems"] == []
    assert [(row["role"], row["is_up"]) for row in work["services"]] == [("shop", True)]
    on_both(site, "polity service remove shop")


@pytest.mark.release
def test_a_stopping_service_is_shown_as_stopping(site):
    db1, db2, db3 = site.hosts
    install(site, "slow.service", f"{SLEEPS}ExecStop={UNTIL_TOLD}\n")
    on_both(site, "polity service add slow --fence manual")
    db3.do("polity transfer slow --to db2")
    wait_for_problem(site, "stopping on db1")
    db1.do("touch /run/slow.go")
    running(site, "slow", not_on=db1)
    db2.do("systemctl stop --no-block slow")
    wait_for_problem(site, "stopping on db2")
    assert "starting" not in db3.run("polity status; polity service list").stdout
    on_both(site, "touch /run/slow.go; polity service remove slow")


@pytest.mark.release
def test_the_repair_hint_stops_a_server_that_is_between_two_failures(site):
    db1, db2, db3 = site.hosts
    install(site, "var-data.mount", "[Mount]\nWhat=tmpfs\nWhere=/var/data\nType=tmpfs\n")
    install(site, "pg.service", SLEEPS)
    check = "--health-cmd 'test ! -e /run/shared/damaged' --health-interval 0.3"
    on_both(site, f"polity service add var-data.mount pg --fence manual {check}")
    db3.do("touch /run/shared/damaged")
    wait_for_problem(site, "To repair")
    (command,) = re.findall(r"To repair[^`]*`([^`]*)`", db3.run("polity status").stdout)
    db3.do("rm /run/shared/damaged")
    wait_for(lambda: active(site, "pg"), 90, "the next start")
    db3.do(command)
    assert (active(site, "pg"), is_mounted(db1) + is_mounted(db2)) == ([], 1)
    db3.do("polity unpin pg")
    on_both(site, "polity service remove pg")


@pytest.mark.release
def test_remove_reports_a_unit_that_it_has_not_kept_running(site):
    db1 = site["db1"]
    install(site, "first.service", f"{SLEEPS}ExecStartPre={UNTIL_TOLD}\n")
    install(site, "second.service", SLEEPS)
    db1.do("polity service add first second --timeout 3")
    wait_for(lambda: db1.property("first", "ActiveState") == "activating", 30, "the start")
    found = answer(db1, "service remove second --keep-running")
    assert (found["exit_code"], found["hint"]) == (8, "run `systemctl start second.service`")
    db1.do("systemctl stop first")


@pytest.mark.release
def test_unblock_points_to_the_seat_that_is_blocked(site):
    _, db2, db3 = site.hosts
    install(site, "pair.service", SLEEPS)
    on_both(site, "polity service add pair --max 2 --fence manual --lease 5")
    site.cut(db2)
    wait_for(lambda: db3.run("polity service unblock pair --yes").returncode == 2, 60, "a blocked seat")
    assert "pair#2" in answer(db3, "service unblock pair --yes")["hint"]
    site.heal(db2)
