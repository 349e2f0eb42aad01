"""Provides the local locks that allow only one run per role on this node.

Each role in use has a *run file* in the state directory. A run keeps the file locked, and writes its role and
term into it. The kernel releases the lock when the last process that holds it exits, but the content remains.
An unlocked file with a term therefore indicates an abandoned role: this node holds it, but no run is alive.
The file may instead record a halt (`halts.py`).

A process with a different state directory gets the file from the agent (`core/transport/lending.py`).

A frozen Python block would keep its lock forever. Each role therefore has a *spare* lock, with its own file
and sockets, which another block can take once the frozen block's lease has expired. The leases then provide
mutual exclusion, as they do for two containers without a common lock (`run/handover.py`).
"""

import errno
import hashlib
import json
import os
import socket
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from itertools import count
from typing import Any, NamedTuple, Protocol

from polity_cli.core.config.paths import file_of, unwritable
from polity_cli.core.wire.report import Halt
from polity_cli.errors import BadConfiguration
from polity_cli.system import locks
from polity_cli.system.clock import SYSTEM
from polity_cli.system.files import make_private_folder

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import fcntl

_RETRY_S = 30.0
"""The interval between attempts to release an abandoned role."""
_LOCK_TIMEOUT_S = 0.3
"""How long to wait for the lock, which other processes take briefly when they read the file."""
_REMOVE_UNUSED_AFTER_S = 5.0
"""An empty file is removed after this time, so that a busy lock does not create its file for each run."""
MAX_PROCESS_SOCKETS = 16
"""They only help to detect deadlocks, and a program with hundreds of locks needs its descriptors."""
_process_sockets: set[int | None] = set()
_SPARE_LOCK_SUFFIX = "\n"
"""The suffix of a spare lock's name. No role name can contain this character."""
_CONTENT_BYTES = 480
_ROLE_HASH_LENGTH = 16
"""The length of the role's hash in a file name, in hex digits."""


class AgentFiles(Protocol):
    """The interface for borrowing run files from the agent (see `transport.lending.RunFiles`)."""

    @property
    def has_agent(self) -> bool: ...

    def borrow(self, role: str) -> int | None: ...


class RunInvocation(NamedTuple):
    """Identifies one `polity run`. Role, node and term can be the same in two clusters."""

    id: str
    """A random value."""
    session: int
    """The ID of the session in which the command starts."""
    start_tick: int = 0
    """A time just before the command started, in clock ticks since the boot."""
    pid_scope: str = ""
    """Names the boot and the PID namespace to which both numbers apply. Empty if that is unknown."""
    spares_daemons: bool = False
    """Whether the run has --leave-running, so that its daemons never keep the role."""
    uid: int = 0
    """The user of the run."""


class RunRecord(NamedTuple):
    """The content of a run file."""

    role: str
    term: int
    is_block: bool = False
    is_lent: bool = False
    free_in: bytes = b""
    """The cluster ID, set once a block, or a command that `halts`, has waited for all previous commands.

    For a block, an unlocked file then proves that the work of this term has stopped.
    """
    halts: bool = False
    """Whether the node must keep the role if the run dies."""
    is_tried: bool = False
    """Whether a hook has started a process to release the role."""
    is_idle: bool = False
    """Whether the work of this term is over, or cannot start before a quorum answers."""
    exit_code: int | None = None
    """The result of a job, if the voters could not be told."""
    is_on_terminal: bool = False
    """Whether the command shares its caller's process group, which the kernel does not kill with polity."""
    invocation: RunInvocation | None = None
    """None unless the work is a command."""
    is_plain_lock: bool = False
    """Whether survivors of the command must prevent a failover (`RunSpec.is_plain_lock`)."""


