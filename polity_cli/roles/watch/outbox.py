"""Keeps each sink's delivered terms and pending changes, in memory and in a state file (`state_file.py`).

A change is saved before the first attempt to deliver it, and removed after a successful delivery. So a crash
never loses a change, but may cause a second delivery. A lock file keeps a second watcher from using the same
state file.

Terms belong to one cluster. If the watcher finds a different cluster, after a rescue or a new bootstrap, it
forgets the terms that it has delivered.

A *sink* is a destination for changes, such as a webhook. `polity` is the cluster ID.
"""

import os
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from weakref import WeakValueDictionary

from polity_cli.core.client.addresses import Contact, no_contact
from polity_cli.core.consensus.names import as_seen, composed
from polity_cli.errors import BadConfiguration, Busy
from polity_cli.roles.watch import state_file
from polity_cli.roles.watch.sink_state import RoleChange, SinkState
from polity_cli.roles.watch.state_file import StateFile, WatchState
from polity_cli.system import locks
from polity_cli.system.files import make_private_folder
from polity_cli.system.shell import shell_line

__all__ = ["Outbox", "RoleChange", "pending_changes"]

_open_outboxes: WeakValueDictionary[str, Outbox] = WeakValueDictionary()
"""This process's outboxes by their paths, so that the agent's metrics need not parse a file of all roles."""


