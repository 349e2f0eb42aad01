"""The locks of `polity run` and of failover on this node.

Each role that was ever run here has a file in the state directory. A run keeps it locked, and writes into it
what it holds. The kernel ends the lock with the last process that has it, but the content stays. So an
unlocked file with content shows a role that was left behind: this node holds it, and no run is alive.
"""

import errno
import hashlib
import json
import os
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from time import time

from polity_cli.config.paths import file_of
from polity_cli.errors import BadConfiguration
from polity_cli.system import locks

_RETRY_S = 30.0
"""A role that was left behind is given back at most this often."""
_LOCK_TIMEOUT_S = 0.3
"""Other processes lock the file for an instant when they read it."""
_BYTES = 400
_ROLE_HASH = 16
"""The length of the hash that stands for the role in the name of its file."""


class RunLock:
    """The lock of one role's runs on this node, and the file that says what they hold.

    The file excludes only processes with the same state directory. So a run also binds two sockets, whose
    names are unique on the machine: `node_socket` excludes runs with other state directories, and
    `runner_socket` shows that a run has the lock. A process that only gives back the role of a killed run has
    no `runner_socket`.
    """

    def __init__(self, path: str, fd: int) -> None:
        self.path = path
        self.fd = fd
        self.node_socket: int | None = None
        self.runner_socket: int | None = None

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptors that a child process must inherit to keep the lock."""
        return (self.fd,) if self.node_socket is None else (self.fd, self.node_socket)

    def write(self, role: str, term: int) -> None:
        """Save that the role is held in this term, or with term 0 that it may soon be held.

        Only term 0 is durable when this returns, which is enough after a crash. Raises BadConfiguration.
        """
        # This is JSON, since role names have no control characters. Importing json would take longer.
        name = role.replace("\\", r"\\").replace('"', r"\"")
        self._write(f'{{"role": "{name}", "term": {term}}}'.encode(), is_durable=not term)

    def clear(self) -> None:
        """Save that nothing is held any more."""
        self._write(b"")

    def read(self) -> tuple[str, int] | None:
        """Return the role and term that an earlier run has left behind, or None."""
        data = os.pread(self.fd, 4096, 0)
        if not data:
            return None

        with suppress(ValueError, KeyError, TypeError):
            found = json.loads(data)
            return str(found["role"]), int(found["term"])
        return None

    def close(self) -> None:
        for fd in (*self.fds, self.runner_socket):
            if fd is not None:
                os.close(fd)

    def _write(self, data: bytes, *, is_durable: bool = True) -> None:
        # Always the same length, and shorter than a disk sector, so that a crash cannot leave half of it.
        try:
            if data:
                os.pwrite(self.fd, data.ljust(_BYTES), 0)
            else:
                os.ftruncate(self.fd, 0)
            if is_durable:
                os.fsync(self.fd)
        except OSError as error:
            raise _unwritable(self.path, error) from error


def lock_run(state_dir: str, namespace: str, node: str, role: str, *, agent: str) -> RunLock | None:
    """Return the lock for running `role` on this node, or None if another process has it.

    `agent` is the address of the Serf agent that the cluster knows. It tells nodes of the same name apart.
    Raises BadConfiguration.
    """
    lock = _lock(file_of_role(state_dir, namespace, node, role, "run"), create=True)
    if lock is not None:
        try:
            lock.node_socket = _bind(_node_socket(namespace, node, role, agent))
            lock.runner_socket = _bind(_runner_socket(namespace, node, role, agent))
        except BlockingIOError:
            lock.close()
            return None
    return lock


def file_of_role(state_dir: str, namespace: str, node: str, role: str, kind: str) -> str:
    """Return the path of the file of this kind that a role has on this node."""
    return file_of(state_dir, namespace, node, f"{_sha256(role)[:_ROLE_HASH]}.{kind}")


def has_runner(namespace: str, node: str, role: str, *, agent: str) -> bool:
    """Whether a run has the lock of a role, and not a process that gives back what a killed run held.

    False if that cannot be determined.
    """
    with suppress(OSError), closing(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)) as visitor:
        visitor.connect(_runner_socket(namespace, node, role, agent))
        return True
    return False


def _node_socket(namespace: str, node: str, role: str, agent: str) -> str:
    # The place may be longer than the name of a socket.
    return f"\0polity-run {_sha256(f'{node} {agent} {namespace} {role}')}"


def _runner_socket(namespace: str, node: str, role: str, agent: str) -> str:
    return f"{_node_socket(namespace, node, role, agent)} runner"


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _bind(name: str) -> int | None:
    """Bind an abstract socket (unix(7)), whose name only one process of a machine and its children can have.

    Raises BlockingIOError if another process has it. Returns None where such sockets are not allowed, as in
    some services.
    """
    try:
        place = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    except OSError:
        return None
    with closing(place):
        try:
            place.bind(name)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise BlockingIOError from error
            return None
        return place.detach()


def lock_failover(state_dir: str, namespace: str, node: str) -> RunLock | None:
    """Return the lock for managing failover on this node, or None if another process has it.

    Raises BadConfiguration.
    """
    return _lock(file_of(state_dir, namespace, node, "succession"), create=True)


def orphans(state_dir: str, namespace: str, node: str) -> Iterator[tuple[str, int, RunLock]]:
    """Yield the roles that killed runs have left behind, with their terms, each locked until the next one.

    Term 0 means that the run was killed before it knew its term.
    """
    for path in paths(state_dir, namespace, node):
        lock = _lock(path, create=False) if os.path.getsize(path) else None
        if lock is None:
            continue
        try:
            held = lock.read()
            if held is not None:
                yield (*held, lock)
        finally:
            lock.close()


def paths(state_dir: str, namespace: str, node: str) -> list[str]:
    """Return the files of all roles that were ever run on this node."""
    begin, end = file_of(state_dir, namespace, node, ""), ".run"
    try:
        files = [os.path.join(state_dir, name) for name in sorted(os.listdir(state_dir))]
    except OSError:
        return []
    # Check the length as well, because the name of another node may begin with this one's.
    length = len(begin) + _ROLE_HASH + len(end)
    return [file for file in files if file.startswith(begin) and file.endswith(end) and len(file) == length]


def is_left_behind(path: str) -> bool:
    """Whether a killed run has left a role behind, unless this was found in the last 30 seconds."""
    try:
        known = os.stat(path)
    except OSError:
        return False
    if not known.st_size or abs(time() - known.st_mtime) < _RETRY_S:
        return False
    lock = _lock(path, create=False)
    if lock is None:
        return False
    os.utime(lock.fd)
    lock.close()
    return True


def _lock(path: str, *, create: bool) -> RunLock | None:
    """Lock a file; None if another process has it, or if it does not exist and `create` is false."""
    try:
        if create:
            os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
            fd = locks.acquire(path, _LOCK_TIMEOUT_S)
        else:
            fd = locks.acquire(path, flags=os.O_RDWR)
    except OSError as error:
        if not create:
            return None
        raise _unwritable(path, error) from error
    return None if fd is None else RunLock(path, fd)


def _unwritable(path: str, error: OSError) -> BadConfiguration:
    return BadConfiguration(
        f"{path} cannot be written: {error.strerror}",
        hint="free some space, run the command as the owner of the folder, or name another with --state-dir",
    )