class RunLock:
    """The node-local lock on a role, and the run file that records the term in which it is held.

    The file excludes only processes with the same state directory. So a run also binds two sockets, whose
    names are unique on the machine: `node_socket` excludes runs with other state directories, and
    `runner_socket` shows that a run has the lock. A process that only releases the role of a killed run has
    no `runner_socket`. A third, `process_socket`, shows which process has the lock.
    """

    def __init__(self, path: str, fd: int) -> None:
        self.path = path
        self.fd = fd
        self.node_socket: int | None = None
        self.runner_socket: int | None = None
        self.process_socket: int | None = None
        self.name = ""
        """The name of `node_socket`, for `showing_command`."""
        self.is_block = False
        self.is_lent = False
        self.is_on_terminal = False
        self.invocation: RunInvocation | None = None
        self.is_plain_lock = False
        self.earlier_halt: Halt | None = None
        """The halt that this run has found. It stays in force unless a repetition succeeds."""
        self._is_closed = False

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptors that a child process must inherit to keep the lock."""
        return (self.fd,) if self.node_socket is None else (self.fd, self.node_socket)

    def write(self, role: str, term: int) -> None:
        """Record that the role is held in this term; term 0 means that it may soon be held.

        Only term 0 is synced to disk, which is enough to release the role after a crash. Raises
        BadConfiguration.
        """
        record = self._new_record(role, term)
        if not term and self.invocation:
            # No command has started, so newer processes in the session must not count as its survivors.
            record = record._replace(invocation=self.invocation._replace(start_tick=0, pid_scope=""))
        self._save(record, is_durable=not term)

    def forget_term(self, role: str) -> None:
        """Record that the command may still be running, in any term. Raises BadConfiguration."""
        self._save(self._new_record(role, 0), is_durable=True)

    def _new_record(self, role: str, term: int) -> RunRecord:
        return RunRecord(
            role,
            term,
            self.is_block,
            self.is_lent,
            halts=self.earlier_halt is not None,
            is_on_terminal=self.is_on_terminal,
            invocation=self.invocation,
            is_plain_lock=self.is_plain_lock,
        )

    def note_free(self, role: str, term: int, cluster_id: bytes) -> None:
        """Record that all previous commands have stopped.

        Only then may a block's role be marked as released.
        """
        if self.is_block:
            with suppress(BadConfiguration):  # after a kill, the next holder then waits for the lease
                self._save(self._new_record(role, term)._replace(free_in=cluster_id), is_durable=False)

    def note_idle(self, exit_code: int | None = None) -> None:
        """Record that no work runs in the recorded term, until the next `write`."""
        if record := self.record():
            with suppress(BadConfiguration):  # the work then counts as running, or as interrupted
                idle = record._replace(is_idle=True, exit_code=exit_code)
                self._save(idle, is_durable=exit_code is not None)

    def note_start(self, role: str, term: int, cluster_id: bytes) -> None:
        """Record that the node must keep the role if the run dies from now on. Raises BadConfiguration."""
        self._save(self._new_record(role, term)._replace(halts=True, free_in=cluster_id), is_durable=True)

    def note_release(self, role: str, term: int) -> None:
        """Undo `note_start` and any earlier halt, so that the role is released even if the run dies."""
        self.earlier_halt = None
        with suppress(BadConfiguration):  # the run can still release the role itself
            self._save(self._new_record(role, term), is_durable=True)

    def note_halt(self, halt: Halt) -> None:
        """Replace the record with a halt, which has no "term" to release. Raises BadConfiguration."""
        fields = {"role": halt.seat, "halted": halt.term, "why": halt.why}
        self._write(json.dumps(fields, ensure_ascii=False).encode())

    def halt(self) -> Halt | None:
        """Return the halt that the file records, or None. The role may have been released since."""
        with suppress(ValueError, KeyError, TypeError, OverflowError):  # it has other content, or none
            fields = json.loads(os.pread(self.fd, 4096, 0))
            return Halt(str(fields["role"]), int(fields["halted"]), str(fields["why"]))
        return None

    def clear(self) -> None:
        """Record that this run holds no role."""
        if self.earlier_halt is None:
            self._write(b"")
        else:
            self.note_halt(self.earlier_halt)

    def read(self) -> tuple[str, int] | None:
        """Return the role and term that an earlier run has left behind, or None."""
        record = self.record()
        return None if record is None else (record.role, record.term)

    def record(self) -> RunRecord | None:
        """Return the full record that an earlier run left in the file, or None."""
        with suppress(ValueError, KeyError, TypeError, OverflowError):  # the file is empty or damaged
            fields = json.loads(os.pread(self.fd, 4096, 0))
            term = int(fields["term"])
            return RunRecord(
                str(fields["role"]),
                int(fields.get("lent", term)),
                is_block="block" in fields,
                is_lent="lent" in fields,
                free_in=bytes.fromhex(fields.get("block", fields.get("halts", ""))),
                halts="halts" in fields,
                is_tried="tried" in fields,
                is_idle="idle" in fields,
                exit_code=int(fields["exit"]) % 256 if "exit" in fields else None,
                is_on_terminal="tty" in fields,
                invocation=_invocation_in(fields) if "id" in fields else None,
                is_plain_lock="plain" in fields,
            )
        return None

    def close(self) -> None:
        """Unlock. If the file still records a block's role, the cleanup marks that role as released."""
        if self.is_block and not self._is_closed:
            fcntl.flock(self.fd, fcntl.LOCK_UN)  # a child may have been forked without Python's knowledge
        self.close_inherited()

    def close_inherited(self) -> None:
        """Close this process's descriptors after a fork. The parent keeps the lock."""
        if not self._is_closed:
            self._is_closed = True
            os.close(self.fd)
            _process_sockets.discard(self.process_socket)
            for fd in (self.process_socket, self.node_socket, self.runner_socket):
                if fd is not None:
                    socket.close(fd)  # gevent's `os.close` would keep the name bound for a while

    def _save(self, record: RunRecord, *, is_durable: bool) -> None:
        fields: dict[str, object] = {"role": record.role, "term": record.term}
        if record.is_lent:
            fields["lent"] = record.term
        if record.is_block:
            fields["block"] = record.free_in.hex()
        if record.halts:
            fields["halts"] = record.free_in.hex()
        if record.is_tried:
            fields["tried"] = 1
        if record.is_on_terminal:
            fields["tty"] = 1
        if record.invocation is not None:
            fields |= {"id": record.invocation.id, "sid": record.invocation.session}
            fields |= {"tick": record.invocation.start_tick, "scope": record.invocation.pid_scope}
            fields["uid"] = record.invocation.uid
            if record.invocation.spares_daemons:
                fields["left"] = 1
        if record.is_plain_lock:
            fields["plain"] = 1
        if record.is_idle:
            fields["idle"] = 1
        if record.exit_code is not None:
            fields["exit"] = record.exit_code
        content = json.dumps(fields, ensure_ascii=False)  # escapes might not fit
        self._write(content.encode(), is_durable=is_durable)

    def _write(self, data: bytes, *, is_durable: bool = True) -> None:
        # The content has a fixed length that fits in one disk sector, so a crash cannot tear the write.
        try:
            if data:
                os.pwrite(self.fd, data.ljust(_CONTENT_BYTES), 0)
            else:
                os.ftruncate(self.fd, 0)
            if is_durable:
                os.fsync(self.fd)
        except OSError as error:
            raise unwritable(self.path, error) from error


