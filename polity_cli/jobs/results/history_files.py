"""Stores the lines of a node's job history, and serves them in pages without parsing them.

A history directory has a subdirectory for each day in UTC, one for schedules and one for running attempts.
Each of those has one file per job. It belongs to the user who adds the jobs, and is apart from a job's own
files, so that it outlives the job. It has neither commands nor output, and is readable by all, because
the agent may have another user.
"""

import fcntl
import os
import shutil
import zlib
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from glob import glob
from pathlib import Path

from polity_cli.core.config.agent_records import rpc_port
from polity_cli.core.config.paths import escaped
from polity_cli.core.config.settings import Settings
from polity_cli.core.transport.questions import Body
from polity_cli.jobs.schedulers.names import scheduler_folders
from polity_cli.system.clock import DAY_S, time, utc

HISTORY_TOPIC = "job_history"
KEPT_DAYS = 9
"""How many days with records are kept. They are counted, so that a wrong clock cannot delete them all."""
MAX_FILE_BYTES = 2 << 20
"""A file does not grow beyond this. It has room for about 10,000 attempts, or seven per minute."""
SCHEDULES = "schedules"
_RUNNING = "running"
_PAGE_BYTES = 512 << 10
"""A page ends after this much text. Compressed, that is about as much as one attempt's output."""


def folder_in(parent: str, namespace: str, rpc_addr: str) -> Path:
    """Return the history directory of a cluster, within a scheduler's directory. No job has such a name."""
    return Path(parent, ".history", f"{escaped(namespace)}@{rpc_port(rpc_addr)}")


def day_of(at: float) -> str:
    return utc(int(at))[:10]


def append(path: Path, line: bytes, *, syncs: bool = False) -> None:
    """Add a line to a file, and with `syncs` wait for the disk. Raises OSError."""
    with open(_open(path, os.O_APPEND), "wb") as file:
        if os.fstat(file.fileno()).st_size + len(line) < MAX_FILE_BYTES:
            file.write(b"\n" + line)  # A full disk may have cut the previous line short.
        if syncs:
            file.flush()
            os.fsync(file.fileno())


@contextmanager
def showing(folder: Path, name: str, line: bytes) -> Iterator[None]:
    """Add `line` to a job's history only for the duration of the block, or until this process dies."""
    path = folder / _RUNNING / name
    fd = None
    with suppress(OSError):
        path.unlink(missing_ok=True)  # A reader may have locked the previous file.
        fd = _open(path, os.O_EXCL)
        fcntl.flock(fd, fcntl.LOCK_EX)
        os.write(fd, line)
    try:
        yield
    finally:
        if fd is not None:
            os.close(fd)


def _open(path: Path, flags: int) -> int:
    _make_folder(path.parent)
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o644)
    os.fchmod(fd, 0o644)  # whatever the job's umask
    return fd


def _make_folder(path: Path) -> None:
    if not path.exists():
        _make_folder(path.parent)
        path.mkdir(exist_ok=True)
        path.chmod(0o755)


def prune(folder: Path, jobs: Collection[str]) -> None:
    """Make room for another day, and delete what remains of jobs other than `jobs`. Raises OSError."""
    for day in sorted(folder.glob("[0-9]*"), reverse=True)[KEPT_DAYS - 1 :]:
        shutil.rmtree(day, ignore_errors=True)
    for path in (*folder.glob(f"{SCHEDULES}/*"), *folder.glob(f"{_RUNNING}/*")):
        if path.name not in jobs and path.stat().st_mtime < time() - KEPT_DAYS * DAY_S:
            path.unlink()


def page(settings: Settings, question: Body) -> Body:
    """Return the files from the day `since` on that sort after `after`, of the job `name` or of all jobs.

    Reading and compressing release the interpreter's lock, so the agent keeps handling heartbeats. Raises
    OSError.
    """
    folders = [folder_in(parent, settings.namespace, settings.rpc_addr) for parent in scheduler_folders()]
    since, after, wanted = (str(question.get(key, "")) for key in ("since", "after", "name"))
    found = sorted(
        (f"{part.name}/{name}@{index}", folder, part, name)
        for index, folder in enumerate(folders)
        for part in folder.glob("*/")
        if part.name >= max(since, after.partition("/")[0])  # The names with letters sort last.
        for name in glob("*", root_dir=part)
        if wanted in ("", name)
    )
    files = []
    size = 0
    for key, folder, part, name in found:
        if key <= after:
            continue
        # An attempt may start or end meanwhile, and must not then look as if it had been killed.
        lines = [_shown(folder, name), b"" if part.name == _RUNNING else read(part / name)]
        text = b"\n".join([*lines, _shown(folder, name)])
        files.append([name, zlib.compress(text, 1)])
        size += len(text)
        if size >= _PAGE_BYTES:
            return {"files": files, "after": key}
    return {"files": files, "after": ""}


def read(path: Path) -> bytes:
    """Return the content of a file, which is empty if it is missing. Raises OSError."""
    with suppress(FileNotFoundError), path.open("rb") as file:
        return file.read(MAX_FILE_BYTES)
    return b""


def _shown(folder: Path, name: str) -> bytes:
    """Return the line that `showing` is showing, if any."""
    with suppress(FileNotFoundError), (folder / _RUNNING / name).open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return file.read(MAX_FILE_BYTES)
    return b""


def lines_in(compressed: bytes) -> list[str]:
    """Return the lines of one file of a page, or none if it is damaged."""
    with suppress(zlib.error):
        text = zlib.decompressobj().decompress(compressed, 2 * MAX_FILE_BYTES)
        return [line for line in text.decode(errors="replace").split("\n") if line]
    return []
