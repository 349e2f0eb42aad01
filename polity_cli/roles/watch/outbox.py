"""Maintains a watcher's state file, which holds each sink's delivered terms and pending changes.

    {"version": 1, "polity": "98a5...", "sinks": {
        "webhook": {"delivered": {"backup": 7}, "knows_all": true, "pending": [a change, a change]}}}

The holders' addresses and tags are in the sink's optional list "contacts", which has an entry for each
pending change.

A change is saved before the first attempt to deliver it, and removed after a successful delivery. So a crash
never loses a change, but may cause a second delivery. Every update replaces the whole file. A lock file keeps
a second watcher from using the same state file.

Terms belong to one cluster. If the watcher finds a different cluster, after a rescue or a new bootstrap, it
forgets the terms that it has delivered.

A *sink* is a destination for changes, such as a webhook. `polity` is the cluster ID.
"""

import json
import os
import threading
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from polity_cli.core.client.addresses import Contact, no_contact
from polity_cli.core.consensus.names import as_seen, composed
from polity_cli.core.consensus.shell import shell_line
from polity_cli.errors import BadConfiguration, Busy
from polity_cli.system import files, locks
from polity_cli.system.files import make_private_folder

MAX_PENDING = 1000
"""Beyond this, a sink's oldest changes are dropped if a newer change of the same role is pending."""

_VERSION = 1


class RoleChange(NamedTuple):
    """A report that a role has entered a new term.

    Attributes:
        polity: The cluster ID, in hex. Terms are comparable only within one cluster.
        role: The name of the role.
        term: The new term, which can be used as a fencing token.
        holder: The node that holds the role, or None if the role is vacant.
        previous_term: The term that was reported before this one, or 0. Any terms in between are unknown.
        seen: When the watcher saw the change, as an ISO 8601 time in UTC.
        node: The node on which the watcher runs.
        address: The holder's IP address in Serf at that time. None if the role is vacant or Serf does not
            know the holder.
        tags: The holder's Serf tags at that time. Empty in the same cases.
    """

    polity: str
    role: str
    term: int
    holder: str | None
    previous_term: int
    seen: str
    node: str
    address: str | None = None
    tags: Mapping[str, str] = {}

    def data(self) -> dict[str, object]:
        """Convert the change for JSON output.

        Returns:
            The object that `polity watch --json` prints and a webhook receives.
        """
        return {
            "command": "watch",
            "role": self.role,
            "term": self.term,
            "holder": self.holder,
            "previous_term": self.previous_term,
            "seen": self.seen,
            "node": self.node,
            "polity": self.polity,
            "address": self.address,
            "tags": dict(self.tags),
        }


