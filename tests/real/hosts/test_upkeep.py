"""Services on hosts that change after `add`, and definitions that conflict between hosts.

db1 holds the role db throughout, and db2 stands by.
"""

import subprocess

import pytest

from polity_cli.system.systemd import FALLBACK_UNIT_FOLDER
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.services import ONESHOT, SLEEPS, UNITS, answer, install, wait_for_problem
from tests.support.releases import V0_1_0, exported

pytestmark = pytest.mark.release
LINE = "service add var-data.mount pg --fence manual"
PG = f"""[Unit]
RequiresMountsFor=/var/data
Requires=helper.service
{SLEEPS}ExecStartPre=touch /run/started
[Install]
WantedBy=multi-user.target
"""


def write_mount(host, device_name):
    """Write what systemd makes of a line in fstab. These hosts have neither udev nor generated units."""
    check = f"systemd-fsck@{device_name}.service"
    unit = f"[Unit]\nSourcePath=/etc/fstab\nRequires={check}\nAfter={check}\n"
    mount = f"[Mount]\nWhat=/run/shared/{host.name}.img\nWhere=/var/data\nType=ext4\n"
    host.install(f"{UNITS}/var-data.mount", unit + mount)


@pytest.fixture(scope="module")
def site(new_site):
    made = new_site()
    set_up(made)
    subprocess.run(["/sbin/mkfs.ext4", "-q", made.shared / "image", "8M"], check=True)
    check = f"[Unit]\nDefaultDependencies=no\n{ONESHOT}ExecStart=touch /run/checked\n"
    install(made, "systemd-fsck@.service", check)
    for host in made.hosts:
        host.do(f"cp /run/shared/image /run/shared/{host.name}.img")  # with the same UUID
        host.install(f"{FALLBACK_UNIT_FOLDER}/pg.service", PG)
        host.install(f"{FALLBACK_UNIT_FOLDER}/helper.service", SLEEPS)
        write_mount(host, "dev-sdb")
    for host in made.hosts[:2]:
        host.do(f"systemctl enable pg; polity {LINE} --role db --ip 10.0.0.120/24")
    return made


@pytest.fixture(autouse=True)
def the_work_never_stops(site):
    pid = site["db1"].property("pg", "MainPID")
    yield
    assert site["db1"].property("pg", "MainPID") == pid != "0"


def wait_for_guard(host, unit):
    path = f"{UNITS}/{unit}.d/zz-polity.conf"
    wait_for(lambda: path in host.property(unit, "DropInPaths"), 30, path, seen=host.log)


def test_add_refuses_what_another_role_or_a_job_already_uses(site):
    db1, _, db3 = site.hosts
    db1.do("polity job add helper --at '0 0 1 1 *' -- true")
    for line, complaint in [
        (LINE, "the role db on db1, db2 has the disk of var-data.mount"),
        ("service add --ip 10.0.0.120/32", "has the address 10.0.0.120"),
        ("service add helper", "role of a job on db1"),
        ("job add db --at '0 0 1 1 *' -- true", "db is the role of a service"),
    ]:
        done = db3.run(f"polity {line}")
        assert (done.returncode, complaint in done.stderr) == (2, True), done
    db1.do("polity job remove helper")
    db3.do("mkfs.ext4 -qF /run/shared/db3.img")
    assert answer(db3, f"{LINE} --role pg")["outcome"] == "running", (
        "a separate disk with the same mount point"
    )
    db3.do("polity service remove pg")
    assert db3.do(f"find {UNITS} {FALLBACK_UNIT_FOLDER} -name 'zz-polity*'") == ""


def test_the_supervisor_repairs_its_files(site):
    for host in site.hosts[:2]:
        write_mount(host, "dev-sdc")
        host.do(f"rm -r {FALLBACK_UNIT_FOLDER}/pg.service.d; systemctl revert pg")
        wait_for_guard(host, "pg.service")
        wait_for_guard(host, "systemd-fsck@dev-sdc.service")
    site["db2"].do(
        f"systemctl start pg; test ! -e /run/started -a ! -e {UNITS}/systemd-fsck@dev-sdb.service.d"
    )


def test_problems_that_the_supervisor_cannot_repair_show_in_the_status(site):
    db1, db2, db3 = site.hosts
    db1.do("systemctl mask helper")
    db2.do("systemctl mask pg")
    wait_for_problem(site, "db2 is not eligible to take over db: pg.service is masked")
    wait_for_problem(site, "has a setup problem on db1: pg.service requires helper.service, which is masked")
    db1.do("systemctl unmask helper")
    db2.install(f"{UNITS}/pg.service.d/zzz.conf", "[Unit]\nConditionHost=\n")
    db2.do("systemctl unmask pg")
    assert (
        wait_for_problem(
            site,
            "db is not protected against split brain on db2: pg.service can start even when "
            "this node does not hold the role",
        )
        != 0
    )
    db2.do(f"rm {UNITS}/pg.service.d/zzz.conf; systemctl daemon-reload")
    wait_for(lambda: db3.run("polity status --strict").returncode == 0, 60, "a green status", seen=db2.log)


def test_a_standby_boots_without_usr_local_and_with_a_new_device_name_for_the_disk(site):
    db1, db2, _ = site.hosts
    db2.do(f"systemctl stop polity-service@pg; rm -r {FALLBACK_UNIT_FOLDER}/*.d")
    write_mount(db2, r"dev-disk-by\x2dlabel-data")
    site.pull_plug(db2)
    site.plug_in(db2)
    wait_for(lambda: "standing by" in db2.property("polity-service@pg", "StatusText"), 60, "a standby")
    db2.do("test ! -e /run/started; test ! -e /run/checked")
    db2.do("systemctl start systemd-fsck@dev-other; test -e /run/checked")
    db1.do("test -e /run/checked")


def test_a_new_supervisor_adopts_the_files_of_an_earlier_release(site):
    db3 = site["db3"]
    db3.install(f"{UNITS}/old.service", SLEEPS)
    db3.do(f"PYTHONPATH={exported(V0_1_0, site.shared)} polity service add old")
    wait_for_guard(db3, "old.service")
    assert db3.property("polity-service@old", "CanReload") == "yes"
    assert answer(db3, "who old")["term"] == 1
    db3.do("polity service remove old")


def test_the_resource_order_and_the_role_of_a_service_can_change(site):
    _, db2, db3 = site.hosts
    install(site, "one.service", SLEEPS)
    install(site, "two.service", SLEEPS)
    install(site, "last.service", f"[Unit]\nAfter=two.service\n{SLEEPS}")
    add = "polity service add --ip 10.0.0.121/24"
    for host in (db2, db3):
        host.do(f"{add} one two last --role before")
    assert "list two.service first" in db3.run(f"{add} one last two --role before").stderr
    assert "still called before on db2" in db3.run(f"{add} two one last --role after").stderr
    assert "db3 holds after" in db3.do(f"polity pause before; {add} two one last --role after")
    for host in (db2, db3):
        host.do("polity service remove one")
