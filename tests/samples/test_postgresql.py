"""docs/recipes/postgresql.md on three hosts, with the commands of the page.

The tests follow the page from top to bottom, and each continues where the one before has ended.
"""

from __future__ import annotations

import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest

from tests.samples.conftest import Sites
from tests.samples.hosts import set_up, wait_for
from tests.samples.machine import ROOT, Host, Site
from tests.support.needs import demand

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs" / "recipes" / "postgresql.md").read_text(encoding="utf-8")
VERSION = max((path.parts[-3] for path in Path("/usr/lib/postgresql").glob("*/bin/initdb")), default="")
BIN = f"/usr/lib/postgresql/{VERSION}/bin"
UNIT = "polity-postgresql"
DATA = f"/var/lib/postgresql/{VERSION}/main"
OTHER_DATA = "the last primary had other data"
NO_SERVER = 2
"""The exit code of pg_isready if nothing answers."""

# Stands in for apt-get: the hosts have this machine's programs, but neither their units nor their own data.
PACKAGES = {
    "postgresql": f"""
        rm -rf /etc/postgresql/* /var/lib/postgresql/*
        cp /lib/systemd/system/postgresql@.service /usr/local/lib/systemd/system/
        systemctl enable --now folders
        pg_createcluster {VERSION} main --port 5432 -- --no-sync
        systemctl enable --now postgresql@{VERSION}-main
    """,
    "haproxy": """
        sed /dev.log/d /lib/systemd/system/haproxy.service >/usr/local/lib/systemd/system/haproxy.service
        systemctl enable --now folders haproxy
    """,
}
FOLDERS = f"""
[Unit]
Before={UNIT}.service postgresql@{VERSION}-main.service haproxy.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=install -d -o postgres /run/postgresql /run/haproxy
# A pulled plug must leave nothing in the shared memory of this machine.
ExecStart=mount -t tmpfs tmpfs /dev/shm
[Install]
WantedBy=multi-user.target
"""


def follow_page(site: Site, heading: str) -> None:
    """Types the commands below a heading, and a password for those that ask."""
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    lines = re.findall(r"^(db[\w,]+) # (.+)$", re.sub(r"\b15\b", VERSION, section), re.MULTILINE)
    assert lines, f"{heading!r} has no commands"
    for names, command in lines:
        script = PACKAGES.get(command.removeprefix("apt-get install "), command)
        # Without a terminal PostgreSQL's programs read the password from stdin.
        typed = "setsid -w sh -e /run/typed <<END\nsecret\nsecret\nEND"
        for name in names.split(","):
            site[name].install("/run/typed", script)
            site[name].do(typed)


def sql(site: Site, statement: str) -> str | None:
    """The result of a statement through HAProxy, or None if it fails."""
    server = "host=10.0.0.3 user=shop password=secret dbname=postgres connect_timeout=4"
    done = site["db3"].run(f'{BIN}/psql -XAtq "{server}" -c "{statement}"', timeout_s=10)
    assert "read-only" not in done.stderr, "a client has reached a standby"
    return None if done.returncode else done.stdout.strip()


def write(site: Site, item: str) -> str:
    """Waits until a row can be written, and returns the address of the server that took the row."""
    insert = f"INSERT INTO orders VALUES ('{item}') RETURNING host(inet_server_addr())"
    answers: list[str | None] = []
    wait_for(lambda: answers.append(sql(site, insert)) or answers[-1], 60, f"the row {item!r} to be written")
    return str(answers[-1])


def items(site: Site) -> set[str]:
    return set(str(sql(site, "SELECT item FROM orders")).split())


def local_sql(host: Host, statement: str) -> str:
    return host.do(f'cd /; runuser -u postgres -- {BIN}/psql -XAtqc "{statement}"').strip()


def wait_until_standing_by(site: Site, name: str) -> None:
    def stands_by() -> bool:
        return name in json.loads(site["db3"].run("polity who postgresql --json").stdout)["waiting"]

    wait_for(stands_by, 45, f"{name} to stand by")


def primary_and_other(site: Site) -> tuple[Host, Host]:
    db1, db2 = site["db1"], site["db2"]
    return (db1, db2) if write(site, "before") == db1.address else (db2, db1)


def assert_refused(host: Host, why: str) -> None:
    """Neither the check nor winning the role makes this host a primary."""
    assert why in host.run("polity-postgresql check").stderr
    # An empty configuration has no only_if, as if the check had passed just before the data went stale.
    run = "polity run postgresql --config /dev/null --wait --lease 10 -- polity-postgresql primary"
    done = host.run(f"cd /; runuser -u postgres -- {run}", timeout_s=40)
    assert (done.returncode, why in done.stderr) == (1, True), done.stderr
    assert host.run(f"{BIN}/pg_isready -h {host.address}").returncode == NO_SERVER


@pytest.fixture(scope="module")
def site(new_site: Sites) -> Site:
    if not VERSION or not Path("/usr/sbin/haproxy").exists():
        demand("PostgreSQL or HAProxy is missing here; `scripts/setup --dev` installs them as root")
    made = new_site()
    for host in made.hosts:
        host.install("/etc/systemd/system/folders.service", FOLDERS)
    set_up(made)
    follow_page(made, "Set it up")
    local_sql(made["db1"], "CREATE USER shop PASSWORD 'secret'; CREATE TABLE orders (item text)")
    local_sql(made["db1"], "GRANT ALL ON orders TO shop")
    return made


def test_a_failed_copy_leaves_the_standby_running(site: Site) -> None:
    db2 = site["db2"]
    wait_until_standing_by(site, "db2")
    started = local_sql(db2, "SELECT pg_postmaster_start_time()")
    assert "authentication failed" in db2.run("echo wrong | setsid -w polity-postgresql follow").stderr
    assert local_sql(db2, "SELECT pg_postmaster_start_time()") == started


