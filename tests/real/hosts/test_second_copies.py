"""`polity service add` and `remove` on hosts with systemd never leave a way to run a service twice."""

import subprocess

import pytest

from polity_cli.services.units.dropins.layout import FALLBACK_UNIT_FOLDER
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import (
    SLEEPS,
    UNITS,
    active,
    answer,
    install,
    is_mounted,
    pid,
    wait_for_problem,
)
from tests.support.releases import V0_11_0, exported

pytestmark = pytest.mark.slow
ENABLED = "[Install]\nWantedBy=multi-user.target\n"
NEEDS_DISK = f"[Unit]\nRequiresMountsFor=/var/data\n{SLEEPS}"
ENGINE = """#!/bin/sh
test $1 != run || exec sleep infinity
echo "No such container: box" >&2; exit 1
"""


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    for host in made.hosts:
        subprocess.run(["/sbin/mkfs.ext4", "-q", made.shared / f"{host.name}.img", "8M"], check=True)
        mount = f"[Mount]\nWhat=/run/shared/{host.name}.img\nWhere=/var/data\nType=ext4\n"
        host.install(f"{UNITS}/var-data.mount", mount)
        host.install("/usr/local/bin/docker", ENGINE, mode=0o755)
    return made


def drop_ins(host):
    return host.run(f"find {UNITS} {FALLBACK_UNIT_FOLDER} -name 'zz-polity*'").stdout.split()


def refusal(host, words):
    before = drop_ins(host)
    found = answer(host, f"service add {words}")
    assert (found.get("exit_code"), drop_ins(host)) == (2, before), found
    return f"{found['error']}; {found['hint']}"


def remove_everywhere(site, role):
    for host in reversed(site.hosts):
        host.do(f"polity service remove {role} --force; systemctl stop var-data.mount")


def test_a_removed_standby_starts_nothing_until_no_node_has_the_service(site):
    db1, db2, _ = site.hosts
    install(site, "pg.service", NEEDS_DISK + ENABLED)
    install(site, "all.service", f"[Unit]\nWants=pg.service\n{SLEEPS}{ENABLED}")
    add = "polity service add var-data.mount pg --fence manual"
    for host in (db1, db2):
        host.do(f"{add}; systemctl enable pg all")
    assert "cannot start on this node" in db2.do("polity service remove pg")
    db2.do("sync")
    site.pull_plug(db2)
    site.plug_in(db2)
    db2.do("systemctl start all; systemctl revert pg; systemctl start pg var-data.mount")
    assert (active(site, "pg"), is_mounted(db2)) == ([db1], False)
    wait_for(lambda: not db2.run("polity who pg").returncode, 60, "db2 to return")
    repeated = answer(db2, "service remove var-data.mount")
    assert (repeated["outcome"], repeated["guarded"], repeated["files"]) == ("not_tied", True, [])

    assert "standing by" in db2.do(add)
    db2.do("polity service remove pg")
    assert (answer(db1, "service remove pg")["guarded"], drop_ins(db1)) == (False, [])
    assert (answer(db2, "service remove pg")["outcome"], drop_ins(db2)) == ("removed", [])
    db2.do("systemctl start pg; systemctl is-active pg; systemctl disable --now pg all var-data.mount")
    db1.do("systemctl disable pg all")


