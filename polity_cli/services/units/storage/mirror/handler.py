"""Implements DRBD's fence-peer handler, which decides whether this node may write without its peer.

While it runs, writes are suspended and a promotion holds DRBD's locks. The handler therefore runs no other
program. It reads what it needs from a file (`Note`) that the supervisor writes, and that remains if the
supervisor exits.
"""

import json
import os
from glob import glob
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.errors import PolityError, Unfit
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.storage.mirror import drbd, marks, rules
from polity_cli.services.units.storage.mirror.marks import Copy
from polity_cli.services.units.storage.mirror.rules import Current
from polity_cli.system import files
from polity_cli.system.clock import Deadline, backoff_s
from polity_cli.system.stop import Stop
from polity_cli.system.unit_files import read

FOLDER = "/run/polity-mirror"
_FIRST_RETRY_S = 0.1
"""The first retry delay, which is short because clients are waiting for their writes."""
_LONGEST_RETRY_S = 1.0
"""Keeps the retries within what hook voters can handle, which is about one query per second."""


class Note(NamedTuple):
    """The data that the supervisor saves for the handler.

    A later version must be able to read it after an upgrade. `role` is empty once no service uses the mirror.
    """

    resource: str
    minor: int
    disk_id: str
    role: str
    was_proven: bool = False

    def save(self) -> None:
        os.makedirs(FOLDER, exist_ok=True)
        files.replace(f"{FOLDER}/{self.resource}", json.dumps(self._asdict()).encode(), 0o644)

    def delete(self) -> None:
        os.unlink(f"{FOLDER}/{self.resource}")

    @staticmethod
    def load(resource: str) -> Note:
        """Return the saved note of a resource. Raises Unfit if there is none."""
        text = read(f"{FOLDER}/{resource}")
        if not text:
            raise Unfit(f"no service with --fence disk has used the resource {resource!r} since the boot")
        data = json.loads(text)
        return Note(*(data[field] for field in Note._fields))


def all_notes() -> list[Note]:
    """Return the notes that supervisors have written since the boot, the latest first."""
    paths = [path for path in glob(f"{FOLDER}/*") if not path.endswith(".new")]
    paths.sort(key=os.path.getmtime, reverse=True)
    return [Note.load(os.path.basename(path)) for path in paths]


def was_proven(resource: str) -> bool:
    """Return the last value of `ReplicaState.was_proven` that a supervisor has saved since the boot."""
    try:
        return Note.load(resource).was_proven
    except Unfit:
        return False


def forget_proof(resource: str) -> None:
    """Clear `was_proven` in the note of a resource. Raises OSError."""
    if was_proven(resource):
        Note.load(resource)._replace(was_proven=False).save()


def answer(client: Client, note: Note) -> str:
    """Record this replica in the mark as the only current one.

    Return "", or the reason for failing. While writes are frozen, this waits for a quorum.
    """
    failures = 0
    while True:
        try:
            with client.session(limit_s=QUERY_TIMEOUT_S) as session:
                return win(session, note)
        except PolityError as error:
            # If writes are not frozen, the peer is back, or this is a promotion, which DRBD retries.
            if not drbd.observe(note.minor).is_frozen:
                return str(error)
        failures += 1
        Stop().wait(backoff_s(failures, _FIRST_RETRY_S, _LONGEST_RETRY_S))


def win(session: Session, note: Note) -> str:
    """Make one attempt of `answer`. Raises PolityError.

    The mark needs a new term even if it already names this replica, because a release may be in flight.
    """
    if not has_lock(session, note):
        return f"{session.node} does not hold the work lock of {note.role}, so it may not write alone"
    copy = Copy(session.node, note.disk_id)
    mark = marks.read(session, note.resource)
    replica = drbd.observe(note.minor)._replace(was_proven=note.was_proven)
    if replica.is_connected:
        return "the peer is back"
    if not rules.may_work_alone(mark.seen_by(copy), replica):
        return "its copy may be stale"
    if mark.seen_by(copy) is Current.UNCONFIRMED:
        copy = copy._replace(disk_id=mark.disk_id)  # only the operator may change the recorded disk
    marks.write(session, mark, Current.OWN, copy)
    return ""


def has_lock(session: Session, note: Note) -> bool:
    """Return whether this node may claim the mark. A former holder that did would lock out the new one."""
    if not note.role:
        return True
    deadline = Deadline(QUERY_TIMEOUT_S)
    lock = lock_of(session.name_of(note.role, deadline=deadline))
    return session.tenure_of(lock, deadline=deadline).holder == session.node