def _invocation_in(fields: dict[str, Any]) -> RunInvocation:
    return RunInvocation(
        str(fields["id"]),
        int(fields["sid"]),
        int(fields.get("tick", 0)),
        str(fields.get("scope", "")),
        "left" in fields,
        int(fields.get("uid", 0)),
    )


def lock_run(
    state_dir: str,
    namespace: str,
    node: str,
    role: str,
    *,
    agent: str,
    is_block: bool = False,
    agent_files: AgentFiles | None = None,
    passes_frozen: bool = False,
) -> RunLock | None:
    """Return the lock for running `role` on this node, or None if another process has it.

    `agent` is the Serf agent's address in the cluster, which distinguishes nodes of the same name.
    `agent_files` is the node's `polity agent`. With `passes_frozen`, this succeeds even if a frozen block
    holds one of the role's two locks. Raises BadConfiguration.
    """
    takes_spare = passes_frozen and _is_bound(_runner_socket(namespace, node, role, agent))
    name = role + _SPARE_LOCK_SUFFIX if takes_spare else role
    path = file_of_role(state_dir, namespace, node, name, "run")
    if agent_files is None or _shares_agent_state_dir(state_dir, namespace, node):
        lock = _lock(path, create=True)
    else:
        lock = _lock_borrowed_file(path, name, agent_files)
    if lock is None:
        return None
    lock.is_block = is_block
    lock.name = _node_socket(namespace, node, name, agent)
    with suppress(BlockingIOError):
        lock.node_socket = _bind(lock.name)
        lock.runner_socket = _bind(_runner_socket(namespace, node, name, agent))
        if len(_process_sockets) < MAX_PROCESS_SOCKETS:
            lock.process_socket = _bind(_process_socket(lock.name, os.getpid(), is_block))
            _process_sockets.add(lock.process_socket)
        if passes_frozen or not _is_bound(_runner_socket(namespace, node, role + _SPARE_LOCK_SUFFIX, agent)):
            return lock
    lock.close()
    return None


