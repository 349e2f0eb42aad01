"""Runs the SQL of docs/guides/fencing.md in a real PostgreSQL, with two holders at once."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from tests.support.needs import demand
from tests.support.pages import blocks

pytestmark = pytest.mark.slow

SETUP, WORK = blocks("guides/fencing", "sql")
STATEMENT = WORK.partition("BEGIN;")[2].partition(";")[0] + ";"
SHOW_TERM = STATEMENT.partition(" AS (")[2].partition(")\n")[0] + ";"
USER = "postgres"


def program(name: str) -> str | None:
    """Find a program of PostgreSQL. Debian has them in a folder for each version, which is not in the
    PATH."""
    versions = sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"))
    return str(versions[-1]) if versions else shutil.which(name)


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    """Start a server that listens only on a Unix socket, and return the folder of that."""
    if program("initdb") is None:
        demand("there is no PostgreSQL here; `scripts/setup --all` installs it as root")
    folder = Path(tempfile.mkdtemp(prefix="polity-sql-"))
    # PostgreSQL refuses to run as root.
    drop = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups"] if os.geteuid() == 0 else []
    if drop:
        shutil.chown(folder, USER, USER)
    data, initdb, postgres = str(folder / "data"), program("initdb"), program("postgres")
    subprocess.run(
        [*drop, str(initdb), "-D", data, "-U", USER, "--auth=trust", "--no-sync", "--locale=C"],
        check=True,
        capture_output=True,
        cwd="/",
    )
    children = Children(cleanup=folder)
    words = ["-D", data, "-k", str(folder), "-c", "listen_addresses=", "-c", "fsync=off"]
    with (folder / "log").open("w") as log:
        children.spawn([*drop, str(postgres), *words], env=dict(os.environ), stdout=log, stderr=log)
    try:
        is_ready = [str(program("pg_isready")), "-q", "-h", str(folder)]
        wait_for(lambda: subprocess.run(is_ready).returncode == 0, 30, "PostgreSQL to answer")
        with Holder(str(folder), 0) as anybody:
            anybody.ask(SETUP + "CREATE TABLE backups (made_by text, term bigint);")
        yield str(folder)
    finally:
        children.close()


class Holder:
    """A present or former holder of the role, with its own connection."""

    def __init__(self, server: str, term: int) -> None:
        names = ["-v", f"term={term}", "-v", "role='backup'"]
        self._psql = subprocess.Popen(
            [str(program("psql")), "-XqAt", "-h", server, "-U", USER, *names, USER],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def __enter__(self) -> Holder:
        return self

    def __exit__(self, *_: object) -> None:
        self._psql.communicate(timeout=30)

    def say(self, sql: str) -> None:
        assert self._psql.stdin is not None
        self._psql.stdin.write(f"{sql}\n\\echo .\n")
        self._psql.stdin.flush()

    def on_reply(self) -> list[str]:
        """The rows and errors of the last `say`."""
        assert self._psql.stdout is not None
        return [line.rstrip("\n") for line in iter(self._psql.stdout.readline, ".\n")]

    def ask(self, sql: str) -> list[str]:
        self.say(sql)
        return self.on_reply()


@pytest.mark.parametrize("isolation", ["read committed", "repeatable read", "serializable"])
def test_a_replaced_holder_waits_for_the_new_one_and_then_writes_nothing(server: str, isolation: str) -> None:
    begin = f"BEGIN ISOLATION LEVEL {isolation};"
    with Holder(server, 7) as old, Holder(server, 9) as new, Holder(server, 0) as anybody:
        anybody.ask("UPDATE fence SET term = 0; DELETE FROM backups;")
        assert old.ask(f"{begin} {SHOW_TERM} COMMIT;") == ["7"]
        assert new.ask(f"{begin} {SHOW_TERM}") == ["9"]
        old.say(f"{begin} {SHOW_TERM}")
        waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock';"
        wait_for(lambda: anybody.ask(waiting) == ["1"], 30, "the old holder to wait")
        assert new.ask("INSERT INTO backups VALUES ('db2', :term); COMMIT;") == []
        heard = old.on_reply()
        if isolation != "read committed":
            assert "could not serialize access" in heard[0]
            heard = old.ask(f"ROLLBACK; {begin} {SHOW_TERM}")
        assert heard == []
        old.ask("ROLLBACK;")
        # The same in a single statement, which writes only if the fence lets it pass.
        work = STATEMENT.replace("db2", "db1")
        old.ask(work)
        new.ask(work)
        assert anybody.ask("SELECT * FROM backups;") == ["db2|9", "db1|9"]
        assert anybody.ask("SELECT * FROM fence;") == ["backup|9"]
