"""Reads and writes a watcher's state file: a snapshot in JSON, and then a line for each later update.

    {"version": 1, "polity": "98a5...", "sinks": {
        "webhook": {"delivered": {"backup": 7}, "knows_all": true, "pending": [a change, a change]}}}
    {"added": {"webhook": a change}}
    {"sink": "webhook", "delivered": ["98a5...", "backup", 8]}

`polity` is the cluster ID. In the snapshot, the holders' addresses and tags are in the sink's optional list
"contacts", which has an entry for each pending change.

The file is replaced by a new snapshot when the lines have grown as large as the old one. So the bytes written
are proportional to the number of updates, however many roles there are. A crash can leave the last line
incomplete. That line is ignored, because nothing acts on an update before it is on the disk.
"""

import json
import os
from collections.abc import Mapping
from typing import Any, NamedTuple

from polity_cli.core.client.addresses import Contact
from polity_cli.errors import BadConfiguration
from polity_cli.roles.watch.sink_state import RoleChange, SinkState
from polity_cli.system import files

_VERSION = 1
_SMALL_BYTES = 4096
"""A snapshot of up to one block is always replaced, because a line would not be cheaper."""

type Update = Mapping[str, object]


class WatchState(NamedTuple):
    """The contents of a state file."""

    polity: str
    sinks: Mapping[str, SinkState]


class StateFile:
    """Writes the file at `path`, which the caller has locked. The methods raise BadConfiguration."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.has_lines = False
        """Whether this object has appended to the file since its last snapshot."""
        self._room = 0
        """How many bytes may be appended. There is no room unless the file is known to be complete."""

    def require_snapshot(self) -> None:
        """Note that the state has changed in a way that no line records."""
        self._room = 0

    def append(self, update: Update) -> bool:
        """Save an update durably. Return False if the caller has to write a snapshot instead."""
        line = b"\n" + json.dumps(update).encode()
        room, self._room = self._room, 0
        if len(line) > room:
            return False
        self.has_lines = True
        try:
            with open(os.open(self.path, os.O_WRONLY | os.O_APPEND), "wb") as file:
                file.write(line)
                file.flush()
                os.fsync(file.fileno())
        except FileNotFoundError:
            return False
        except OSError as error:
            raise unusable_file_error(self.path, error) from error
        self._room = room - len(line)
        return True

    def replace(self, state: WatchState) -> None:
        """Replace the file by a snapshot, durably."""
        parts = {name: _as_json(sink) for name, sink in state.sinks.items()}
        data = json.dumps({"version": _VERSION, "polity": state.polity, "sinks": parts}).encode()
        self._room = 0
        try:
            files.replace(self.path, data, 0o600)
        except OSError as error:
            raise unusable_file_error(self.path, error) from error
        self._room = len(data) if len(data) > _SMALL_BYTES else 0
        self.has_lines = False


def added(changes: Mapping[str, RoleChange]) -> Update:
    """Return the update that adds a change for each of these sinks."""
    return {"added": {sink: change._asdict() for sink, change in changes.items()}}


def delivered(sink: str, change: RoleChange) -> Update:
    """Return the update that removes a delivered change."""
    return {"sink": sink, "delivered": [change.polity, change.role, change.term]}


def read(path: str) -> WatchState:
    """Return the state in a file, which is empty if there is no file. Raises BadConfiguration."""
    try:
        with open(path, "rb") as file:
            data = file.read()
    except FileNotFoundError:
        return WatchState("", {})
    except OSError as error:
        raise unusable_file_error(path, error) from error
    try:
        text = data.decode(errors="replace").lstrip()
        fields, end = json.JSONDecoder().raw_decode(text)
        version = fields["version"]
        if version == _VERSION:
            sinks = {_require_text(name): _from_json(part) for name, part in fields["sinks"].items()}
            state = WatchState(_require_text(fields["polity"]), sinks)
            _replay(state, [line for line in text[end:].split("\n") if line])
            return state
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise BadConfiguration(
            f"{path} is damaged, or not a watcher's file: {type(error).__name__}: {error}",
            hint="move it away: then every role is reported once more, and pending changes are lost",
        ) from None
    raise BadConfiguration(
        f"{path} has version {version!r}; this program knows version {_VERSION}",
        hint="use the version of polity that wrote it, or another file",
    )


def unusable_file_error(path: str, error: OSError) -> BadConfiguration:
    return BadConfiguration(
        f"cannot save pending changes in {path}: {error.strerror or error}",
        hint="free some disk space, or check the permissions of the file and its directory",
    )


def _replay(state: WatchState, lines: list[str]) -> None:
    for number, line in enumerate(lines, start=1):
        try:
            update = json.loads(line)
        except ValueError:
            if number == len(lines):
                return
            raise
        _apply(state, update)


def _apply(state: WatchState, update: dict[str, Any]) -> None:
    if "added" in update:
        for sink, fields in update["added"].items():
            state.sinks[sink].add(_parse_change(fields))
        return
    cluster_id, role, term = update["delivered"]
    state.sinks[update["sink"]].mark_delivered(
        cluster_id, _require_text(role), _term(term), is_current=cluster_id == state.polity
    )


def _as_json(state: SinkState) -> dict[str, object]:
    pending = [change._asdict() for change in state.pending.values()]
    contacts = [{key: fields.pop(key) for key in Contact._fields} for fields in pending]
    part = {"delivered": state.delivered, "knows_all": state.knows_all, "pending": pending}
    return (
        {**part, "contacts": contacts} if any(change.address for change in state.pending.values()) else part
    )


def _from_json(part: dict[str, object]) -> SinkState:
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
    return SinkState(terms, changes, part.get("knows_all") is True)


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