class _SinkState(NamedTuple):
    """The newest delivered term of each role, and the changes to deliver, in order.

    If the sink `knows_all` roles, a role that is missing here is new, and is reported from term 1 on.
    """

    delivered: Mapping[str, int]
    pending: tuple[RoleChange, ...] = ()
    knows_all: bool = False

    def last_term(self, cluster_id: str, role: str) -> int | None:
        """Return the role's newest term, delivered or pending.

        0 means that the role had no term yet, None that the sink does not know the role.
        """
        pending = [
            change.term for change in self.pending if (change.polity, change.role) == (cluster_id, role)
        ]
        return pending[-1] if pending else self.delivered.get(role, 0 if self.knows_all else None)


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
        self.polity = ""
        self._since = {composed(role): term for role, term in (since or {}).items()}
        self._path: str | None = None
        self._sinks: dict[str, _SinkState] = {}
        self._lock: int | None = None
        if path is not None:
            try:
                self._path = os.path.realpath(path)
                make_private_folder(os.path.dirname(self._path))
                self._lock = _lock(self._path)
                self._read(self._path)
            except OSError as error:
                unusable = _unusable_file_error(self._path or path, error)
                self.close()
                raise unusable from error
            except BaseException:
                self.close()
                raise
        # The file may have changes for sinks that this watcher does not use. Keep them for a later watcher.
        self._unused_sinks = dict(self._sinks)
        self._sinks = {name: self._sinks.get(name, _SinkState({})) for name in sinks}

    def close(self) -> None:
        """Unlock the file. Later updates by a delivery that still runs are not written."""
        with self.updated:
            self._path = None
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
            states = [self._with_since(state, role) for state in self._sinks.values()]
            terms = [state.last_term(self.polity, role) for state in states]
        return min((term for term in terms if term is not None), default=None)

    def set_polity(self, cluster_id: str) -> None:
        """Switch to the terms of the cluster with this ID. The next update saves the switch."""
        with self.updated:
            if self.polity not in ("", cluster_id):
                for sinks in (self._sinks, self._unused_sinks):
                    sinks.update({name: _SinkState({}, state.pending) for name, state in sinks.items()})
                self._since = {}
            self.polity = cluster_id

    def mark_complete(self, roles: Collection[str]) -> None:
        """Note that a quorum has reported all of these roles; if `roles` is empty, every role that exists.

        Roles that appear later are reported from their first term on. Raises BadConfiguration.
        """
        with self.updated:
            known = {**dict.fromkeys(roles, 0), **self._since}
            self._update(
                {
                    name: state._replace(
                        delivered={**known, **state.delivered}, knows_all=state.knows_all or not roles
                    )
                    for name, state in self._sinks.items()
                }
            )

    def pending(self, sink: str) -> tuple[RoleChange, ...]:
        """Return the changes to deliver to a sink, in order."""
        state = self._sinks.get(sink)
        return () if state is None else state.pending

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
            sinks = dict(self._sinks)
            dropped, is_new = 0, False
            for name, state in sinks.items():
                state = sinks[name] = self._with_since(state, role)
                last = state.last_term(cluster_id, role)
                if term > (last or 0) and (last is not None or not is_past):
                    change = RoleChange(
                        cluster_id, role, term, holder, last or 0, seen, node, address, dict(tags)
                    )
                    pending, excess = _drop_superseded((*state.pending, change))
                    sinks[name] = state._replace(pending=pending)
                    dropped, is_new = dropped + excess, True
            self._update(sinks)
            if is_new:
                self.dropped += dropped
                self.updated.notify_all()
            return is_new

    def mark_delivered(self, sink: str, change: RoleChange) -> None:
        """Remove a delivered change. Raises BadConfiguration if the file cannot be written.

        Even then this process does not deliver the change again, and the next update saves the removal.
        """
        with self.updated:
            if sink not in self._sinks:
                return
            state = self._sinks[sink]
            delivered = dict(state.delivered)
            if change.polity == self.polity:
                delivered[change.role] = max(change.term, delivered.get(change.role, 0))
            pending = tuple(other for other in state.pending if other != change)
            self._sinks[sink] = state._replace(delivered=delivered, pending=pending)
            self._write(self._sinks)

    def abandon(self, sink: str) -> None:
        """Add no more changes for a closed sink. Its state stays in the file for a later watcher."""
        with self.updated:
            state = self._sinks.pop(sink, None)
            if state is not None:
                self._unused_sinks[sink] = state

    def _with_since(self, state: _SinkState, role: str) -> _SinkState:
        """Return the state with the term of `since` for a role that the sink does not know.

        `since` is applied this late because the voters may spell the role differently than the user did.
        """
        term = self._since.get(composed(role), self._since.get(as_seen(role)))
        if term is None or role in state.delivered:
            return state
        return state._replace(delivered={**state.delivered, role: term})

    def _update(self, sinks: dict[str, _SinkState]) -> None:
        """Save the sinks' new states if they have changed, and only then adopt them."""
        if sinks != self._sinks:
            self._write(sinks)
            self._sinks = sinks

    def _write(self, sinks: Mapping[str, _SinkState]) -> None:
        if self._path is None:
            return
        parts = {name: _as_json(state) for name, state in {**self._unused_sinks, **sinks}.items()}
        data = json.dumps({"version": _VERSION, "polity": self.polity, "sinks": parts}).encode()
        try:
            files.replace(self._path, data, 0o600)
        except OSError as error:
            raise _unusable_file_error(self._path, error) from error

    def _read(self, path: str) -> None:
        try:
            with open(path, "rb") as file:
                data = file.read()
        except FileNotFoundError:
            return
        try:
            fields = json.loads(data)
            version = fields["version"]
            if version == _VERSION:
                self.polity = _require_text(fields["polity"])
                self._sinks = {
                    _require_text(name): _from_json(part) for name, part in fields["sinks"].items()
                }
                return
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise BadConfiguration(
                f"{path} is damaged, or not a watcher's file: {type(error).__name__}: {error}",
                hint="move it away: then every role is reported once more, and pending changes are lost",
            ) from None
        raise BadConfiguration(
            f"{path} has version {version!r}; this program knows version {_VERSION}",
            hint="use the version of polity that wrote it, or another file",
        )