def term_of_block(
    state_dir: str, namespace: str, node: str, role: str, *, agent: str, agent_files: AgentFiles | None
) -> int:
    """Return the term of the Python block that has one of the role's two locks while the other is free, or 0.

    If the lease of that term is over, the block is frozen, and the caller may take the free lock.
    """
    names = [
        name
        for name in (role, role + _SPARE_LOCK_SUFFIX)
        if _is_bound(_runner_socket(namespace, node, name, agent))
    ]
    if len(names) != 1:
        return 0
    path = file_of_role(state_dir, namespace, node, names[0], "run")
    is_own = _shares_agent_state_dir(state_dir, namespace, node)
    with suppress(OSError):
        fd = None if agent_files is None or is_own else agent_files.borrow(names[0])
        if fd is None:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with closing(RunLock(path, fd)) as file:
            record = file.record()
        return record.term if record and record.is_block else 0
    return 0


def _shares_agent_state_dir(state_dir: str, namespace: str, node: str) -> bool:
    return locks.is_writable(file_of(state_dir, namespace, node, "socket")) and locks.is_writable(state_dir)


def lock_number(namespace: str, node: str, role: str, *, agent: str) -> tuple[int, int | None]:
    """Return the lowest number that no other waiter for the role has on this node, and its socket.

    Voters store a queue entry for each number, so numbers are reused to keep the total small.
    """
    for number in count():
        with suppress(BlockingIOError):
            fd = _bind(_waiter_socket(namespace, node, role, agent, number))
            break
    return (os.getpid() if fd is None else number), fd


def file_of_role(state_dir: str, namespace: str, node: str, role: str, kind: str) -> str:
    """Return the path of a role's file on this node; `kind` is its extension."""
    return file_of(state_dir, namespace, node, f"{_sha256(role)[:_ROLE_HASH_LENGTH]}.{kind}")


def has_runner(namespace: str, node: str, role: str, *, agent: str) -> bool:
    """Return whether a run holds the role's lock, rather than a process that cleans up after a killed run.

    Returns False if that cannot be determined.
    """
    return any(
        _is_bound(_runner_socket(namespace, node, name, agent)) for name in (role, role + _SPARE_LOCK_SUFFIX)
    )


def is_locked_by(pid: int, namespace: str, node: str, role: str, *, agent: str, is_block: bool) -> bool:
    """Return whether this process is known to have the role's lock, for a block or else for a command."""
    return any(
        _is_bound(_process_socket(_node_socket(namespace, node, name, agent), pid, is_block))
        for name in (role, role + _SPARE_LOCK_SUFFIX)
    )


def showing_command(lock_name: str, term: int) -> AbstractContextManager[None]:
    """Make `has_command` return True within this context, or until this process is killed."""
    return _bound(_command_socket(lock_name, term)) if lock_name else nullcontext()


