"""What a role is for, as its runs have recorded it: a service, a job or a lock.

A record is the *name* of a register, which has the role's hash and the description. The register is a
tombstone (`Tenure.forgotten`), whose claim says whether the record is in force. So changes of the electorate
carry a record over like any role, and earlier versions leave it out of their lists. No decision about a role
depends on a record.
"""

import hashlib
from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from polity_cli.consensus.tenure import FORGOTTEN, MAX_ROLE_BYTES, Tenure

PREFIX = "polity:use:"
_HASH_LENGTH = 12
_IN_FORCE, _RETIRED = FORGOTTEN + b"on", FORGOTTEN + b"no"
_NO_ZONE = "-"


class Kind(StrEnum):
    SERVICE = "service"
    JOB = "job"
    LOCK = "lock"


class RoleUse(NamedTuple):
    """A job's `line` is empty if its slots are no times. `zone` is empty if the time zone has no name."""

    kind: Kind
    seats: int = 1
    line: str = ""
    zone: str = ""

    def name(self, role: str) -> str:
        """The name of the record. A line that is too long for it is left out."""
        name = f"{stem_of(role)}{self.kind} {self.seats}"
        whole = f"{name} {self.zone or _NO_ZONE} {self.line}"
        fits = whole.isascii() and whole.isprintable() and len(whole) <= MAX_ROLE_BYTES
        return whole if self.line and fits else name


def stem_of(role: str) -> str:
    """The start of the names of all records of a role."""
    return f"{PREFIX}{hashlib.sha256(role.encode()).hexdigest()[:_HASH_LENGTH]} "


def claim_of(random_id: bytes, *, is_in_force: bool) -> bytes:
    start = _IN_FORCE if is_in_force else _RETIRED
    return start + random_id[len(start) :]


def is_in_force(record: Tenure) -> bool:
    return record.is_vacant and record.claim.startswith(_IN_FORCE)


def uses_in(tenures: Mapping[str, Tenure]) -> dict[str, RoleUse]:
    """The uses of the roles in a list of registers. Records of a later version are left out."""
    by_stem = {}
    for name, record in tenures.items():
        if name.startswith(PREFIX) and is_in_force(record):
            stem, kind, seats, zone, line = [*name.split(" ", 4), "", "", "", ""][:5]
            if kind in tuple(Kind) and seats.isdecimal():
                by_stem[f"{stem} "] = RoleUse(Kind(kind), int(seats), line, "" if zone == _NO_ZONE else zone)
    roles = (role for role in tenures if by_stem and not role.startswith(PREFIX))
    return {role: use for role in roles if (use := by_stem.get(stem_of(role)))}
