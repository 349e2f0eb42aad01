"""Renews leases in the agent's memory, so that a healthy holder never waits for a disk.

The agent accepts (*keeps*) a lease in a heartbeat if all of the following are true after it has recorded the
heartbeat's time:

- The ledger has a note for that exact lease, and a bound that expires after it (`bound.py`).
- The role's register has no later tenure.
- The voter is in the heartbeat's epoch, and that is not a joint epoch.

Every later reply from this voter therefore includes the lease. This agent has it in memory, and any other
process sees the note or the bound. During a voter change, either the change lists the lease or the heartbeat
sees the new epoch.

A thread writes the notes and the bound in advance, and converts a lease back to an ordinary row when it ends.
"""

import threading
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus import places
from polity_cli.core.consensus.acceptor import VoterIdentity
from polity_cli.core.consensus.messages import MAX_HEARTBEAT_LEASE_S, RunningLease
from polity_cli.core.consensus.tenure import is_joint_epoch
from polity_cli.core.voter import bound
from polity_cli.core.voter.bound import KeptLease, LeaseMemory
from polity_cli.core.voter.leases import NoteChange
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.errors import LedgerError
from polity_cli.system import locks
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger, occurrence
from polity_cli.system.stop import Stop

STALL_S = 35
"""How long a disk may hang without affecting holders. Linux resets a hung disk after 30 s."""
_AHEAD_S = STALL_S + 25
"""How far ahead the bound is set, so that a node with services commits once every 25 s."""
_TICK_S = 1.0
"""How soon the agent notices a role that was released, and tries again after a failure."""


class _LedgerCache(NamedTuple):
    """The ledger data that heartbeats need. It is valid until any process commits."""

    version: int
    me: VoterIdentity
    notes: frozenset[RunningLease]
    bound_ms: int
    is_current: dict[RunningLease, bool]
    serial_entries: set[bytes]
    """The entries that have already been checked, and showed no rollback."""


