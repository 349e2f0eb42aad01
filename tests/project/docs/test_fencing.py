"""The examples of docs/guides/fencing.md work."""

import contextlib
import os
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import requests

from tests.support.guards import environment
from tests.support.needs import demand
from tests.support.pages import blocks

EXAMPLE: dict[str, Any] = {}
exec(blocks("guides/fencing", "python")[0], EXAMPLE)


def test_the_database_fence_rejects_writes_with_a_lower_term() -> None:
    demand(None if sqlite3.sqlite_version_info >= (3, 35) else "this SQLite has no RETURNING")
    setup, work = blocks("guides/fencing", "sql")
    statement = work.partition(" AS (")[2].partition(")\n")[0]
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.executescript(setup)

        def passes(term: int, role: str = "backup") -> bool:
            rows = db.execute(statement, {"role": role, "term": term}).fetchall()
            assert rows in ([], [(term,)])
            return bool(rows)

        passed = [term for term in (3, 3, 5, 4, 3, 5, 6, 5) if passes(term)]
        assert passed == [3, 3, 5, 5, 6]
        assert db.execute("SELECT * FROM fence").fetchall() == [("backup", 6)]
        assert not passes(9, "never heard of")


@dataclass
class Storage:
    """Object storage on loopback, as S3 does it. `version` makes an ETag of an object's content and term."""

    version: Callable[[bytes, str], str] = lambda body, term: f"{body!r} {term}"
    url: str = ""
    objects: dict[str, tuple[bytes, str, str]] = field(default_factory=dict)
    between: list[Callable[[], None]] = field(default_factory=list)  # one of these runs after each HEAD
    refusals: list[int] = field(default_factory=list)  # one of these answers the next PUT

    def put(self, body: bytes, term: int) -> None:
        """Write the one object as the example does."""
        with requests.Session() as http:
            http.trust_env = False
            EXAMPLE["put_fenced"](http, f"{self.url}/current", body, term)

    @property
    def body(self) -> bytes:
        return self.objects["/current"][0]


@contextlib.contextmanager
def serving(storage: Storage) -> Iterator[Storage]:
    class Handler(BaseHTTPRequestHandler):
        def do_HEAD(self) -> None:
            found = storage.objects.get(self.path)
            self.send_response(404 if found is None else 200)
            if found is not None:
                self.send_header("x-amz-meta-term", found[1])
                self.send_header("ETag", found[2])
            if storage.between:
                storage.between.pop(0)()
            self.end_headers()

        def do_PUT(self) -> None:
            body, term = self.rfile.read(int(self.headers["Content-Length"])), self.headers["x-amz-meta-term"]
            found = storage.objects.get(self.path)
            is_as_seen = (
                self.headers["If-None-Match"] == "*"
                if found is None
                else self.headers["If-Match"] == found[2]
            )
            code = storage.refusals.pop(0) if storage.refusals else 200 if is_as_seen else 412
            if code == 200:
                storage.objects[self.path] = (body, term, storage.version(body, term))
            self.send_response(code)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True)
        thread.start()
        storage.url = f"http://127.0.0.1:{server.server_port}"
        try:
            yield storage
        finally:
            server.shutdown()


@pytest.mark.parametrize("exists", [False, True])
def test_the_object_store_fence_rejects_writes_with_a_lower_term(exists: bool) -> None:
    with serving(Storage()) as storage:
        if exists:
            storage.put(b"7", 7)
        # The new holder writes between the old holder's read and write.
        storage.between = [lambda: storage.put(b"9", 9)]
        with pytest.raises(EXAMPLE["Replaced"]):
            storage.put(b"late", 7)
        assert storage.body == b"9"
        # The new holder finds that another write was faster, and tries again.
        storage.between = [lambda: storage.put(b"9 too", 9)]
        storage.put(b"11", 11)
        assert storage.body == b"11"


def test_a_write_is_tried_again_after_a_conflict_and_other_errors_are_reported() -> None:
    with serving(Storage(refusals=[409, 409, 403])) as storage:
        with pytest.raises(requests.HTTPError, match="403"):
            storage.put(b"7", 7)
        assert storage.objects == {}
        storage.refusals = [409]
        storage.put(b"7", 7)
        assert (storage.body, storage.refusals) == (b"7", [])


def test_versions_derived_only_from_content_do_not_work_as_a_fence() -> None:
    with serving(Storage(lambda body, _: repr(body))) as storage:
        storage.put(b"same", 7)
        storage.between = [lambda: storage.put(b"same", 9)]
        storage.put(b"late", 7)
        assert storage.body == b"late"


def test_the_ssh_script_can_only_run_the_guarded_command(tmp_path: Path) -> None:
    """This uses the script and the authorized_keys line of fencing.md, with a fake ssh between them."""
    data, backup, tools = (tmp_path / name for name in ("data", "backup", "tools"))
    for folder in (data, backup, tools):
        folder.mkdir()
    (data / "file").write_text("precious")
    (line,) = [block for block in blocks("guides/fencing", "text") if "command=" in block]
    forced = line.removeprefix('command="').rpartition('",restrict')[0].replace('\\"', '"')
    for old, new in (("/srv/backup/term", tmp_path / "term"), ("/srv/backup/data", backup)):
        assert old in forced
        forced = forced.replace(old, str(new))
    (script,) = [block for block in blocks("guides/fencing", "sh") if "| ssh " in block]
    guarded = " ".join([sys.executable, "-m", "polity_cli"])
    programs = {
        "run-backup": script.replace("/srv/data", str(data)),
        "polity": f'#!/bin/sh\nexec {guarded} "$@"\n',
        "ssh": f"#!/bin/sh\nunset POLITY_TERM\nSSH_ORIGINAL_COMMAND=$2 exec sh -c '{forced}'\n",
    }
    for name, text in programs.items():
        (tools / name).write_text(text)
        (tools / name).chmod(0o755)

    def backs_up(term: str) -> subprocess.CompletedProcess[str]:
        path = f"{tools}{os.pathsep}{os.environ['PATH']}"
        return subprocess.run(
            [tools / "run-backup"],
            env=environment(PATH=path, POLITY_TERM=term),
            capture_output=True,
            text=True,
            check=False,
        )

    assert backs_up("9").returncode == 0
    assert (backup / "file").read_text() == "precious"
    (data / "file").write_text("old news")
    late = backs_up("7")
    assert late.returncode == 3
    assert "has seen term 9" in late.stderr
    assert (backup / "file").read_text() == "precious"
    escape = subprocess.run(
        [tools / "ssh", "store", "9 -- touch /nowhere"],
        env=environment(PATH=f"{tools}{os.pathsep}{os.environ['PATH']}"),
        capture_output=True,
        check=False,
    )
    assert escape.returncode == 2


def test_the_backup_over_ssh_fails_if_tar_does(tmp_path):
    (example,) = (block for block in blocks("guides/fencing", "sh") if "| ssh" in block)
    for name, text in {"run-backup": example, "tar": "#!/bin/sh\nexit 2", "ssh": "#!/bin/sh\ncat"}.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    assert subprocess.run([tmp_path / "run-backup"], env={"PATH": f"{tmp_path}:/usr/bin"}).returncode == 2
