"""Records the cluster's incidents, and which notifications have been delivered for each.

Every voter keeps a copy. An incident's state only advances (from open to ended, and from unsent to sent), so
copies can be merged in any order and without a quorum. At worst, a stale copy causes a duplicate message.

An incident's `told` field holds its delivery stage.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum, StrEnum
from typing import Any, NamedTuple

_MAX_ENDED = 500
"""How many ended incidents are kept, so that an older copy of the journal cannot reopen them."""
_MAX_PARSED = 10_000
_MAX_TEXT_LENGTH = 600
_MAX_INTEGER = 2**37
"""The largest integer accepted in a journal. As a Unix time, it can still be formatted as a date."""


class IncidentKind(StrEnum):
    """The kinds of incident that have no `ProblemKind`, because `polity status` cannot show them."""

    TAKE_OVER = "take_over"
    OUTAGE = "outage"
    """The cluster has recovered, or a service is back on the same node.

    This covers events that no voter could report at the time, such as a power failure.
    """
    NO_QUORUM = "no_quorum"
    NO_STATUS = "no_status"
    """A voter cannot read the status, for a reason other than a lost quorum."""


class DeliveryStage(IntEnum):
    """Which of an incident's notifications have been delivered."""

    NOTHING = 0
    BEGINNING = 1
    ALL = 2


class Incident(NamedTuple):
    """One problem from its beginning to its end, or a failover, which ends as soon as it begins.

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
    told: DeliveryStage = DeliveryStage.NOTHING
    serial: int = 0
    """The Lamport time of the last change. Pruning uses it so that it does not depend on the clock."""

    @property
    def due_stage(self) -> DeliveryStage:
        return DeliveryStage.ALL if self.ended_at else DeliveryStage.BEGINNING


class Journal:
    """A set of incidents. Copies with the same `digest` do not need to be merged.

    It is immutable, so threads may share it.
    """

    def __init__(self, incidents: Iterable[Incident] = ()) -> None:
        by_id: dict[str, Incident] = {}
        for incident in incidents:
            by_id[incident.id] = _combined(by_id.get(incident.id, incident), incident)
        self.open = [incident for incident in by_id.values() if not incident.ended_at]
        ended = [incident for incident in by_id.values() if incident.ended_at]
        delivered = [incident for incident in ended if incident.told == DeliveryStage.ALL]
        undelivered = [incident for incident in ended if incident.told < DeliveryStage.ALL]
        self._incidents = sorted([*self.open, *_newest(delivered), *_newest(undelivered)])
        self.undelivered = [incident for incident in self if incident.told < incident.due_stage]
        self.digest = _digest(self._incidents)

    def __iter__(self) -> Iterator[Incident]:
        return iter(self._incidents)

    def merged(self, incidents: Iterable[Incident]) -> Journal:
        """Return a journal that also contains the incidents from another copy."""
        others = list(incidents)
        return Journal([*self, *others]) if others else self

    def changed(self, incidents: Iterable[Incident]) -> Journal:
        """Return a journal updated with the incidents that this node has opened, ended or delivered."""
        latest = max((incident.serial for incident in self), default=0)
        serial = min(latest + 1, _MAX_INTEGER)
        return self.merged(incident._replace(serial=serial) for incident in incidents)

    def data(self) -> list[dict[str, object]]:
        """Serialize the incidents for the file and for other voters. `incidents_in` parses the result."""
        return [_data_of(incident) for incident in self]


def _combined(one: Incident, other: Incident) -> Incident:
    """Merge two copies of an incident. The order of the arguments does not matter."""
    furthest = max(one, other, key=lambda copy: (copy.due_stage, copy.serial, copy))
    return furthest._replace(told=max(one.told, other.told), serial=max(one.serial, other.serial))


def _newest(incidents: list[Incident]) -> list[Incident]:
    """Return the newest `_MAX_ENDED` incidents, plus any others that changed together with them."""
    serials = sorted(incident.serial for incident in incidents)[-_MAX_ENDED:]
    return [incident for incident in incidents if incident.serial >= serials[0]]


def _digest(incidents: Iterable[Incident]) -> str:
    """Hash the progress of each incident. Voters of all versions must get the same result."""
    progress = [(one.id, int(one.due_stage), int(one.told), one.serial) for one in incidents]
    return hashlib.sha256(ascii(progress).encode()).hexdigest()[:16]


def _data_of(incident: Incident) -> dict[str, object]:
    # The text is no longer needed once the incident has ended and been delivered. Dropping it keeps the
    # journal small, which matters because it shares a connection with the heartbeats.
    if incident.told == DeliveryStage.ALL:
        incident = incident._replace(text="", hint="", outcome="")
    fields = incident._asdict() | {"told": int(incident.told)}
    return {key: value for key, value in fields.items() if value}


def incidents_in(data: object) -> Iterator[Incident]:
    """Parse another process's `Journal.data`, ignoring unknown keys and values of the wrong type."""
    if not isinstance(data, list):
        return
    for fields in data[:_MAX_PARSED]:
        if not isinstance(fields, dict):
            continue
        incident = Incident(**_valid_fields(fields))
        if incident.id:
            yield incident._replace(told=DeliveryStage(min(incident.told, incident.due_stage)))


def _valid_fields(fields: Mapping[str, object]) -> dict[str, Any]:
    valid: dict[str, Any] = {}
    for key, value in fields.items():
        default = Incident._field_defaults.get(key)
        if isinstance(default, str) and isinstance(value, str):
            valid[key] = value[:_MAX_TEXT_LENGTH]
        elif isinstance(default, int) and isinstance(value, int) and 0 <= value <= _MAX_INTEGER:
            valid[key] = int(value)
    return valid
