"""Provides admission control, so that the commands on a busy node query the voters one at a time.

If all jobs in a crontab sent their queries at once, the hooks would not reply in time (`client/backlog.py`).
The jobs therefore queue at a local *gate*, where waiting causes no load. Holders have a separate gate, so
that new jobs never delay running ones. While renewals are late, new jobs send nothing.

`polity agent` has no such backlog. But hundreds of jobs that start together compete for the CPU and time out
as well, so on an overloaded machine candidates also use the gate.

A gate is a file. The admitted command locks byte 0, and each waiting command locks the byte at the offset
given by its rank. The kernel releases the locks of a process that dies. The admitted command keeps writing a
`_Heartbeat` to the file. If that stops, the others replace the file, which admits one more command.

A gate affects only when messages are sent. A command that cannot use the file continues without it.
"""

import os
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from math import inf
from typing import NamedTuple

from polity_cli.core.client.backlog import Backlog
from polity_cli.core.client.session import Session
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S
from polity_cli.system.byte_locks import lock_byte, locked_byte, unlock_all
from polity_cli.system.clock import monotonic, sleep

_RANKS_PER_S = 1_000_000
"""A rank is a time in microseconds, so two commands seldom want the same byte."""
_POLL_FIRST_S = 0.02
"""The polling interval of the first command in line. Blocking on a lock would allow no timeout."""
_POLL_S = 0.1
"""The polling interval of the other commands, of which there may be a hundred."""
_STALLED_S = 5.0
"""A command is considered stalled after this long without a heartbeat. It normally writes five per second."""
_SHUFFLE_S = 10.0
"""The range by which ranks are randomised.

Cron starts jobs in the same order on all nodes, so otherwise all nodes would compete for the same job at
once.
"""
_HOLDER_LATE_S = 2.5
"""If a holder's wait and queries take longer than this, the hooks have no capacity for another job."""
_LONGEST_YIELD_S = 60.0
"""The maximum time between admitting two candidates, even if the holders are still late."""
_RUNNABLE_PER_CORE = 20
"""A machine counts as overloaded with more runnable processes than this for each core."""
_HEARTBEAT_FORMAT = struct.Struct("dd?")


class Caller(Enum):
    """The kind of command, which determines at which gate it waits, and with what priority."""

    CANDIDATE = "waits at the first gate, in random order"
    OTHER = "waits at the first gate, before most candidates"
    HOLDER = "waits at the holders' gate: first come, first served"
    BYPASS = "neither waits nor keeps others waiting, because it asks nearly all the time"


def is_crowded(session: Session) -> bool:
    """Return whether other commands of this node wait at the gate, or the hooks have a backlog."""
    return session.voters.backlog is not None and session.voters.backlog.is_seen


def leave_gate(session: Session) -> None:
    """Let the next command of this node pass, if this session is keeping it waiting."""
    if session.voters.backlog is not None:
        session.voters.backlog.leave_gate()