def test_the_check_says_how_to_start_a_dead_standby(site: Site) -> None:
    db2 = site["db2"]
    db2.do(f"cd /; runuser -u postgres -- {BIN}/pg_ctl stop -D {DATA} -m immediate")
    advice = db2.run("polity-postgresql check").stderr.partition("run: ")[2]
    assert advice == f"systemctl restart {UNIT}\n"
    db2.do(f"{advice}until {BIN}/pg_isready; do sleep 0.2; done")


def test_no_standby_is_promoted_beside_a_primary_that_does_not_answer(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    postmaster = db1.read(f"{DATA}/postmaster.pid").split()[0]
    db1.do(f"kill -STOP {postmaster}")
    try:
        done = db2.run("polity-postgresql promote")
    finally:
        db1.do(f"kill -CONT {postmaster}")
    assert (done.returncode, "still runs" in done.stderr) == (1, True), done.stderr
    assert db1.do("polity-postgresql check 2>&1") == "this node may be the primary\n"
    wait_until_standing_by(site, "db2")


def test_writes_go_on_after_the_plug_of_the_primary_is_pulled(site: Site) -> None:
    assert write(site, "before") == "10.0.0.1"
    wait_until_standing_by(site, "db2")
    wait_for(lambda: local_sql(site["db2"], "TABLE orders") == "before", 10, "the row to reach the standby")
    for command in ("follow", "promote", "promote --force"):
        assert "a primary runs on this node" in site["db1"].run(f"polity-postgresql {command}").stderr
    site.pull_plug(site["db1"])
    assert write(site, "after") == "10.0.0.2"
    assert items(site) == {"before", "after"}
    assert "postgresql-data" not in site["db3"].run("polity doctor").stdout


def test_the_former_primary_serves_nothing_until_it_is_a_standby(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    site.plug_in(db1)
    wait_for(lambda: OTHER_DATA in db1.log(), 45, "db1 to refuse its data")
    db2.do(f"systemctl stop {UNIT}")
    assert_refused(db1, OTHER_DATA)
    assert db1.run(f"{BIN}/pg_isready").returncode == NO_SERVER
    db2.do(f"systemctl start {UNIT}; until {BIN}/pg_isready; do sleep 0.2; done")
    follow_page(site, "Bring the former primary back")
    wait_until_standing_by(site, "db1")
    assert local_sql(db1, "SELECT pg_is_in_recovery(), count(DISTINCT item) FROM orders") == "t|2"


def test_a_switch_over_loses_no_commit(site: Site) -> None:
    committed, is_over = set(), Event()

    def keep_writing() -> None:
        while not is_over.is_set():
            item = f"order{len(committed)}"
            if sql(site, f"INSERT INTO orders VALUES ('{item}')") is not None:
                committed.add(item)

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(keep_writing)
        try:
            wait_for(lambda: committed, 20, "a first commit")
            follow_page(site, "Switch over")
        finally:
            is_over.set()
        writer.result()
    assert write(site, "switched") == "10.0.0.1"
    assert items(site) >= committed


def test_a_standby_that_may_lack_commits_is_promoted_only_by_hand(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    wait_for(lambda: db2.run("polity-postgresql check").returncode == 0, 20, "db2 to be up to date")
    impatient = "sed 's/^max_age_s=60/max_age_s=0/' /usr/local/bin/polity-postgresql >/tmp/impatient"
    assert (
        "no recent commit" in db2.run(f"{impatient}; chmod 755 /tmp/impatient; /tmp/impatient check").stderr
    )
    db2.do(f"systemctl stop {UNIT}")
    write(site, "lost")
    db1.do(f"systemctl stop {UNIT}")
    db2.do(f"systemctl start {UNIT}; until {BIN}/pg_isready; do sleep 0.2; done")
    assert_refused(db2, "no recent commit")
    follow_page(site, "Promote by hand")
    assert write(site, "promoted") == "10.0.0.2"
    assert items(site) & {"switched", "lost"} == {"switched"}


def test_a_promotion_that_crashes_goes_on_at_the_next_start(site: Site) -> None:
    primary, standby = primary_and_other(site)
    standby.do("echo secret | setsid -w polity-postgresql follow")
    wait_until_standing_by(site, standby.name)

    def crash_at(program: str, command: str, host: Host) -> None:
        fake = f"/usr/local/bin/{program}"
        standby.install(fake, f"#!/bin/sh\necho crash at {program}\nexit 1\n", mode=0o755)
        host.do(command)
        wait_for(
            lambda: f"crash at {program}" in standby.log(), 30, f"a crash at {program}", seen=standby.log
        )
        standby.do(f"systemctl stop {UNIT}; rm {fake}")

    # First just after the claim was decided, then just before the next one is.
    crash_at("mv", f"systemctl stop {UNIT}", primary)
    crash_at("sync", f"systemctl start {UNIT}", standby)
    assert OTHER_DATA in primary.run("polity-postgresql check").stderr
    standby.do(f"systemctl start {UNIT}")
    assert write(site, "resumed") == standby.address


def test_new_data_on_the_node_of_the_last_primary_is_promoted_only_by_force(site: Site) -> None:
    primary, other = primary_and_other(site)
    for host in (other, primary):
        host.do(f"systemctl stop {UNIT}")
    primary.do(f"cd /; rm -r {DATA}; runuser -u postgres -- {BIN}/initdb --no-sync {DATA}")
    assert_refused(primary, OTHER_DATA)
    assert OTHER_DATA in primary.run("polity-postgresql promote").stderr
    primary.do(f"polity-postgresql promote --force; until {BIN}/pg_isready; do sleep 0.2; done")
