"""Computes the key by which problems are deduplicated. Voters of all versions must compute the same key."""

import hashlib

from polity_cli.monitoring.notify.journal import IncidentKind
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import Problem

_SAME_AS: dict[str, str] = {
    ProblemKind.IDLE: ProblemKind.DOWN,
    ProblemKind.CRASHING: ProblemKind.DOWN,
    ProblemKind.SLOW_START: ProblemKind.DOWN,
    ProblemKind.CUT_OFF: ProblemKind.FAILED,
}
"""Kinds that count as the same problem, because a single outage alternates between them."""
_ON_ANY_NODE = (ProblemKind.DOWN, ProblemKind.FAILED, IncidentKind.NO_QUORUM)
"""These problems stay the same when they move from node to node."""


def subject_of(problem: Problem) -> str:
    """Return the deduplication key of a problem. The key starts with the level."""
    kind = _SAME_AS.get(problem.kind, problem.kind)
    node = None if kind in _ON_ANY_NODE else problem.node
    return f"{problem.level} {kind} {_digest(problem.role, node)}"


def subject_of_take_overs(seat: str) -> str:
    return f"{IncidentKind.TAKE_OVER} {_digest(seat)}"


def is_failed_job(kind: str) -> bool:
    return _SAME_AS.get(kind, kind) == ProblemKind.FAILED


def _digest(*names: str | None) -> str:
    return hashlib.sha256(ascii(names).encode()).hexdigest()[:16]
