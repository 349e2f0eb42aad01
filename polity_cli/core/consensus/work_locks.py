"""Names the work locks.

A role says where a service should run. Its work lock says where the service may still be running.

The lock is an ordinary role that users cannot list or change. If it expires with its lease, its tenure has
the `LEASED` prefix. With `--fence manual` it has no such prefix and never expires, like a role from `--keep`.
"""

import hashlib

from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES
from polity_cli.errors import BadInput

PREFIX = "polity:work:"
LOST_LOCKS = (
    "The new cluster may not know where managed services are still running. If nodes share a disk, power "
    "off every node on which you cannot confirm that the disk is unmounted."
)


def lock_of(seat: str) -> str:
    """Return the name of a seat's work lock.

    The name is ASCII, because resolving other names takes extra queries. A hashed name cannot collide with a
    plain one, because no role name starts with a space.
    """
    name = PREFIX + seat
    if name.isascii() and len(name) <= MAX_ROLE_BYTES:
        return name
    return f"{PREFIX} {hashlib.sha256(composed(seat).encode()).hexdigest()}"


def check_no_lock(name: str) -> None:
    if is_lock(name):
        raise BadInput(
            f"role names that start with {PREFIX} are reserved",
            hint="choose another name. For a blocked role, see `polity service unblock --help`",
        )


def is_lock(name: str) -> bool:
    return name.startswith(PREFIX)


def is_lock_of_seat(name: str) -> bool:
    """Return whether `lock_of` can return this name. The records of DRBD replicas have the same prefix."""
    return is_lock(name) and not name.startswith(f"{PREFIX} mirror ")
