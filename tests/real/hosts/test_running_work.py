"""Adoptions, changes, reloads and pins on hosts with systemd: a healthy service keeps its process."""

import pytest

from tests.real.hosts import fake_watchdog
from tests.real.hosts.fake_watchdog import FED
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import (
    SLEEPS,
    UNITS,
    active,
    answer,
    install,
    logged,
    logs,
    pid,
    running,
    wait_for_problem,
    wait_until_standing_by,
)

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    for host in made.hosts:
        fake_watchdog.install(host)
    return made


def test_a_process_survives_adoption_changes_reloads_and_removal(site):
    db1, db2, db3 = site.hosts
    install(site, "shop.service", SLEEPS)
    install(site, "cart.service", SLEEPS)
    for host in (db1, db2):
        host.do("systemctl start shop")
    first = pid(db1, "shop")
    found = [answer(host, "service add shop --ip 10.0.0.120/24") for host in (db1, db2)]
    assert [(done["outcome"], done["interrupts"]) for done in found] == [
        ("running", False),
        ("standing_by", True),
    ]
    assert "polity-(service|job|watchdog)" in db1.read("/etc/needrestart/conf.d/polity.conf")
    supervisor = pid(db1, "polity-service@shop")

    check = "--health-cmd 'touch /run/checked' --health-interval 0.2"
    line = f"service add shop cart --role shop --ip 10.0.0.121/24 --lease 6 {check}"
    refusal = db1.run(f"polity {line}")
    assert (refusal.returncode, "omits --ip 10.0.0.120/24" in refusal.stderr) == (2, True)
    found = [answer(host, f"{line} --replace") for host in (db1, db2)]
    assert [done["outcome"] for done in found] == ["running", "standing_by"]
    assert "removed --ip 10.0.0.120/24" in found[0]["differences"]
    db1.do("ip address | grep -q 10.0.0.121; ! ip address | grep -q 10.0.0.120")
    wait_for(lambda: db1.run("test -e /run/checked").returncode == 0, 30, "the new check to run")

    db1.do("mkdir -p /etc/polity; echo '[typo' >/etc/polity/polity.toml")
    assert "polity.toml" in answer(db1, "service reload")["error"]
    db1.do("rm /etc/polity/polity.toml")
    wait_for_problem(site, "polity service reload")
    db1.do("systemctl reload polity-service@shop; polity upgrade")
    assert (pid(db1, "polity-service@shop"), answer(db3, "who shop")["term"]) == (supervisor, 1)

    assert "db2 would take it over" in answer(db1, "service remove shop --keep-running")["error"]
    db2.do("polity service remove shop")
    removed = answer(db1, "service remove shop --keep-running")
    assert removed.get("retired"), removed
    assert "forever" in db1.do("ip -o address | grep 10.0.0.121")
    assert (pid(db1, "shop"), active(site, "cart")) == (first, [db1])


def test_an_address_with_the_shortest_lease_survives_a_slow_supervisor_reload(site):
    db1 = site["db1"]
    db1.install("/run/slow/sitecustomize.py", "import time\ntime.sleep(2.5)\n")
    db1.install(
        f"{UNITS}/polity-service@10.0.0.122.service.d/slow.conf",
        "[Service]\nEnvironment=PYTHONPATH=/run/slow\n",
    )
    db1.do("polity service add --ip 10.0.0.122/24 --role short --lease 2 --timeout 40")
    term = answer(db1, "who short")["term"]
    events = db1.do("ip monitor address & polity service reload short; kill $!")
    assert (answer(db1, "who short")["term"], "Deleted" in events) == (term, False)
    db1.do("polity service remove short")


@pytest.mark.release
def test_a_restart_stays_on_the_node_and_a_pin_leaves_the_resources_to_the_operator(site):
    db1, db2, db3 = site.hosts
    install(site, "db.service", f"{SLEEPS}ExecStartPre={logs('up')}\n")
    install(site, "aide.service", SLEEPS)
    line = (
        "polity service add db --role db --lease 4 --health-cmd 'test ! -e /run/sick' --health-interval 0.2"
    )
    for host in (db1, db2):
        host.do(f"{line} aide")
    assert "--drop" in db1.run(line).stderr
    line += " --drop aide"
    assert "would restart db.service, because --fence" in db1.do(f"{line} --fence watchdog --dry-run")
    for host in (db1, db2):
        host.do(f"{line} --fence watchdog")
    assert (logged(site, "db"), bool(db1.read(FED))) == (["db1 up"] * 2, True)
    assert active(site, "aide") == []
    assert "stopped for a configuration change" in db3.do("polity log db")

    assert answer(db3, "pin db --reason 'new switch'")["pins"] == [{"role": "db", "node": "db1"}]
    assert not db1.read(FED)
    wait_for_problem(site, "new switch")
    for words in (
        "drain",
        "transfer db --to db2",
        "pause db",
        "service remove db",
        "service add db --replace",
    ):
        done = db1.run(f"polity {words}")
        assert (done.returncode, "is pinned" in done.stderr) == (3, True), done
    db1.do("touch /run/sick; systemctl stop db; systemctl start db")
    third = pid(db1, "db")
    site.cut(db1)
    wait_for(lambda: "db is pinned to db1" in db2.log(), 60, "the standby to see the end of the lease")
    db1.do("polity service reload db; rm /run/sick")
    site.heal(db1)
    assert answer(db3, "unpin --all")["outcome"] == "unpinned"
    assert (pid(db1, "db"), logged(site, "db"), bool(db1.read(FED))) == (third, ["db1 up"] * 3, True)
    db1.do("touch /run/sick")
    assert running(site, "db", not_on=db1) is db2
    for host in (db1, db2):
        host.do("polity service remove db")


@pytest.mark.release
def test_a_planned_stop_gets_its_time_unless_a_standby_ignores_the_lock(site):
    db1, db2, db3 = site.hosts
    stop = 'trap "sleep 5; echo %H clean >>/run/shared/slow.log; exit" TERM'
    install(site, "slow.service", f"[Service]\nExecStart=sh -c '{stop}; sleep 600 & wait'\nKillMode=mixed\n")
    for host in (db1, db2):
        host.do("polity service add slow --lease 4")
    db3.do("polity transfer slow --to db2")
    running(site, "slow", not_on=db1)
    assert "killed" not in db3.do("polity log slow")
    db1.do("polity service remove slow")
    db3.do("systemd-run --unit=rival polity run slow --service --lease 4 -- sleep 600")
    wait_until_standing_by(db3, "slow")
    assert "db3 might ignore the pin and start it" in answer(db1, "pin slow")["error"]
    db3.do("polity recall slow")
    wait_for(lambda: "killed" in db3.do("polity log slow"), 30, "the log to show the kill")
    assert logged(site, "slow") == ["db1 clean"]
    db2.do("polity service remove slow")
    db3.do("systemctl stop rival")
