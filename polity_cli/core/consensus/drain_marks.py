"""Names the drain marks. A node is drained while it holds its mark, a role that is hidden from users.

After an undrain, the mark stays as a vacant role.
"""

import hashlib
from collections.abc import Mapping

from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES, Tenure
from polity_cli.core.consensus.work_locks import is_lock

PREFIX = "polity:drained:"


def mark_of(node: str) -> str:
    """Return the name of a node's drain mark.

    The name is ASCII, because resolving other names takes extra queries. A hashed name cannot collide with a
    plain one, because no node name starts with a space.
    """
    name = PREFIX + node
    if name.isascii() and len(name) <= MAX_ROLE_BYTES:
        return name
    return f"{PREFIX} {hashlib.sha256(node.encode()).hexdigest()}"


def is_mark(name: str) -> bool:
    return name.startswith(PREFIX)


def is_reserved(name: str) -> bool:
    """Return whether a role is internal to polity, and therefore hidden from users."""
    return is_mark(name) or is_lock(name)


def drained_in(tenures: Mapping[str, Tenure]) -> dict[str, Tenure]:
    """Return the drained nodes in a list of registers, each with the tenure of its mark."""
    held = ((name, tenure.holder, tenure) for name, tenure in tenures.items() if is_mark(name))
    return {node: tenure for name, node, tenure in held if node is not None and name == mark_of(node)}


def roles_in(tenures: Mapping[str, Tenure]) -> dict[str, Tenure]:
    """Return the users' roles in a list of registers."""
    return {name: tenure for name, tenure in tenures.items() if not (tenure.is_unused or is_reserved(name))}