class HeartbeatVoter:
    """Answers heartbeats, and maintains their notes and the bound in the ledger.

    `answer` runs in the event loop, and only reads. The other public methods run in a writer thread. The
    agent's other voters need `memory` for their ledgers. When a lease ends, `on_end` is called with the
    role's key (`places.key_of`).
    """

    def __init__(self, on_end: Callable[[str], None]) -> None:
        self.memory = LeaseMemory()
        self._on_end = on_end
        self._reader: Ledger | None = None
        self._view: _LedgerCache | None = None
        self._lock = threading.Lock()
        self._wanted: dict[str, RunningLease] = {}
        """The leases that lack a note, or need a later bound."""
        self._wanted_epoch = m.NO_POLITY, 0
        self._wake = Stop()

    def answer(self, data: bytes) -> bytes:
        """Return the reply to an encoded `Beat`, or empty bytes."""
        with suppress(codec.Garbled, LedgerError):
            heartbeat, serial_entries = codec.decode_with_serials(data, REPLY_BYTES)
            if isinstance(heartbeat, m.Beat) and (reader := self._reader) is not None:
                return codec.encode(self._answer(reader, heartbeat, serial_entries), most=REPLY_BYTES)
        return b""

    def _answer(self, reader: Ledger, heartbeat: m.Beat, serial_entries: bytes) -> m.Reply:
        now_ms = _now_ms()
        recorded = self._renew_in_memory(heartbeat.leases, now_ms)
        view = self._refresh_cache(reader, heartbeat.leases)
        me = view.me
        if serial_entries not in view.serial_entries:
            if reader.is_rolled_back(serial_entries):
                self._view = None  # the reader's own commit does not change the version
                return m.Refusal(heartbeat.attempt, *me[:4], m.ROLLED_BACK, me.serial)
            view.serial_entries.add(serial_entries)
        is_in_epoch = (heartbeat.polity, heartbeat.epoch) == (me.polity, me.epoch) and not is_joint_epoch(
            me.epoch
        )
        verdicts = bytes(
            is_in_epoch and view.is_current[lease] and self._is_covered(lease, is_recorded, view, now_ms)
            for lease, is_recorded in zip(heartbeat.leases, recorded, strict=True)
        )
        if not all(verdicts):
            _log_refusals(heartbeat, verdicts, view, is_in_epoch=is_in_epoch)
        return m.BeatReply(heartbeat.attempt, *me[:3], verdicts, me.serial)

    def _renew_in_memory(self, leases: tuple[RunningLease, ...], now_ms: int) -> list[bool]:
        """Renew the leases that are in memory, and return which ones were.

        This is harmless if the heartbeat is then rejected.
        """
        recorded = []
        with self._lock:
            for lease in leases:
                kept = self.memory.kept.get(lease.role)
                recorded.append(kept is not None and kept.is_open and kept.lease == lease)
                if kept is not None and recorded[-1]:
                    kept.until_ms = now_ms + lease.left_ms
        return recorded

    def _refresh_cache(self, reader: Ledger, leases: tuple[RunningLease, ...]) -> _LedgerCache:
        with reader.snapshot() as version:
            if (view := self._view) is None or view.version != version:
                now_ms = _now_ms()
                notes, left_ms = reader.in_memory_leases()
                view = self._view = _LedgerCache(
                    version, reader.me(), frozenset(notes), now_ms + left_ms, {}, set()
                )
            for lease in leases:
                if lease not in view.is_current:
                    view.is_current[lease] = _may_be_kept(lease, reader.register(lease.role))
        return view

    def _is_covered(self, lease: RunningLease, is_recorded: bool, view: _LedgerCache, now_ms: int) -> bool:
        """Return whether the ledger covers the lease. Wakes the writer if it does not, or soon will not."""
        margin_ms = view.bound_ms - now_ms - lease.left_ms
        is_noted = is_recorded and lease in view.notes
        if not is_noted or margin_ms < 1000 * STALL_S:
            with self._lock:
                if self._wanted_epoch != (view.me.polity, view.me.epoch):
                    self._wanted = {}
                    self._wanted_epoch = (view.me.polity, view.me.epoch)
                self._wanted[lease.role] = lease
                self._wake.set()
        return is_noted and margin_ms >= 0

    def run(self, path: str, node: str, stop: Stop) -> None:
        """Maintain the heartbeat leases of this ledger until `stop` is set."""
        failures = 0
        with ExitStack() as opened:
            writer = None
            while not stop.is_set():
                with self._lock:
                    wake = self._wake = Stop(stop)
                try:
                    writer = writer or self._start(path, node, opened)
                    pause_s = _TICK_S if writer is None else self.save_due(writer)
                    failures = 0
                except (LedgerError, OSError) as error:
                    failures += 1
                    logger.warning(
                        "cannot update the ledger for heartbeats, so lease renewals may be slower: %s",
                        error,
                        extra=occurrence(failures),
                    )
                    pause_s = _TICK_S
                    wake = stop
                wake.wait(pause_s)
            if writer is not None:
                with suppress(LedgerError):  # the notes then stay, as after a crash
                    self.save_due(writer, is_last=True)

    def _start(self, path: str, node: str, opened: ExitStack) -> Ledger | None:
        """Take the ledger's heartbeat lock and return the writer, or None if another agent holds it."""
        with ExitStack() as on_error:
            if (lock := locks.acquire(f"{path}-beats")) is None:
                return None
            on_error.callback(locks.release, lock)
            writer = on_error.enter_context(closing(Ledger.open(path, node)))
            locks.share_like(lock, path)
            # The reader stays open, because the event loop may still use it after `stop`.
            reader = Ledger.open_existing(path, node, busy_timeout_s=0, one_thread=False)
            if reader is None:
                return None
            reader.me()  # the first read of a connection syncs
            on_error.callback(self._abandon)
            self.adopt(writer, reader)
            opened.push(on_error.pop_all())
        return writer

    def adopt(self, writer: Ledger, reader: Ledger) -> None:
        """Start answering heartbeats. An earlier agent may have renewed each noted lease until just now.

        The next commit turns these leases into plain rows, which age. If the notes stayed, each crash would
        give a dead holder its whole lease again. A live holder gets a new note with its next heartbeat.
        """
        notes, left_ms = writer.in_memory_leases()
        self.memory.kept = {
            note.role: KeptLease(note, _now_ms() + min(note.left_ms, left_ms)) for note in notes
        }
        for kept in self.memory.kept.values():
            kept.is_open = False
        self._reader = reader

    def _abandon(self) -> None:
        """Stop answering and clear the memory.

        Once the lock is released, another agent may renew the leases that still have notes.
        """
        self._reader = None
        self.memory.kept = {}

    def save_due(self, writer: Ledger, *, is_last: bool = False) -> float:
        """Write all pending changes in one commit, and return the seconds until the next call is due.

        A heartbeat can wake the writer earlier. The last call removes all notes and the bound, as if the
        agent had never accepted a heartbeat.
        """
        kept = self.memory.kept
        released = writer.released_notes() if kept else {}
        with self._lock:
            wanted = {} if is_last else self._wanted
            self._wanted = {}
            epoch = self._wanted_epoch
            now_ms = _now_ms()
            for role, entry in kept.items():
                is_replaced = wanted.get(role, entry.lease) != entry.lease
                is_released = released.get(role, 0) > entry.lease.term
                if is_last or is_replaced or entry.until_ms <= now_ms or is_released:
                    entry.is_open = False
        ended = [entry.rest(now_ms) for entry in kept.values() if not entry.is_open]
        if wanted or ended:
            longest_ms = max((lease.left_ms for lease in wanted.values()), default=0)
            change = NoteChange(
                ended, wanted.values(), *epoch, longest_ms + 1000 * STALL_S, longest_ms + 1000 * _AHEAD_S
            )
            noted = wanted if writer.change_notes(change) else {}
            new = {role: KeptLease(lease, _now_ms() + lease.left_ms) for role, lease in noted.items()}
            kept = self.memory.kept = new | {role: entry for role, entry in kept.items() if entry.is_open}
            for lease in ended:
                _log_end(lease)
                self._on_end(places.key_of(lease.role))
        if not kept:
            return inf
        first_end_ms = min(entry.until_ms for entry in kept.values())
        return min(_TICK_S, (first_end_ms - _now_ms()) / 1000)