def showing_suspension(invocation_id: str) -> AbstractContextManager[None]:
    """Make `suspended_roles` list the role of this invocation. Unlike a write to its file, it cannot hang."""
    return _bound(_suspension_socket(invocation_id))


def suspended_roles(state_dir: str, namespace: str, node: str) -> Iterator[str]:
    """Yield the roles whose commands are suspended on a terminal of this node."""
    for path in paths(state_dir, namespace, node):
        with suppress(OSError):
            record = _read_record(path)
            if record and record.invocation and _is_bound(_suspension_socket(record.invocation.id)):
                yield record.role


def halt_in(path: str, why_abandoned: str) -> Halt | None:
    """Return the halt in a run file, even if the run has died before it could record that. Raises OSError."""
    with closing(RunLock(path, os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK))) as file:
        record = file.record()
        if not (record and record.halts):
            return file.halt()
    lock = _lock(path, create=False)
    if lock is None:
        return None
    with closing(lock):
        record = lock.record()  # the run may have ended meanwhile
        return Halt(record.role, record.term, why_abandoned) if record and record.halts else lock.halt()


def clear_halt(path: str, halt: Halt) -> None:
    """Empty a run file, unless a run has it or has replaced this halt. Raises BadConfiguration."""
    if lock := _lock(path, create=False):
        with closing(lock):
            if lock.halt() == halt:
                lock.clear()


def _read_record(path: str) -> RunRecord | None:
    with closing(RunLock(path, os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK))) as file:
        return file.record()


@contextmanager
def _bound(name: str) -> Iterator[None]:
    fd = None
    with suppress(BlockingIOError):
        fd = _bind(name)
    try:
        yield
    finally:
        if fd is not None:
            os.close(fd)


def has_command(namespace: str, node: str, role: str, term: int, *, agent: str) -> bool:
    """Return whether the command of this term runs. Returns False if that cannot be determined."""
    return _is_bound(_command_socket(_node_socket(namespace, node, role, agent), term))


def has_waiter(namespace: str, node: str, role: str, number: int, *, agent: str) -> bool:
    """Return whether a process holds this number from `lock_number`."""
    return _is_bound(_waiter_socket(namespace, node, role, agent, number))


def _is_bound(name: str) -> bool:
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        probe.connect(name)
        return True
    return False


def _waiter_socket(namespace: str, node: str, role: str, agent: str, number: int) -> str:
    return f"{_node_socket(namespace, node, role, agent)} waiter {number}"


def _node_socket(namespace: str, node: str, role: str, agent: str) -> str:
    # Hashed, because the parts together may be too long for the name of a socket.
    return f"\0polity-run {_sha256(f'{node} {agent} {namespace} {role}')}"


def _runner_socket(namespace: str, node: str, role: str, agent: str) -> str:
    return f"{_node_socket(namespace, node, role, agent)} runner"


def _process_socket(lock_name: str, pid: int, is_block: bool) -> str:
    pid_namespace = 0  # containers with a common network have the same sockets, but their own process IDs
    with suppress(OSError):
        pid_namespace = os.stat("/proc/self/ns/pid").st_ino
    return f"\0polity-run {_sha256(f'{lock_name} {pid_namespace} {pid} {is_block}')}"


def _command_socket(lock_name: str, term: int) -> str:
    return f"{lock_name} {term}"


def _suspension_socket(invocation_id: str) -> str:
    return f"\0polity-run {_sha256(invocation_id)} suspended"


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _bind(name: str) -> int | None:
    """Bind an abstract socket (unix(7)), and return its descriptor.

    On one machine, only one process and its children can hold a name. Raises BlockingIOError if another
    process holds it. Returns None where such sockets are not allowed, as in some services.
    """
    try:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    except OSError:
        return None
    with sock:
        try:
            sock.bind(name)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise BlockingIOError from error
            return None
        return sock.detach()