def pending_changes(path: str) -> dict[str, int]:
    """Return the number of pending changes for each sink in a watcher's file. Raises BadConfiguration.

    Unlike an `Outbox`, this works while the watcher runs.
    """
    try:
        with open(path, "rb") as file:
            sinks = json.loads(file.read())["sinks"]
        return {name: len(part["pending"]) for name, part in sinks.items()}
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise _unusable_file_error(path, error) from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise BadConfiguration(f"{path} is damaged, or not a watcher's file: {error}") from None


def _drop_superseded(pending: tuple[RoleChange, ...]) -> tuple[tuple[RoleChange, ...], int]:
    """Return at most MAX_PENDING changes, and how many were dropped. Each role keeps its newest change."""
    kept = list(pending)
    while len(kept) > MAX_PENDING:
        newest = {change.role: index for index, change in enumerate(kept)}
        oldest = next((index for index, change in enumerate(kept) if newest[change.role] != index), None)
        if oldest is None:
            break
        dropped = kept.pop(oldest)
        after = next(
            index for index, change in enumerate(kept) if index >= oldest and change.role == dropped.role
        )
        # The gap between `previous_term` and `term` shows the receiver that a change is missing.
        kept[after] = kept[after]._replace(previous_term=dropped.previous_term)
    return tuple(kept), len(pending) - len(kept)


def _as_json(state: _SinkState) -> dict[str, object]:
    pending = [change._asdict() for change in state.pending]
    contacts = [{key: fields.pop(key) for key in Contact._fields} for fields in pending]
    part = {"delivered": dict(state.delivered), "knows_all": state.knows_all, "pending": pending}
    return {**part, "contacts": contacts} if any(change.address for change in state.pending) else part


def _from_json(part: dict[str, object]) -> _SinkState:
    """Read a sink's part of the file; raises ValueError, KeyError or TypeError if it is damaged."""
    delivered, pending = part["delivered"], part["pending"]
    if not isinstance(delivered, dict) or not isinstance(pending, list):
        raise TypeError("a sink's part must have an object and a list")
    terms = {_require_text(role): _term(term) for role, term in delivered.items()}
    contacts = part.get("contacts", [{}] * len(pending))
    if not isinstance(contacts, list):
        raise TypeError("a sink's contacts must be a list")
    changes = tuple(
        _parse_change(fields | contact) for fields, contact in zip(pending, contacts, strict=True)
    )
    return _SinkState(terms, changes, part.get("knows_all") is True)


def _parse_change(fields: dict[str, object]) -> RoleChange:
    change = RoleChange(**fields)  # type: ignore[arg-type]
    for text in (change.polity, change.role, change.seen, change.node, *change.tags.values()):
        _require_text(text)
    for optional in (change.holder, change.address):
        if optional is not None:
            _require_text(optional)
    for term in (change.term, change.previous_term):
        _term(term)
    return change


def _require_text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"expected a string, not {value!r}")
    return value


def _term(value: object) -> int:
    if type(value) is not int or value < 0:
        raise TypeError(f"expected a term, not {value!r}")
    return value


def _lock(path: str) -> int:
    fd = locks.acquire(f"{path}.lock", 0.2)  # `polity doctor` locks it for an instant
    if fd is None:
        raise Busy(
            f"another watcher uses {path}",
            hint=f"stop that watcher, or use another file; "
            f"fuser -v {shell_line([f'{path}.lock'])} shows the other watcher",
        )
    return fd


def _unusable_file_error(path: str, error: OSError) -> BadConfiguration:
    return BadConfiguration(
        f"cannot save pending changes in {path}: {error.strerror or error}",
        hint="free some disk space, or check the permissions of the file and its directory",
    )