def _log_refusals(heartbeat: m.Beat, verdicts: bytes, view: _LedgerCache, *, is_in_epoch: bool) -> None:
    for lease, is_kept in zip(heartbeat.leases, verdicts, strict=True):
        if is_kept:
            continue
        if not is_in_epoch:
            why = (
                f"the heartbeat is for voter list version {heartbeat.epoch}, but this voter has version "
                f"{view.me.epoch}"
            )
        elif not view.is_current[lease]:
            why = "this voter knows a later term"
        else:
            why = "the ledger does not cover that lease yet"
        logger.debug(
            "%s: rejecting the heartbeat of %s (term %d), because %s", lease.role, lease.node, lease.term, why
        )


def _log_end(rest: RunningLease) -> None:
    why = "no heartbeat arrived before it expired"
    if rest.left_ms > 0:
        why = f"it was released or replaced, or `polity agent` is stopping; {rest.left_ms} ms are left"
    logger.debug(
        "%s: no longer renewing the lease of %s (term %d), because %s", rest.role, rest.node, rest.term, why
    )


def _may_be_kept(lease: RunningLease, register: m.Register) -> bool:
    """Return whether the lease is valid for heartbeats, and the register has no conflicting tenure.

    A voter that missed the election may accept the lease, because it would not report a later tenure either.
    """
    is_valid = lease.role > bound.NOTES[1] and 0 < lease.left_ms <= 1000 * MAX_HEARTBEAT_LEASE_S
    return is_valid and all(
        tenure.term < lease.term or (tenure.term, tenure.holder) == (lease.term, lease.node)
        for tenure in (register.tenure, register.confirmed)
    )


def _now_ms() -> int:
    return int(boottime_s() * 1000)