def orphans(state_dir: str, namespace: str, node: str) -> Iterator[tuple[str, int, RunLock]]:
    """Yield role, term and lock of each role that a killed run has left behind.

    Each lock is released when the iteration continues. Term 0 means that the run was killed before it knew
    its term. This also removes the files of roles that are no longer used.
    """
    for path in paths(state_dir, namespace, node):
        try:
            stat = os.stat(path)
        except FileNotFoundError:
            continue
        lock = _lock(path, create=False) if stat.st_size or _is_unused(stat) else None
        if lock is None:
            continue
        try:
            held = lock.read()
            if held is not None:
                yield (*held, lock)
            elif _is_unused(os.fstat(lock.fd)):
                with suppress(OSError):
                    os.unlink(path)  # under the lock, so that the next process to lock it notices
        finally:
            lock.close()


def remove_unused(state_dir: str, namespace: str, node: str) -> None:
    """Remove the run files of roles that are no longer used, without releasing abandoned roles."""
    for _ in orphans(state_dir, namespace, node):
        pass


def _is_unused(stat: os.stat_result) -> bool:
    return not stat.st_size and abs(SYSTEM.time() - stat.st_mtime) > _REMOVE_UNUSED_AFTER_S


def paths(state_dir: str, namespace: str, node: str) -> list[str]:
    """Return the files of the roles that are in use on this node."""
    suffix = ".run"
    try:
        files = sorted(
            os.path.join(state_dir, name) for name in os.listdir(state_dir) if name.endswith(suffix)
        )
    except OSError:
        return []
    if not files:  # the usual case for the agent, which looks every second
        return []
    prefix = file_of(state_dir, namespace, node, "")
    # Check the length as well, because the name of another node may start with this node's name.
    length = len(prefix) + _ROLE_HASH_LENGTH + len(suffix)
    return [file for file in files if file.startswith(prefix) and len(file) == length]


def is_left_behind(path: str) -> bool:
    """Return whether a killed run has left a role behind in this file.

    A True result touches the file, and the result is False for 30 seconds after any change of the file. The
    first call for a block's file does not wait.
    """
    try:
        stat = os.stat(path)
    except OSError:
        return False
    lock = _lock(path, create=False) if stat.st_size else None
    if lock is None:
        return False
    with closing(lock):
        if lock.halt() is not None:
            return False
        record = lock.record()
        if record is not None and record.is_block and not record.is_tried:
            with suppress(BadConfiguration):
                lock._save(record._replace(is_tried=True), is_durable=False)
                return True
        if abs(SYSTEM.time() - stat.st_mtime) < _RETRY_S:
            return False
        os.utime(lock.fd)
        return True


def _lock_borrowed_file(path: str, role: str, agent_files: AgentFiles) -> RunLock | None:
    """Lock the agent's run file, or else the file at `path`."""
    fd = agent_files.borrow(role)
    is_borrowed = fd is not None
    if fd is None:
        try:
            return _lock(path, create=True)
        except BadConfiguration:
            if not agent_files.has_agent:
                raise
            # A restart of the agent must not end a waiting run. The sockets still exclude other runs.
            fd = _open_anonymous_file()
    fd = locks.acquire_open(fd, _LOCK_TIMEOUT_S)
    if fd is None:
        return None
    if is_borrowed and not os.fstat(fd).st_nlink:  # the agent has just removed it
        os.close(fd)
        return _lock_borrowed_file(path, role, agent_files)
    lock = RunLock("the run file in the state directory of `polity agent`", fd)
    lock.is_lent = True
    return lock


def _open_anonymous_file() -> int:
    """Open a new file in memory. Some builds of Python, like conda's, lack `os.memfd_create`."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("polity-run")
    return os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)


def _lock(path: str, *, create: bool) -> RunLock | None:
    """Lock a file. Return None if it is already locked, or if it is missing and `create` is False."""
    try:
        if create:
            make_private_folder(os.path.dirname(path))
            fd = locks.acquire(path, _LOCK_TIMEOUT_S)
        else:
            fd = locks.acquire(path, flags=os.O_RDWR)
    except OSError as error:
        if not create:
            return None
        raise unwritable(path, error) from error
    return None if fd is None else RunLock(path, fd)
