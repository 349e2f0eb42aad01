"""`polity service add` and `remove` on hosts with systemd never leave a way to run a service twice."""

import re
import subprocess

import pytest

from polity_cli.system.systemd import FALLBACK_UNIT_FOLDER
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import (
    SLEEPS,
    UNITS,
    active,
    answer,
    install,
    is_mounted,
    pid,
    running,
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


def test_a_renamed_or_silent_service_keeps_the_guards_and_only_force_frees_them(site):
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
    assert ("cannot ask the other nodes" in said, "add --force" in said) == (True, True)
    db2.do("systemctl start web; ! systemctl is-active web")
    assert "systemctl disable web.service" in db2.do("polity service remove shop --force")
    site.heal(db2)
    assert drop_ins(db2) == []
    db1.do("polity service remove shop --force")
    wait_for(lambda: not db2.run("polity roles").returncode, 60, "db2 to return")


def test_a_removal_during_a_rename_keeps_the_guards(site):
    db1, db2, db3 = site.hosts
    install(site, "wiki.service", SLEEPS)
    for host in site.hosts:
        host.do("polity service add wiki")
    db1.do("polity pause wiki; polity service add wiki --role pages")
    assert answer(db3, "service remove wiki")["guarded"]
    db2.do("systemctl stop polity-service@wiki; polity resume wiki")
    said = db2.do("polity service remove wiki")
    assert ("so it is retired" in said, "pages is still set up on db1" in said) == (True, True)
    db2.do("systemctl start wiki")
    assert active(site, "wiki") == [db1]
    remove_everywhere(site, "wiki")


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


def hinted_command(message):
    return re.search("`(polity .*?)`", message)[1]


def test_add_starts_no_unit_that_runs_on_another_node_without_polity(site):
    db1, db2, db3 = site.hosts
    install(site, "ledger.service", NEEDS_DISK)
    words = "var-data.mount ledger --fence manual"
    db1.do("systemctl start ledger")
    process = pid(db1, "ledger")
    assert "var-data.mount is active on db1 without polity" in refusal(db2, words)
    assert "would be refused: var-data.mount is active" in db2.do(
        f"polity service add {words} --dry-run 2>&1"
    )
    assert "refused" not in db2.do(
        f"polity service add {words} --local ledger --local /var/data --dry-run 2>&1"
    )

    assert "cannot ask" not in db1.do(f"polity service add {words} 2>&1")
    db3.do("systemctl stop polity")
    assert "cannot ask db3 whether var-data.mount or ledger" in db2.do(f"polity service add {words} 2>&1")
    db3.do("systemctl start polity")
    assert (active(site, "ledger"), pid(db1, "ledger")) == ([db1], process)

    db2.do("polity service remove ledger")
    wait_for(
        lambda: not db1.run("polity service remove ledger --keep-running").returncode, 60, "db3 to answer"
    )
    assert "is active on db1 without polity" in refusal(db2, words)
    db1.do("systemctl stop ledger")
    remove_everywhere(site, "ledger")


def test_a_unit_that_runs_on_several_nodes_is_adopted_in_any_order(site):
    db1, db2, db3 = site.hosts
    install(site, "proxy.service", SLEEPS)
    for host in (db2, db3):
        host.do("systemctl start proxy")
    process = pid(db2, "proxy")
    assert "proxy.service is active on db2, db3 without polity" in refusal(db1, "proxy")
    db2.do("polity service add proxy")
    assert "active on db3 without polity" in refusal(db1, "proxy --max 2")
    assert "warning: proxy.service is active on db3" in db1.do("polity service add proxy 2>&1")
    db3.do("polity service add proxy")
    assert (active(site, "proxy"), pid(db2, "proxy")) == ([db2], process)
    remove_everywhere(site, "proxy")


def test_only_the_first_add_on_a_node_must_match_another_node(site):
    db1, db2, db3 = site.hosts
    install(site, "store.service", SLEEPS)
    db1.do("polity service add var-data.mount store --ip 10.0.0.130/24 --fence manual")
    said = refusal(db2, "store --restarts 1")
    assert "set up as 10.0.0.130 var-data.mount store.service with --fence manual on db1" in said
    assert "This command has store.service with --fence none" in said
    assert "would be refused" in db2.do("polity service add store --dry-run 2>&1")
    assert "has 10.0.0.130 var-data" in refusal(db2, "var-data.mount store --ip 10.0.0.130/24 --fence none")
    assert "--restarts=1" in hinted_command(said)
    assert "standing by" in db2.do(hinted_command(said))

    changed = "polity service add var-data.mount store --ip 10.0.0.131/24 --fence manual"
    db2.do(f"{changed} --replace")
    db3.do(changed.replace("/24", ""))
    db1.do("polity service add var-data.mount store --ip 10.0.0.130/24 --fence manual")
    remove_everywhere(site, "store")


def test_a_required_unit_is_dropped_on_the_standbys_first(site):
    db1, db2, db3 = site.hosts
    install(site, "queue.service", SLEEPS)
    install(site, "mailer.service", f"[Unit]\nRequires=queue.service\nAfter=queue.service\n{SLEEPS}")
    for host in (db1, db2):
        host.do("polity service add queue mailer")
    drop = "mailer --drop queue"
    assert "on the standbys first" in refusal(db1, drop)
    assert "cannot take over without queue.service" in db2.do(f"polity service add {drop}")
    wait_for_problem(site, "mailer.service requires queue.service, which cannot start")
    assert answer(db3, "service list")["guarded"] == [{"node": "db2", "units": ["queue.service"]}]
    assert "On db2, queue.service cannot start" in db2.do("polity service list")
    assert "mailer.service requires queue.service" in refusal(db2, "mailer")

    db1.do("systemctl stop polity-service@mailer")
    started = db2.property("mailer", "InactiveExitTimestampMonotonic")
    db2.do("systemctl restart polity-service@mailer")  # the role is vacant when it starts
    wait_for(lambda: "does not stand by" in db2.property("polity-service@mailer", "StatusText"), 30, "unfit")
    assert (db2.property("mailer", "InactiveExitTimestampMonotonic"), active(site, "mailer")) == (started, [])
    db1.do("polity service add queue mailer")

    assert answer(db1, f"service add {drop}")["outcome"] == "running"
    assert answer(db2, f"service add {drop}")["outcome"] == "standing_by"
    db3.do("polity transfer mailer --to db2 --until-up")
    db2.do("systemctl is-active queue mailer")
    remove_everywhere(site, "mailer")


def test_a_service_does_not_run_without_the_mount_of_its_removed_predecessor(site):
    db1, db2, _ = site.hosts
    install(site, "till.service", NEEDS_DISK)
    for host in (db1, db2):
        host.do("polity service add var-data.mount till --fence manual")
    for host in (db2, db1):
        host.do("polity service remove till")
    words = "till --local var-data.mount"
    db1.do(f"polity service add {words}")
    said = refusal(db2, words)
    assert "till.service requires var-data.mount, which cannot start" in said

    db2.do(f"PYTHONPATH={exported(V0_11_0, site.shared)} polity service add till || :")
    wait_for_problem(site, "till.service requires var-data.mount")
    assert "until `polity service remove var-data.mount`" in db2.run("polity doctor").stdout
    assert "can start again" in db2.do(re.search("`(polity service remove .*?)`", said)[1])
    wait_for(lambda: not db1.run("polity transfer till --to db2").returncode, 60, "db2 to stand by")
    assert (running(site, "till", not_on=db1), is_mounted(db2)) == (db2, True)
    remove_everywhere(site, "till")


def test_an_unlisted_disk_is_refused_unless_it_is_local(site):
    db1 = site["db1"]
    install(site, "books.service", NEEDS_DISK)
    assert "--local var-data.mount" in refusal(db1, "books")
    assert "warning" not in db1.do("polity service add books --local /var/data 2>&1")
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