def test_a_renamed_or_silent_service_keeps_the_guards_and_an_emergency_frees_them(site):
    db1, db2, db3 = site.hosts
    install(site, "web.service", SLEEPS + ENABLED)
    for host in site.hosts:
        host.do("systemctl enable web; polity service add web")
    for host in (db2, db3):
        host.do("polity service remove web")
    db1.do("polity service add web --role shop")
    assert "shop is still set up on db1" in db2.do("polity service remove web")
    db1.do("systemctl stop polity")
    assert "db1 did not answer" in db2.do("polity service remove web")
    db1.do("systemctl start polity")
    assert "cannot start on this node" in db3.do("systemctl stop serf; polity service remove web")
    db3.do("systemctl start serf polity")
    assert (answer(db3, "service remove web --force")["guarded"], drop_ins(db3)) == (False, [])

    db2.do("polity service add web --role shop")
    wait_for(lambda: not db3.run("polity voters --ready").returncode, 60, "db3 to return")
    site.cut(db2)
    said = db2.do("polity service remove shop", timeout_s=120)
    site.heal(db2)
    assert ("no quorum" in said, "systemctl disable web.service" in said) == (True, True)
    assert drop_ins(db2) == []
    db1.do("polity service remove shop --force")
    wait_for(lambda: not db2.run("polity roles").returncode, 60, "db2 to return")


def test_a_dropped_unit_cannot_start_until_no_node_lists_it(site):
    db1, db2, db3 = site.hosts
    for name in ("front", "back"):
        install(site, f"{name}.service", SLEEPS)
    for host in site.hosts:
        host.do("polity service add front back")
    drop = "polity service add front --role back --drop back 2>&1"
    for host in (db2, db3, db2):
        said = host.do(f"{drop}; systemctl start back")
        assert active(site, "back") == [db1]
        assert "back.service cannot start on this node" in said
    assert "cannot start" not in db1.do(drop)
    wait_for(lambda: "cannot start" not in db2.do(drop), 30, "the report of db1")
    assert "can start again" in db3.do("polity service remove back.service")  # the hint of `doctor`
    for host in site.hosts:
        host.do("systemctl start back; systemctl is-active back; systemctl stop back")
    assert answer(db3, "service add front --role back")["has_changes"] is False
    remove_everywhere(site, "front")


def test_an_unlisted_disk_is_refused_unless_it_is_local(site):
    db1 = site["db1"]
    install(site, "books.service", NEEDS_DISK)
    assert "--local var-data.mount" in refusal(db1, "books")
    assert "warning" not in db1.do("polity service add books --local var-data.mount 2>&1")
    assert "stays mounted" not in db1.run("polity doctor").stdout
    remove_everywhere(site, "books")


def test_the_same_units_get_a_second_role_only_by_name(site):
    db1, db2, db3 = site.hosts
    for name in ("app", "worker"):
        install(site, f"{name}.service", SLEEPS)
    db1.do("polity service add app worker")
    assert "--role app" in refusal(db2, "worker app")
    db1.do("systemctl stop polity")
    wait_for(lambda: "db1 did not answer" in refusal(db2, "worker app"), 60, "the report of db1 to expire")
    assert answer(db2, "service add app worker --dry-run")["outcome"] == "dry_run"
    db1.do("systemctl start polity")
    assert active(site, "worker") == [db1]
    assert answer(db2, "service add worker app --role app")["outcome"] == "running"
    assert answer(db3, "service add worker app")["outcome"] == "standing_by"
    remove_everywhere(site, "worker.service")


def test_an_existing_service_is_never_refused_and_the_status_shows_its_dangers(site):
    db1, db2, _ = site.hosts
    install(
        site, "box.service", "[Unit]\nWants=var-data.mount\n[Service]\nExecStart=docker run --name box it\n"
    )
    assert "needs a --fence" in refusal(db1, "box --local var-data.mount")
    db1.do(f"PYTHONPATH={exported(V0_11_0, site.shared)} polity service add box")
    process = pid(db1, "box")
    assert answer(db2, "service add box")["outcome"] == "standing_by"
    assert answer(db1, "service add box --lease 12")["outcome"] == "running"
    for danger in ("box.service needs a --fence", "needs var-data.mount, which stays mounted"):
        wait_for_problem(site, danger)
    for host in (db1, db2):
        host.do("polity service add box --lease 12 --fence none --local var-data.mount")
    wait_for(lambda: "setup problem" not in db1.run("polity status").stdout, 60, "the warnings to end")
    assert pid(db1, "box") == process
    remove_everywhere(site, "box")
