"""Defines what an agent reports about the cluster that its node belongs to."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from polity_cli.core.consensus.ballot import ID_BYTES
from polity_cli.core.consensus.messages import NO_POLITY

AFFILIATION = "affiliation"
"""The topic of the question (`transport/questions.py`). Hooks do not answer it."""


class Affiliation(NamedTuple):
    """A node's cluster, and what still depends on that cluster."""

    polity: bytes
    """The cluster ID in the node's ledger, or NO_POLITY."""
    epoch: int
    is_replaceable: bool
    """Whether the agent runs with --vote, on a node that is not a permanent voter."""
    has_quorum: bool
    """Whether a quorum of that cluster's voters has just answered the agent."""
    has_work: bool
    """Whether a job, a service or a Python block may be running on the node."""
    has_pin: bool
    """Whether a service is pinned to the node, whether or not it is running."""
    held_roles: tuple[str, ...] = ()
    """The roles that live processes on the node hold."""

    def data(self) -> dict[str, object]:
        return self._asdict()

    @staticmethod
    def of(data: Mapping[str, Any]) -> Affiliation | None:
        """Parse an answer. Returns None if a field is missing or invalid, because no default is safe."""
        roles = data.get("held_roles")
        if not isinstance(roles, list | tuple) or not all(isinstance(role, str) for role in roles):
            return None
        scalars = {name: kind for name, kind in Affiliation.__annotations__.items() if name != "held_roles"}
        if any(type(data.get(name)) is not kind for name, kind in scalars.items()):
            return None
        answer = Affiliation(**{name: data[name] for name in scalars}, held_roles=tuple(roles))
        has_valid_id = answer.polity == NO_POLITY or len(answer.polity) == ID_BYTES
        return answer if has_valid_id and answer.epoch >= 0 else None