@contextmanager
def admitted(
    session: Session,
    caller: Caller,
    limit_s: float,
    *,
    wait_s: float = inf,
    expects_backlog: bool = False,
    is_fixed: bool = False,
    on_wait: Callable[[str], None] = lambda text: None,
) -> Iterator[None]:
    """Wait at the gate for at most `wait_s`, or until stopped, and then enable backlog tracking.

    For `limit_s` and `is_fixed` see `Backlog`. `on_wait` shows progress. Do not sleep in the block.
    """
    voters = session.voters
    had_agent = session.has_agent
    if voters.backlog is not None or (had_agent and not _is_cpu_overloaded(limit_s)):
        yield
        return
    if had_agent and caller is not Caller.CANDIDATE:
        caller = Caller.BYPASS
    main_gate, holders_gate = (_Gate(session.file_of(kind)) for kind in ("gate", "holders"))
    own_gate = holders_gate if caller is Caller.HOLDER else main_gate
    started_s = monotonic()
    precedence = _Precedence(main_gate, holders_gate)
    rank_s: float | None = None
    try:
        with suppress(OSError):
            while caller is not Caller.BYPASS:
                is_yielding = caller is Caller.CANDIDATE and precedence.must_yield()
                if not is_yielding and own_gate.enter():
                    break
                if rank_s is None:
                    rank_s = started_s + (
                        _SHUFFLE_S * voters.rng.jitter() if caller is Caller.CANDIDATE else 0
                    )
                if is_yielding:
                    own_gate.leave_queue()
                else:
                    own_gate.enqueue(rank_s)
                if voters.stop.is_set() or (left_s := started_s + wait_s - monotonic()) <= 0:
                    break
                on_wait(f"other polity commands on {session.node} are ahead in the queue")
                voters.stop.wait(min(left_s, _POLL_FIRST_S if own_gate.is_next else _POLL_S))
                own_gate.replace_if_stalled()
        voters.backlog = Backlog(
            session.node,
            min(limit_s, DEFAULT_TIMEOUT_S),
            has_other_senders=lambda: (
                rank_s is not None or main_gate.has_others() or holders_gate.has_others()
            ),
            on_wait=lambda: own_gate.heartbeat(is_candidate=caller is Caller.CANDIDATE),
            has_new_agent=lambda: not had_agent and session.connections.network.connect_agent(),
            leave_gate=own_gate.leave,
            is_likely=expects_backlog,
            is_fixed=is_fixed,
        )
        own_gate.heartbeat(is_candidate=caller is Caller.CANDIDATE)
        yield
    finally:
        voters.backlog = None
        main_gate.close()
        holders_gate.close()


def _is_cpu_overloaded(limit_s: float) -> bool:
    """Return whether runnable processes far outnumber the cores. Always False for a short timeout.

    As for monitoring tools, `HOST_PROC` names a folder to read in place of /proc.
    """
    if limit_s < _STALLED_S:
        return False
    try:
        with open(f"{os.environ.get('HOST_PROC', '/proc')}/loadavg", encoding="ascii") as file:
            runnable = int(file.read().split()[3].partition("/")[0])
    except OSError, ValueError, IndexError:
        return False
    return runnable > _RUNNABLE_PER_CORE * (os.cpu_count() or 1)


class _Heartbeat(NamedTuple):
    """A heartbeat: its time, how long the command has been at the gate, and whether it is a candidate."""

    at_s: float = 0.0
    stay_s: float = 0.0
    is_candidate: bool = False


