"""The incidents of a cluster, and how much of each the receiver has been told.

Every voter keeps a copy. An incident only moves forward (it ends, and it is told), so copies can be merged in
any order, without a quorum. A copy that is out of date causes a duplicate at worst.
"""

import hashlib
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

TAKE_OVER = "take_over"
OUTAGE = "outage"
"""The cluster is back, or a service on the same node, as after a power cut that no voter could report."""
NOTHING, BEGINNING, ALL = range(3)
"""The values of `Incident.told`."""
_MOST_ENDED = 500
"""An incident that is over is remembered, so that an older copy of the journal cannot bring it back."""
_MOST_READ = 10_000
_LONGEST_TEXT = 600
_LARGEST = 2**37
"""As a Unix time, this still has a date."""


class Incident(NamedTuple):
    """One problem from its beginning to its end, or a take-over, which has ended when it begins.

    Incidents with the same `subject` are about the same problem. The times are Unix times.
    """

    id: str = ""
    subject: str = ""
    level: str = ""
    kind: str = ""
    role: str = ""
    node: str = ""
    text: str = ""
    hint: str = ""
    needs_report: bool = False
    """Whether only a report of `node` can show that the problem has ended."""
    began_at: int = 0
    ended_at: int = 0
    outcome: str = ""
    told: int = NOTHING
    serial: int = 0
    """A Lamport time of the last change, so that no wrong clock decides what is forgotten."""

    @property
    def to_tell(self) -> int:
        return ALL if self.ended_at else BEGINNING


class Journal:
    """Immutable, so threads may share it. Copies with the same `digest` have nothing new for each other."""

    def __init__(self, incidents: Iterable[Incident] = ()) -> None:
        by_id: dict[str, Incident] = {}
        for new in incidents:
            old = by_id.get(new.id, new)
            by_id[new.id] = max(old, new, key=lambda it: (it.to_tell, it.serial, it))._replace(
                told=max(old.told, new.told), serial=max(old.serial, new.serial)
            )
        self.open = [it for it in by_id.values() if not it.ended_at]
        ended = [it for it in by_id.values() if it.ended_at]
        told, untold = [it for it in ended if it.told == ALL], [it for it in ended if it.told < ALL]
        self._incidents = sorted([*self.open, *_newest(told), *_newest(untold)])
        self.untold = [it for it in self if it.told < it.to_tell]
        progress = [(it.id, it.to_tell, it.told, it.serial) for it in self]
        self.digest = hashlib.sha256(ascii(progress).encode()).hexdigest()[:16]

    def __iter__(self) -> Iterator[Incident]:
        return iter(self._incidents)

    def merged(self, incidents: Iterable[Incident]) -> "Journal":
        """With the incidents of another copy."""
        return Journal([*self, *others]) if (others := list(incidents)) else self

    def changed(self, incidents: Iterable[Incident]) -> "Journal":
        """With the incidents that this node has begun, ended or told."""
        serial = min(max((it.serial for it in self), default=0) + 1, _LARGEST)
        return self.merged(it._replace(serial=serial) for it in incidents)

    def data(self) -> list[dict[str, object]]:
        """Nobody needs the words of what is told and over, and the journal shares a link with the beats."""
        short = (it._replace(text="", hint="", outcome="") if it.told == ALL else it for it in self)
        return [{key: value for key, value in it._asdict().items() if value} for it in short]


def _newest(incidents: list[Incident]) -> list[Incident]:
    """Incidents that have changed together stay together, however many they are."""
    serials = sorted(it.serial for it in incidents)[-_MOST_ENDED:]
    return [it for it in incidents if it.serial >= serials[0]]


def incidents_in(data: object) -> Iterator[Incident]:
    """Read `Journal.data` of another process. Unknown keys and values of a wrong type are ignored."""
    for fields in data[:_MOST_READ] if isinstance(data, list) else ():
        known: dict[str, Any] = {}
        for key, value in fields.items() if isinstance(fields, dict) else ():
            match Incident._field_defaults.get(key), value:
                case str(), str():
                    known[key] = value[:_LONGEST_TEXT]
                case int(), int() if 0 <= value <= _LARGEST:
                    known[key] = int(value)
        if (incident := Incident(**known)).id:
            yield incident._replace(told=min(incident.told, incident.to_tell))