class Outbox:
    """The pending changes of several sinks, by the sinks' names. Thread-safe.

    Without a `path` the changes are kept in memory only. `since` maps roles, spelt as a user typed them, to
    the term after which reports start; it applies only to roles that the file does not know. `updated` is
    notified when there is something new to deliver. `dropped` counts the changes dropped for MAX_PENDING.
    Raises Busy if another process has locked the file, and BadConfiguration if the file cannot be used.
    """

    def __init__(
        self, path: str | None, sinks: Iterable[str], since: Mapping[str, int] | None = None
    ) -> None:
        self.updated = threading.Condition()
        self.dropped = 0
        self._since = {composed(role): term for role, term in (since or {}).items()}
        self._file: StateFile | None = None
        self._has_unsaved_terms = False
        self._lock: int | None = None
        stored = WatchState("", {}) if path is None else self._open(path)
        self.polity = stored.polity
        self._sinks = {name: stored.sinks.get(name) or SinkState() for name in sinks}
        # The file may have changes for sinks that this watcher does not use. Keep them for a later watcher.
        self._all_sinks = {**stored.sinks, **self._sinks}
        if path is not None:
            _open_outboxes[os.path.realpath(path)] = self

    def _open(self, path: str) -> WatchState:
        try:
            path = os.path.realpath(path)
            make_private_folder(os.path.dirname(path))
            self._lock = _lock(path)
        except OSError as error:
            raise state_file.unusable_file_error(path, error) from error
        try:
            stored = state_file.read(path)
        except BaseException:
            self.close()
            raise
        self._file = StateFile(path)
        return stored

    def close(self) -> None:
        """Unlock the file. Later updates by a delivery that still runs are not written."""
        with self.updated:
            if self._file is not None:
                _open_outboxes.pop(self._file.path, None)
                if self._file.has_lines:
                    with suppress(BadConfiguration):  # the lines are as good, except after a downgrade
                        self._write_snapshot()
                self._file = None
            if self._lock is not None:
                os.close(self._lock)
                self._lock = None

    def last_term(self, cluster_id: str, role: str) -> int | None:
        """Return the newest term of the role that every sink has received or has pending.

        0 means that the role had no term yet. Sinks that do not know the role do not count, because they
        start with the present state. None means that no sink knows the role in this cluster.
        """
        if self.polity not in ("", cluster_id):
            return None
        with self.updated:
            terms = [self._last_term_of(state, role) for state in self._sinks.values()]
        return min((term for term in terms if term is not None), default=None)

    def set_polity(self, cluster_id: str) -> None:
        """Switch to the terms of the cluster with this ID. The next update saves the switch."""
        with self.updated:
            if self.polity == cluster_id:
                return
            if self.polity:
                for state in self._all_sinks.values():
                    state.forget_terms()
                self._since = {}
            self.polity = cluster_id
            self._require_snapshot()

    def mark_complete(self, roles: Collection[str]) -> None:
        """Note that a quorum has reported all of these roles; if `roles` is empty, every role that exists.

        Roles that appear later are reported from their first term on. Raises BadConfiguration.
        """
        with self.updated:
            known = {**dict.fromkeys(roles, 0), **self._since}
            for state in self._sinks.values():
                missing = {role: term for role, term in known.items() if role not in state.delivered}
                if missing or not (state.knows_all or roles):
                    state.delivered |= missing
                    state.knows_all |= not roles
                    self._require_snapshot()
            if self._has_unsaved_terms:
                self._write_snapshot()

    def pending(self, sink: str) -> tuple[RoleChange, ...]:
        """Return the changes to deliver to a sink, in order."""
        with self.updated:
            return tuple(self.iter_pending(sink))

    def iter_pending(self, sink: str) -> Iterator[RoleChange]:
        """Like `pending`, without a copy. Hold `updated` while using the result."""
        state = self._sinks.get(sink)
        return iter(() if state is None else state.pending.values())

    def count_pending(self) -> dict[str, int]:
        """Return the number of pending changes of each sink in the file. Never waits for the disk."""
        return {name: len(state.pending) for name, state in self._all_sinks.items()}

    def delivered(self, sink: str) -> Mapping[str, int]:
        """Return the newest delivered term of each role."""
        return self._sinks[sink].delivered

    def add(
        self,
        cluster_id: str,
        role: str,
        term: int,
        holder: str | None,
        *,
        seen: str,
        node: str,
        is_past: bool = False,
        contact: Contact | None = None,
    ) -> bool:
        """Add a tenure for every sink that has not seen its term yet; return whether any sink got it.

        A tenure that `is_past` goes only to sinks that know the role. The changes are on the disk when this
        method returns. If they cannot be written, it raises BadConfiguration and adds nothing.
        """
        with self.updated:
            self.set_polity(cluster_id)
            address, tags = contact or no_contact()
            changes = {}
            for name, state in self._sinks.items():
                last = self._last_term_of(state, role)
                if role not in state.delivered and (since := self._since_of(role)) is not None:
                    state.delivered[role] = since
                    self._require_snapshot()
                if term > (last or 0) and (last is not None or not is_past):
                    changes[name] = RoleChange(
                        cluster_id, role, term, holder, last or 0, seen, node, address, dict(tags)
                    )
            if not changes:
                return False
            if self._file is not None and not self._file.append(state_file.added(changes)):
                self._write_snapshot(changes)
            for name, change in changes.items():
                self.dropped += self._sinks[name].add(change)
            self.updated.notify_all()
            return True

    def mark_delivered(self, sink: str, change: RoleChange) -> None:
        """Remove a delivered change. Raises BadConfiguration if the file cannot be written.

        Even then this process does not deliver the change again, and the next update saves the removal.
        """
        with self.updated:
            if sink not in self._sinks:
                return
            is_current = change.polity == self.polity
            self._sinks[sink].mark_delivered(change.polity, change.role, change.term, is_current=is_current)
            if self._file is not None and not self._file.append(state_file.delivered(sink, change)):
                self._write_snapshot()

    def abandon(self, sink: str) -> None:
        """Add no more changes for a closed sink. Its state stays in the file for a later watcher."""
        with self.updated:
            self._sinks.pop(sink, None)

    def _last_term_of(self, state: SinkState, role: str) -> int | None:
        last = state.last_term(self.polity, role)
        if last or role in state.delivered:
            return last
        since = self._since_of(role)
        return last if since is None else since

    def _since_of(self, role: str) -> int | None:
        """Return the term of `since` for a role, which the voters may spell differently than the user did."""
        if not self._since:
            return None
        return self._since.get(composed(role), self._since.get(as_seen(role)))

    def _require_snapshot(self) -> None:
        self._has_unsaved_terms = True
        if self._file is not None:
            self._file.require_snapshot()

    def _write_snapshot(self, new_changes: Mapping[str, RoleChange] = frozendict()) -> None:
        """Save the whole state, as it will be once the caller has added the `new_changes`."""
        if self._file is None:
            return
        sinks = dict(self._all_sinks)
        for name, change in new_changes.items():
            state = sinks[name]
            sinks[name] = SinkState(state.delivered, state.pending.values(), state.knows_all)
            sinks[name].add(change)
        self._file.replace(WatchState(self.polity, sinks))
        self._has_unsaved_terms = False


def pending_changes(path: str) -> dict[str, int]:
    """Return the number of pending changes for each sink in a watcher's file. Raises BadConfiguration.

    Unlike an `Outbox`, this works while the watcher runs.
    """
    if outbox := _open_outboxes.get(os.path.realpath(path)):
        return outbox.count_pending()
    return {name: len(state.pending) for name, state in state_file.read(path).sinks.items()}


def _lock(path: str) -> int:
    fd = locks.acquire(f"{path}.lock", 0.2)  # `polity doctor` locks it for an instant
    if fd is None:
        raise Busy(
            f"another watcher uses {path}",
            hint=f"stop that watcher, or use another file; "
            f"fuser -v {shell_line([f'{path}.lock'])} shows the other watcher",
        )
    return fd
