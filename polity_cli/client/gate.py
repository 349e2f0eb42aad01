"""Lets the commands of a node without an agent talk to the voters one after the other.

If all jobs of a crontab asked at once, the hooks would answer after the time limits (`backlog.py`). So the
jobs wait at a gate, where waiting costs nothing. Holders have a gate of their own, so that no new job stands
in line before a running one.

A gate is a file. The command that is inside locks byte 0, and each waiting command locks the byte whose
position is its rank. The kernel releases the locks of a process that dies. The command inside keeps writing
the time to the file; if that stops, the others replace the file, which lets one more command in.

A gate decides only when a message is sent. A command that cannot use the file goes on without it.
"""

import fcntl
import os
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from math import inf
from time import monotonic, sleep

from polity_cli.client.backlog import Backlog
from polity_cli.client.session import DEFAULT_TIMEOUT_S, Session
from polity_cli.config.paths import file_of
from polity_cli.system.byte_locks import lock_byte, locked_byte

_RANKS_PER_S = 1_000_000
_POLL_FIRST_S, _POLL_S = 0.02, 0.1
_STALLED_S = 5.0
_SHUFFLE_S = 60.0
"""Cron starts jobs in the same order on all nodes. In that order, all nodes would contend for each job."""
_LONGEST_YIELD_S = 60.0
"""How long a candidate leaves the hooks to the holders of its node. Services may keep them busy for ever."""


class Caller(Enum):
    CANDIDATE = "waits at the first gate, in random order"
    OTHER = "waits at the first gate, before most candidates"
    HOLDER = "waits at the holders' gate: first come, first served"
    HURRIED = "neither waits nor keeps others waiting, because it asks nearly all the time"


@contextmanager
def admitted(
    session: Session,
    state_dir: str,
    caller: Caller,
    limit_s: float,
    *,
    wait_s: float = inf,
    expects_backlog: bool = False,
    is_fixed: bool = False,
    on_wait: Callable[[str], None] = lambda text: None,
) -> Iterator[None]:
    """Wait at the gate, for `wait_s` at most or until the session should stop, and then mind the backlog.

    For `limit_s` and `is_fixed` see `Backlog`. `on_wait` shows progress. Do not sleep in the block.
    """
    voters = session.voters
    if session.has_agent or voters.backlog is not None:
        yield
        return
    first, holders = (
        _Gate(file_of(state_dir, session.namespace, session.node, kind)) for kind in ("gate", "holders")
    )
    own = holders if caller is Caller.HOLDER else first
    started_s = free_since_s = monotonic()
    has_waited = False

    def may_enter() -> bool:
        nonlocal free_since_s
        if own.is_occupied():
            free_since_s = monotonic()
        is_yielding = caller is Caller.CANDIDATE and monotonic() < free_since_s + _LONGEST_YIELD_S
        return not (is_yielding and holders.has_others())

    try:
        with suppress(OSError):
            while caller is not Caller.HURRIED and not (may_enter() and own.enter()):
                if not has_waited:
                    has_waited = True
                    delay_s = _SHUFFLE_S * voters.rng.jitter() if caller is Caller.CANDIDATE else 0.0
                    own.line_up(started_s + delay_s)
                if voters.should_stop() or (left_s := started_s + wait_s - monotonic()) <= 0:
                    break
                on_wait(f"other commands on {session.node} ask the voters first")
                sleep(min(left_s, _POLL_FIRST_S if own.is_next else _POLL_S))
                own.replace_if_stalled()
        voters.backlog = Backlog(
            session.node,
            min(limit_s, DEFAULT_TIMEOUT_S),
            voters.clock,
            has_company=lambda: has_waited or first.has_others() or holders.has_others(),
            on_wait=own.show_life,
            is_likely=expects_backlog,
            is_fixed=is_fixed,
        )
        yield
    finally:
        voters.backlog = None
        first.close()
        holders.close()


class _Gate:
    """One command's view of a gate. `is_next` says whether no other command waits before this one."""

    def __init__(self, path: str) -> None:
        self.is_next = False
        self._path = path
        self._fd: int | None = None
        self._rank = 0
        self._is_inside = False
        self._sign, self._sign_seen_s = b"", monotonic()

    def line_up(self, rank_s: float) -> None:
        """Wait behind the commands with an earlier rank. Raises OSError."""
        self._rank = _rank_of(rank_s)
        while not lock_byte(self._file(), self._rank):
            self._rank += 1

    def enter(self) -> bool:
        """Go in if nobody is inside, and nobody waits before this command. Raises OSError."""
        fd = self._file()
        self.is_next = locked_byte(fd, 1, self._rank or None) is None
        self._is_inside = self.is_next and lock_byte(fd, 0)
        if self._is_inside and self._rank:
            lock_byte(fd, self._rank, fcntl.F_UNLCK)
        self.show_life()
        return self._is_inside

    def show_life(self) -> None:
        if self._is_inside:
            with suppress(OSError):  # on a full disk, one more command gets in every few seconds
                os.pwrite(self._file(), struct.pack("d", monotonic()), 0)

    def replace_if_stalled(self) -> None:
        """Leave a stopped command behind in the old file, and line up in the new one. Raises OSError."""
        fd = self._file()
        if (sign := os.pread(fd, 8, 0)) != self._sign:
            self._sign, self._sign_seen_s = sign, monotonic()
        if os.fstat(fd).st_nlink and monotonic() > self._sign_seen_s + _STALLED_S:
            with suppress(FileNotFoundError):
                os.unlink(self._path)
        if not os.fstat(fd).st_nlink:
            self.close()
            self.line_up(self._rank / _RANKS_PER_S)
            self._sign_seen_s = monotonic()
            sleep(_POLL_S)  # until the others have lined up again

    def is_occupied(self) -> bool:
        return self._has_lock(0, 1)

    def has_others(self) -> bool:
        return self._has_lock(0, None)

    def close(self) -> None:
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None

    def _has_lock(self, start: int, end: int | None) -> bool:
        try:
            if self._fd is not None and not os.fstat(self._fd).st_nlink and not self._rank:
                self.close()
            return locked_byte(self._file(), start, end) is not None
        except OSError:
            return False

    def _file(self) -> int:
        if self._fd is None:
            self._fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
        return self._fd


def _rank_of(at_s: float) -> int:
    return 2 + max(0, int(at_s * _RANKS_PER_S))
