"""Records whether a role is used for a service, a job, a lock or an election with a lease.

Voters store one *register* (the consensus state) per role. A role's use is recorded in an extra register,
whose *name* consists of the role's hash and a description, such as `polity:use:HASH service 1`. No node ever
holds that register, so lists of roles omit it, and membership changes copy it like any role.
The register's slot serves as a counter, and the record is active while the counter is odd. A record may
decide whether a node asks for a role, but the voters' decision never depends on one.
"""

import hashlib
from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES, Tenure

PREFIX = "polity:use:"
LEASE_PREFIX = f"{PREFIX} "
"""Starts the name of an election's lease (`election/leases.py`)."""
_HASH_LENGTH = 12
_NO_ZONE = "-"


class Kind(StrEnum):
    SERVICE = "service"
    JOB = "job"
    LOCK = "lock"
    ELECTION = "election"


class RoleUse(NamedTuple):
    """Describes how a role is used.

    `line` is a job's schedule, and is empty if its slots are not times. `zone` is empty if the time zone has
    no name. Only an election has a `lease_s`.
    """

    kind: Kind
    seats: int = 1
    line: str = ""
    zone: str = ""
    lease_s: int = 0

    @property
    def needs_runs(self) -> bool:
        """Whether a process should hold the role, always or for each slot."""
        return self.kind in (Kind.SERVICE, Kind.JOB)

    def name(self, role: str) -> str:
        """Return the name of the record. The schedule is omitted if it does not fit."""
        name = f"{stem_of(role)}{self.kind} {self.seats}"
        if self.kind is Kind.ELECTION:
            return f"{name} {self.lease_s}"
        full_name = f"{name} {self.zone or _NO_ZONE} {self.line}"
        fits = full_name.isascii() and full_name.isprintable() and len(full_name) <= MAX_ROLE_BYTES
        return full_name if self.line and fits else name


def stem_of(role: str) -> str:
    """Return the common prefix of the names of all records of a role."""
    return f"{PREFIX}{hashlib.sha256(role.encode()).hexdigest()[:_HASH_LENGTH]} "


def stem_in(name: str) -> str:
    """Return the prefix of a record's name that identifies its role."""
    return name[: len(PREFIX) + _HASH_LENGTH + 1]


def seats_in(name: str) -> int:
    """Return the number of seats in a record's name."""
    seats = [*name.split(" "), "", ""][2]
    return int(seats) if seats.isdecimal() else 1


def is_in_force(record: Tenure) -> bool:
    return _toggle_count(record) % 2 == 1


def next_slot(record: Tenure) -> str:
    """Return the slot that activates an inactive record, or deactivates an active one."""
    return str(_toggle_count(record) + 1)


def _toggle_count(record: Tenure) -> int:
    return int(record.slot) if record.slot.isdecimal() else 0


def uses_in(tenures: Mapping[str, Tenure]) -> dict[str, RoleUse]:
    """Return the uses of the roles in a list of registers. Records of a later version are left out."""
    records = (name for name, record in tenures.items() if name.startswith(PREFIX) and is_in_force(record))
    by_stem = {stem_in(name): use for name in records if (use := _use_in_name(name))}
    roles = (role for role in tenures if by_stem and not role.startswith(PREFIX))
    return {role: use for role in roles if (use := by_stem.get(stem_of(role)))}


def _use_in_name(name: str) -> RoleUse | None:
    """Return the use that a record's name describes. This is the inverse of `RoleUse.name`."""
    match name.split(" ", 4)[1:]:
        case [Kind.ELECTION, seats, lease_s, *_] if seats.isdecimal() and lease_s.isdecimal():
            return RoleUse(Kind.ELECTION, int(seats), lease_s=int(lease_s))
        case [kind, seats, *schedule] if kind in Kind and seats.isdecimal():
            zone, line = [*schedule, "", ""][:2]
            return RoleUse(Kind(kind), int(seats), line, "" if zone == _NO_ZONE else zone)
    return None