class _Gate:
    """One command's view of a gate. `is_next` is True if no other command is ahead of it."""

    def __init__(self, path: str) -> None:
        self.is_next = False
        self._path = path
        self._fd: int | None = None
        self._rank = 0
        self._is_admitted = False
        self._heartbeat = _Heartbeat()
        self._arrived_at_s = self._heartbeat_seen_at_s = monotonic()

    def enqueue(self, rank_s: float) -> None:
        """Queue behind the commands with an earlier rank, unless already queued. Raises OSError."""
        if not self._rank:
            self._take_rank(2 + max(0, int(rank_s * _RANKS_PER_S)))

    def leave_queue(self) -> None:
        """Leave the queue, so that later commands can pass. Raises OSError."""
        if self._rank:
            lock_byte(self._file(), self._rank, unlocks=True)
        self._rank = 0
        self.is_next = False

    def enter(self) -> bool:
        """Enter the gate if it is free and no command is ahead, and return True if so. Raises OSError."""
        fd = self._file()
        self.is_next = locked_byte(fd, 1, self._rank or None) is None
        self._is_admitted = self.is_next and lock_byte(fd, 0)
        if self._is_admitted:
            self.leave_queue()
        return self._is_admitted

    def heartbeat(self, *, is_candidate: bool = False) -> None:
        """Write a heartbeat. A command whose wait timed out keeps its rank, so it writes heartbeats too."""
        if self._is_admitted or self._rank:
            with suppress(OSError):  # on a full disk, one more command gets in every few seconds
                os.pwrite(
                    self._file(),
                    _HEARTBEAT_FORMAT.pack(monotonic(), monotonic() - self._arrived_at_s, is_candidate),
                    0,
                )

    def read_heartbeat(self) -> _Heartbeat:
        """Return the latest heartbeat in the file. Raises OSError."""
        return _Heartbeat(
            *_HEARTBEAT_FORMAT.unpack(
                os.pread(self._file(), _HEARTBEAT_FORMAT.size, 0).ljust(_HEARTBEAT_FORMAT.size, b"\0")
            )
        )

    def replace_if_stalled(self) -> None:
        """Replace the file if the admitted command has stalled, and queue in the new one. Raises OSError."""
        if (heartbeat := self.read_heartbeat()) != self._heartbeat or not self.has_others():
            self._heartbeat = heartbeat
            self._heartbeat_seen_at_s = monotonic()
        fd = self._file()
        if os.fstat(fd).st_nlink and monotonic() > self._heartbeat_seen_at_s + _STALLED_S:
            with suppress(FileNotFoundError):
                os.unlink(self._path)
        if not os.fstat(fd).st_nlink:
            self.close()
            self._heartbeat_seen_at_s = monotonic()
            if self._rank:
                self._take_rank(self._rank)
                sleep(_POLL_S)  # give the others time to queue again

    def has_others(self) -> bool:
        """Return whether another command is admitted or waiting."""
        try:
            if self._fd is not None and not os.fstat(self._fd).st_nlink and not self._rank:
                self.close()
            return locked_byte(self._file(), 0) is not None
        except OSError:
            return False

    def leave(self) -> None:
        """Let the next command in, and continue without the gate."""
        self._is_admitted = False
        self._rank = 0
        self.close()

    def close(self) -> None:
        if self._fd is not None:
            with suppress(OSError):
                unlock_all(self._fd)  # another thread may have forked, and its child shares the locks
            os.close(self._fd)
            self._fd = None

    def _take_rank(self, rank: int) -> None:
        while not lock_byte(self._file(), rank):
            rank += 1
        self._rank = rank

    def _file(self) -> int:
        if self._fd is None:
            flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
            try:
                self._fd = os.open(self._path, flags, 0o600)
            except PermissionError:
                if os.stat(os.path.dirname(self._path)).st_uid != os.geteuid():
                    raise
                os.unlink(self._path)  # root created the file in this user's directory
                self._fd = os.open(self._path, flags, 0o600)
        return self._fd


class _Precedence:
    """Decides whether a candidate must let the local holders go first.

    A few services can keep the holders' gate permanently occupied even though the hooks have spare capacity.
    The candidate therefore waits only until no holder has been late for a while.
    """

    def __init__(self, main_gate: _Gate, holders_gate: _Gate) -> None:
        self._main_gate = main_gate
        self._holders_gate = holders_gate
        self._arrived_at_s = self._candidate_seen_at_s = monotonic()
        self._holder_late_at_s = -inf
        self._main_heartbeat = self._holders_heartbeat = _Heartbeat()

    def must_yield(self) -> bool:
        """Return whether the candidate must let the holders go first.

        Call this at each poll. Raises OSError.
        """
        now_s = monotonic()
        if (heartbeat := self._main_gate.read_heartbeat()) != self._main_heartbeat and heartbeat.is_candidate:
            self._main_heartbeat = heartbeat
            self._candidate_seen_at_s = now_s
        is_busy = self._holders_gate.has_others()
        if (
            is_busy
            and (heartbeat := self._holders_gate.read_heartbeat()) != self._holders_heartbeat
            and heartbeat.stay_s > _HOLDER_LATE_S
        ):
            self._holders_heartbeat = heartbeat
            self._holder_late_at_s = now_s
        # Between two slow renewals the gate is empty for a moment.
        since_s = max(self._holder_late_at_s, self._arrived_at_s if is_busy else -inf)
        return now_s < min(since_s + 2 * _HOLDER_LATE_S, self._candidate_seen_at_s + _LONGEST_YIELD_S)
