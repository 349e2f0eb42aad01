"""docs/recipes/postgresql.md on three hosts, with the commands of the page.

The tests follow the page from top to bottom, and each continues where the one before has ended.
Between the page's steps they do what PostgreSQL's manual tells an operator to do. Serf has an `rpc_auth`, and
the primary archives its WAL.
"""

from __future__ import annotations

import json
import re
import shlex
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
SCRIPT = "/usr/local/bin/polity-postgresql"
EARLIER_SCRIPT = ROOT / "tests" / "data" / "polity-postgresql-eca6b01"
ARCHIVE, BACKUPS = "/run/shared/archive", "/run/shared/backups"
SOURCE = "user=admin password=secret dbname=postgres host="
CHECKPOINTER = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
MAY_BE_PRIMARY = "this node may be the primary\n"
OTHER_DATA = "the last primary had other data"
NO_SERVER = 2
"""The exit code of pg_isready if nothing answers."""

# Stands in for apt-get: the hosts have this machine's programs, but neither their units nor their own data.
PACKAGES = {
    "postgresql": f"""
        rm -rf /etc/postgresql/* /var/lib/postgresql/*
        cp /lib/systemd/system/postgresql@.service /usr/local/lib/systemd/system/
        systemctl enable --now folders
        pg_createcluster {VERSION} main --port 5432 -o wal_log_hints=on -o archive_mode=on \\
            -o archive_command='cp %p {ARCHIVE}/%f' -- --no-sync --wal-segsize=1
        # Only the user postgres lacks the token, so this step of the page can come early.
        {re.findall("`(chgrp .*)`", PAGE)[0]}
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
        # The time limit of `do` does not reach into the new session.
        typed = "setsid -w timeout 55 sh -e /run/typed <<END\nsecret\nsecret\nEND"
        hosts = [site[name] for name in names.split(",")]
        for host in hosts:
            host.install("/run/typed", script)
        with ThreadPoolExecutor() as pool:
            for typing in [pool.submit(host.do, typed) for host in hosts]:
                typing.result()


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


def as_postgres(host: Host, script: str) -> str:
    return host.do(f"cd /; PATH={BIN}:$PATH; runuser -u postgres -- sh -ec {shlex.quote(script)}")


def local_sql(host: Host, statement: str) -> str:
    return as_postgres(host, f'psql -XAtqc "{statement}"').strip()


def stop(*hosts: Host) -> None:
    """Stops the units in this order. That must be no failure."""
    for host in hosts:
        host.do(f"systemctl stop {UNIT}")
        assert host.property(UNIT, "ActiveState") == "inactive", host.log()


def start(host: Host) -> None:
    host.do(f"systemctl start {UNIT}; until {BIN}/pg_isready; do sleep 0.2; done")


def verdict(host: Host, data: str = DATA) -> str:
    """What the check says on this host, if this were its data directory."""
    host.do(f"sed 's|^data=.*|data={data}|' {SCRIPT} >/tmp/check; chmod 755 /tmp/check")
    return host.run("/tmp/check check 2>&1").stdout


def base_backup(host: Host, primary: Host, folder: str, *options: str) -> None:
    as_postgres(
        host, f"pg_basebackup -d '{SOURCE}{primary.address}' -D {folder} -N -c fast {' '.join(options)}"
    )


def snapshot(primary: Host, name: str) -> str:
    """Copies the files of a running server. Those that vanish meanwhile do not matter to the check."""
    primary.run(f"cp -a {DATA} {BACKUPS}/{name}")
    assert primary.run(f"test -s {BACKUPS}/{name}/pgsql_tmp.polity").returncode == 0
    return f"{BACKUPS}/{name}"


def restore(host: Host, backup: str, *settings: str) -> None:
    """Restores a base backup for a recovery from the archive."""
    lines = shlex.join([f"restore_command = 'cp {ARCHIVE}/%f %p'", *settings])
    as_postgres(host, f"rm -r {DATA}; cp -a {backup} {DATA}; touch {DATA}/recovery.signal")
    as_postgres(host, f"printf '%s\\n' {lines} >>{DATA}/postgresql.auto.conf")


def start_private_server(host: Host) -> None:
    command = re.findall("`(runuser .*pg_ctl start .*)`", PAGE)[0].replace("/15/", f"/{VERSION}/")
    host.do(f"cd /; {command} >>/var/log/units 2>&1")


def follow(host: Host) -> None:
    host.do("echo secret | setsid -w polity-postgresql follow")


def wait_until_standing_by(site: Site, name: str) -> None:
    def stands_by() -> bool:
        return name in json.loads(site["db3"].run("polity who postgresql --json").stdout)["waiting"]

    wait_for(stands_by, 45, f"{name} to stand by")


def assert_refused(host: Host, why: str) -> None:
    """Neither the check nor winning the role makes this host a primary."""
    assert why in host.run("polity-postgresql check").stderr
    # An empty configuration has no only_if, as if the check had passed just before the data went stale.
    options = "--config /dev/null --rpc-auth-file /etc/polity/rpc-token --wait --lease 10"
    run = f"polity run postgresql {options} -- polity-postgresql primary"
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
        host.install("/etc/polity/rpc-token", "a token\n", mode=0o600)
        host.install("/etc/polity/polity.toml", 'rpc_auth_file = "/etc/polity/rpc-token"\n')
    made["db1"].do(f"install -d -o postgres {ARCHIVE} {BACKUPS}")
    set_up(made)
    follow_page(made, "Set it up")
    local_sql(made["db1"], "CREATE USER shop PASSWORD 'secret'; CREATE TABLE orders (item text)")
    local_sql(made["db1"], "GRANT ALL ON orders TO shop; CREATE USER admin SUPERUSER PASSWORD 'secret'")
    snapshot(made["db1"], "first")
    return made


def test_the_check_leads_to_a_token_that_postgres_cannot_read(site: Site) -> None:
    db2 = site["db2"]
    assert db2.run("serf members").returncode != 0
    db2.do("install -m 600 /etc/polity/rpc-token /tmp/token")
    variable = "export POLITY_RPC_AUTH_FILE=/tmp/token"
    advice = db2.run(f"{variable}; polity-postgresql check").stderr.partition("run: ")[2]
    assert "cannot read Serf's RPC token" in db2.run(f"{variable}; {advice}").stderr


def test_a_failed_copy_leaves_the_standby_running(site: Site) -> None:
    db2 = site["db2"]
    wait_until_standing_by(site, "db2")
    started = local_sql(db2, "SELECT pg_postmaster_start_time()")
    assert "authentication failed" in db2.run("echo wrong | setsid -w polity-postgresql follow").stderr
    assert local_sql(db2, "SELECT pg_postmaster_start_time()") == started


def test_the_check_says_how_to_start_a_dead_standby(site: Site) -> None:
    db2 = site["db2"]
    as_postgres(db2, f"pg_ctl stop -D {DATA} -m immediate")
    # As after a reboot, the file names a process ID that another process of the user has now.
    as_postgres(db2, f"echo {db2.property(UNIT, 'MainPID')} >{DATA}/postmaster.pid")
    advice = db2.run("polity-postgresql check").stderr.partition("run: ")[2]
    assert advice == f"systemctl restart {UNIT}\n"
    db2.do(f"{advice}until {BIN}/pg_isready; do sleep 0.2; done")


def test_a_standby_stops_waiting_for_the_role_before_its_slow_stop(site: Site) -> None:
    db2 = site["db2"]
    checkpointer = local_sql(db2, CHECKPOINTER)
    db2.do(f"kill -STOP {checkpointer}; systemctl stop --no-block {UNIT}")
    try:
        wait_for(lambda: db2.property(UNIT, "MainPID") == "0", 30, "polity to end")
    finally:
        db2.do(f"kill -CONT {checkpointer}")
    stop(db2)
    assert re.search("state: +shut down in recovery", as_postgres(db2, f"pg_controldata {DATA}"))
    start(db2)


def test_no_standby_is_promoted_beside_a_primary_that_does_not_answer(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    postmaster = db1.read(f"{DATA}/postmaster.pid").split()[0]
    db1.do(f"kill -STOP {postmaster}")
    try:
        done = db2.run("polity-postgresql promote")
    finally:
        db1.do(f"kill -CONT {postmaster}")
    assert (done.returncode, "still runs" in done.stderr) == (1, True), done.stderr
    assert verdict(db1) == MAY_BE_PRIMARY
    wait_until_standing_by(site, "db2")


def test_no_backup_of_the_running_primary_passes_for_its_data(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    base_backup(db2, db1, f"{BACKUPS}/base")
    assert OTHER_DATA in verdict(db1, f"{BACKUPS}/base")
    assert OTHER_DATA in verdict(db2, f"{BACKUPS}/base")
    assert OTHER_DATA in verdict(db2, snapshot(db1, "fresh"))
    unpacked_over = snapshot(db1, "unpacked-over")
    db1.do(f"cp -a {BACKUPS}/base/* {unpacked_over}")
    assert OTHER_DATA in verdict(db1, unpacked_over)
    assert "has no database" in verdict(db1, "/var/lib/postgresql/none")
    wait_for(lambda: OTHER_DATA in verdict(db1, f"{BACKUPS}/first"), 60, "the snapshot to be too old")


def test_writes_go_on_after_the_plug_of_the_primary_is_pulled(site: Site) -> None:
    assert write(site, "before") == "10.0.0.1"
    wait_until_standing_by(site, "db2")
    wait_for(lambda: local_sql(site["db2"], "TABLE orders") == "before", 10, "the row to reach the standby")
    for command in ("follow", "promote", "promote --force"):
        assert "a primary runs on this node" in site["db1"].run(f"polity-postgresql {command}").stderr
    # At the worst moment: the primary is using a slot.
    hold = "polity run postgresql-data --wait --lease 10 -- sh -c 'touch /run/held; sleep 60'"
    site["db1"].do(f"{hold} >/dev/null 2>&1 & until [ -e /run/held ]; do sleep 0.1; done")
    site.pull_plug(site["db1"])
    assert write(site, "after") == "10.0.0.2"
    assert items(site) == {"before", "after"}
    assert "postgresql-data" not in site["db3"].run("polity doctor").stdout


def test_the_former_primary_serves_nothing_until_it_is_a_standby(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    site.plug_in(db1)
    wait_for(lambda: OTHER_DATA in db1.log(), 45, "db1 to refuse its data")
    copy = snapshot(db2, "before-stop")
    stop(db2)
    assert OTHER_DATA in verdict(db2, copy)
    assert_refused(db1, OTHER_DATA)
    assert db1.run(f"{BIN}/pg_isready").returncode == NO_SERVER
    db2.do(f"cp -a {DATA} {BACKUPS}/cold")
    start(db2)
    assert OTHER_DATA in verdict(db2, f"{BACKUPS}/cold")
    follow_page(site, "Bring the former primary back")
    wait_until_standing_by(site, "db1")
    assert local_sql(db1, "SELECT pg_is_in_recovery(), count(DISTINCT item) FROM orders") == "t|2"


def test_a_switch_over_with_a_slow_last_checkpoint_loses_no_commit(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    checkpointer = local_sql(db2, CHECKPOINTER)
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
            db2.do(f"kill -STOP {checkpointer}")
            switch_over = pool.submit(follow_page, site, "Switch over")
            db1.do(f"sed -i 's/^max_age_s=60/max_age_s=3/' {SCRIPT}")
            wait_for(lambda: db2.run(f"{BIN}/pg_isready").returncode, 30, "the stop to begin")
            wait_for(lambda: "no recent commit" in verdict(db1), 30, "the last heartbeat to be too old")
            db2.do(f"kill -CONT {checkpointer}")
            switch_over.result()
        finally:
            db1.do(f"sed -i 's/^max_age_s=3/max_age_s=60/' {SCRIPT}")
            is_over.set()
        writer.result()
    assert write(site, "switched") == "10.0.0.1"
    assert items(site) >= committed


def test_a_standby_that_lacks_commits_is_promoted_only_by_hand(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    wait_for(lambda: verdict(db2) == MAY_BE_PRIMARY, 30, "db2 to be up to date")
    # During an upgrade, a standby with the earlier script follows this primary too.
    assert db2.do(f"install {EARLIER_SCRIPT} /tmp/earlier; /tmp/earlier check") == MAY_BE_PRIMARY
    local_sql(db1, "ALTER USER replicator NOLOGIN")
    disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication"
    wait_for(lambda: not local_sql(db1, disconnect), 20, "the standby to be disconnected")
    write(site, "lost")
    stop(db1)
    # The heartbeat is recent, but a clean stop may lose nothing.
    assert_refused(db2, "did not follow the last primary up to its stop")
    follow_page(site, "Promote by hand")
    assert write(site, "promoted") == "10.0.0.2"
    assert items(site) & {"switched", "lost"} == {"switched"}


def test_a_rewound_primary_stands_by(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    local_sql(db2, "ALTER USER replicator LOGIN")
    local_sql(db2, "CHECKPOINT")  # Before that, pg_rewind does not see the new timeline.
    as_postgres(db1, f"pg_rewind -D {DATA} --source-server '{SOURCE}{db2.address}' -R -N")
    start(db1)
    wait_until_standing_by(site, "db1")
    assert local_sql(db1, "SELECT item FROM orders WHERE item IN ('lost', 'promoted')") == "promoted"


def test_a_promotion_that_crashes_goes_on_at_the_next_start(site: Site) -> None:
    standby, primary = site["db1"], site["db2"]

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
    assert OTHER_DATA in verdict(primary)
    standby.do(f"systemctl start {UNIT}")
    assert write(site, "resumed") == standby.address


def test_a_standby_made_by_hand_stands_by_until_pg_ctl_promotes_it(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    as_postgres(db2, f"rm -r {DATA}")
    base_backup(db2, db1, DATA, "-R")
    assert "this standby is down" in verdict(db2)
    assert "promote --force" in db2.run("polity-postgresql promote").stderr
    start(db2)
    wait_until_standing_by(site, "db2")
    as_postgres(db2, f"pg_ctl promote -D {DATA}")
    assert OTHER_DATA in verdict(db2)
    assert db2.run(f"{BIN}/pg_isready -h {db2.address}").returncode == NO_SERVER
    stop(db2)
    assert re.search("state: +shut down\n", as_postgres(db2, f"pg_controldata {DATA}"))


def test_a_restore_replays_the_archive_to_its_end(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    db1.do(f"rm {ARCHIVE}/*")  # A recovery would follow the timeline that `pg_ctl promote` has opened.
    base_backup(db2, db1, f"{BACKUPS}/nightly")
    write(site, "archived")
    stop(db1)
    restore(db2, f"{BACKUPS}/nightly")
    assert OTHER_DATA in db2.run("polity-postgresql promote").stderr
    as_postgres(db2, f"touch {DATA}/standby.signal")
    assert "remove standby.signal" in db2.run("polity-postgresql promote --force").stderr
    db2.do(f"rm {DATA}/standby.signal; polity-postgresql promote --force")
    assert write(site, "restored") == db2.address
    assert "archived" in items(site)


def test_a_restore_ends_at_its_target_and_can_be_followed(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    now = local_sql(db2, "SELECT now()")
    write(site, "too-late")
    stop(db2)
    restore(db1, f"{BACKUPS}/nightly", f"recovery_target_time = '{now}'")
    start_private_server(db1)
    wait_for(
        lambda: local_sql(db1, "SELECT pg_is_wal_replay_paused()") == "t", 30, "the target to be reached"
    )
    db1.do("polity-postgresql promote --force")
    assert write(site, "rolled-back") == db1.address
    assert items(site) & {"restored", "too-late"} == {"restored"}
    follow(db2)
    wait_until_standing_by(site, "db2")
    assert "recovery_target" not in db1.read(f"{DATA}/postgresql.auto.conf")


def test_a_dump_in_a_new_cluster_is_promoted_only_by_force(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    dumped = items(site)
    as_postgres(db1, f"pg_dumpall >{BACKUPS}/dump")
    stop(db2, db1)
    as_postgres(db1, f"rm -r {DATA}; initdb --no-sync --wal-segsize=1 {DATA}")
    start_private_server(db1)
    as_postgres(db1, f"psql -Xqf {BACKUPS}/dump")
    assert OTHER_DATA in db1.run("polity-postgresql promote").stderr
    db1.do("polity-postgresql promote --force")
    assert write(site, "loaded") == db1.address
    assert items(site) == {*dumped, "loaded"}
    # The standby of the old cluster is far ahead in the WAL.
    start(db2)
    assert "no recent commit of the last primary" in verdict(db2)


def test_a_stop_just_after_the_role_was_won_is_not_lost(site: Site) -> None:
    db1 = site["db1"]
    stop(db1)
    fake = "/usr/local/bin/pg_conftool"  # The script calls this before it has set a trap.
    slow = '[ -z "$POLITY_TERM" ] || { echo script has started >&2; sleep 10; }'
    db1.install(fake, f'#!/bin/sh\n{slow}\nexec /usr/bin/pg_conftool "$@"\n', mode=0o755)
    db1.do(f"systemctl start {UNIT}")
    wait_for(lambda: "script has started" in db1.log(), 45, "the script to start", seen=db1.log)
    stop(db1)
    db1.do(f"rm {fake}")


def test_the_earlier_script_is_replaced_node_by_node(site: Site) -> None:
    db1, db2 = site["db1"], site["db2"]
    db1.do(f"install {EARLIER_SCRIPT} {SCRIPT}; polity-postgresql promote --force")
    assert write(site, "earlier") == db1.address
    follow(db2)
    wait_until_standing_by(site, "db2")
    db1.do(f"install docs/samples/polity-postgresql {SCRIPT}")
    assert verdict(db1) == MAY_BE_PRIMARY
    db1.do(f"systemctl restart {UNIT}")
    assert write(site, "later") == db2.address
    assert "earlier" in items(site)
    assert OTHER_DATA in verdict(db1)


def test_the_standby_replaces_a_primary_that_hangs(site: Site) -> None:
    address = write(site, "stuck")
    standby, primary = sorted(site.hosts[:2], key=lambda host: host.address == address)
    follow(standby)
    wait_until_standing_by(site, standby.name)
    primary.do(f"kill -STOP {primary.read(f'{DATA}/postmaster.pid').split()[0]}")
    wait_for(lambda: "no response" in standby.do("polity log postgresql"), 90, "the checks to fail")
    assert write(site, "unstuck") == standby.address
