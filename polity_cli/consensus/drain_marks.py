"""Names the drain marks. A node is drained while it holds its mark, a role that is hidden from users.

After an undrain, the mark stays as a vacant role. It is not forgotten, because a tombstone would make
coordinators of commit 290e780 raise a horizon (`horizon.py`).
"""

import hashlib
from collections.abc import Mapping

from polity_cli.consensus.tenure import MAX_ROLE_BYTES, Tenure
from polity_cli.consensus.work_locks import is_lock

PREFIX = "polity:drained:"


def mark_of(node: str) -> str:
    """The name is ASCII, because other names cost further queries. No node's name starts with a blank."""
    name = PREFIX + node
    if name.isascii() and len(name) <= MAX_ROLE_BYTES:
        return name
    return f"{PREFIX} {hashlib.sha256(node.encode()).hexdigest()}"


def is_mark(name: str) -> bool:
    return name.startswith(PREFIX)


def is_reserved(name: str) -> bool:
    """Whether a role is polity's own, and so is left out of users' lists."""
    return is_mark(name) or is_lock(name)


def drained_in(tenures: Mapping[str, Tenure]) -> dict[str, Tenure]:
    """The drained nodes in a list of registers, each with the tenure of its mark."""
    held = ((name, tenure.holder, tenure) for name, tenure in tenures.items() if is_mark(name))
    return {node: tenure for name, node, tenure in held if node is not None and name == mark_of(node)}


def roles_in(tenures: Mapping[str, Tenure]) -> dict[str, Tenure]:
    """The users' roles in a list of registers."""
    return {name: tenure for name, tenure in tenures.items() if not (tenure.is_unused or is_reserved(name))}
