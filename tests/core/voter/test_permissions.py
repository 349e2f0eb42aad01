"""What other local users can open in the state directory. Any reader of a file can lock it."""

import os
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from polity_cli.core.voter.departures import Departures
from polity_cli.core.voter.ledger import Ledger
from polity_cli.system.locks import restrict_to_writers


def modes(folder):
    return [path.stat().st_mode & 0o777 for path in folder.iterdir()]


@pytest.fixture
def no_umask():
    before = os.umask(0)
    yield
    os.umask(before)


def test_a_new_ledger_is_private_from_the_start(tmp_path, no_umask, monkeypatch):
    monkeypatch.setattr("polity_cli.core.voter.schema.restrict_to_writers", lambda path: None)
    with closing(Ledger.open(f"{tmp_path}/x.ledger", "n1")):
        assert modes(tmp_path) == [0o600] * 3


@pytest.mark.parametrize(("before", "after"), [(0o644, 0o600), (0o640, 0o600), (0o664, 0o660)])
def test_only_those_who_may_write_a_ledger_may_open_it(tmp_path, before, after):
    path = f"{tmp_path}/x.ledger"
    Ledger.open(path, "n1").close()
    os.chmod(path, before)
    with closing(sqlite3.connect(path, isolation_level=None)) as earlier_version:
        earlier_version.execute("BEGIN IMMEDIATE")
        assert modes(tmp_path) == [before] * 3
        with closing(Ledger.open(path, "n1")):
            assert modes(tmp_path) == [after] * 3
            write = f"import sqlite3; sqlite3.connect({path!r}, timeout=0).execute('BEGIN IMMEDIATE')"
            done = subprocess.run([sys.executable, "-c", write], capture_output=True, text=True)
            assert "locked" in done.stderr, "this process has kept its locks"


def test_a_link_is_not_followed(tmp_path, no_umask):
    (tmp_path / "file").touch(0o644)
    (tmp_path / "link").symlink_to("file")
    restrict_to_writers(f"{tmp_path}/link")
    assert modes(tmp_path) == [0o644] * 2


def test_no_umask_lets_others_write(tmp_path, no_umask):
    Departures(f"{tmp_path}/lib/polity", "polity", "n1").note("member-leave", [b"n2\t\t\tpolity=voter"])
    assert [modes(tmp_path / name) for name in ("", "lib", "lib/polity")] == [[0o755], [0o700], [0o644]]


def test_sqlite_needs_no_temporary_files(tmp_path):
    with closing(Ledger.open(f"{tmp_path}/x.ledger", "n1")) as ledger:
        assert ledger._db.execute("PRAGMA temp_store") == [(2,)]
