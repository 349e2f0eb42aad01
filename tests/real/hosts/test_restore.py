"""The restore of the PostgreSQL recipe, as written, with Debian's server and a bind mount for the disk."""

import os

import pytest

from tests.real.hosts import recipe_pages
from tests.real.hosts.hosts import set_up, wait_for
from tests.support.needs import demand

_SERVER = """
cp /lib/systemd/system/postgresql@.service /etc/systemd/system/
install -d -o postgres -g postgres /run/postgresql /var/disk
rm -rf /etc/postgresql/15 /var/lib/postgresql/15
pg_createcluster 15 main -o ssl=off -- --no-sync
mv /var/lib/postgresql/15 /var/disk/
systemctl daemon-reload
polity service add var-lib-postgresql.mount postgresql@15-main --role db --fence manual --timeout 90
"""
_MOUNT = "[Mount]\nWhat=/var/disk\nWhere=/var/lib/postgresql\nType=none\nOptions=bind\n"
_SQL = "runuser -u postgres -- psql -At -c"


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_damaged_database_is_restored(new_site):
    demand(None if os.path.isdir("/usr/lib/postgresql/15/bin") else "there is no PostgreSQL 15")
    site = new_site()
    set_up(site)
    db1 = site["db1"]
    db1.install("/etc/systemd/system/var-lib-postgresql.mount", _MOUNT)
    db1.do(_SERVER, timeout_s=180)
    db1.do(f"{_SQL} 'create table orders as select 42'")
    db1.do("runuser -u postgres -- pg_basebackup -c fast -Ft -X fetch -D - >/var/backups/base.tar")

    db1.do("rm /var/lib/postgresql/15/main/global/pg_control; systemctl kill -s KILL postgresql@15-main")
    wait_for(
        lambda: "polity pin --no-start db" in db1.run("polity status").stdout, 120, "the hint at a restore"
    )
    db1.do("\n".join(recipe_pages.commands("postgresql", "Restore a backup")), timeout_s=240)
    wait_for(lambda: db1.run(f"{_SQL} 'table orders'").stdout == "42\n", 120, "the restored row")
    wait_for(lambda: db1.run("polity status").returncode == 0, 120, "a status without an error")
