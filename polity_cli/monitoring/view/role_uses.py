"""Decides whether a role is a service, a job or a lock."""

from collections.abc import Iterable

from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.wire.report import Origin, Phase, WorkReport

HAND_OVER_S = 10
"""How long a vacant role with a standby counts as being in a handover. With hooks, one takes seconds."""


def effective_use(recorded: RoleUse | None, reported: Iterable[WorkReport]) -> RoleUse | None:
    """Return what a role is for. Reports count too, because only the first holder records the use."""
    if recorded is not None and recorded.needs_runs:
        return recorded
    for work in reported:
        if should_run(work):
            return RoleUse(Kind(work.kind), work.seats)
    return recorded


def should_run(work: WorkReport) -> bool:
    """Return whether a report proves that the role is in use. An agent also remembers retired roles."""
    if work.kind == Kind.JOB:
        return work.origin == Origin.TIMER
    is_waiting = work.phase in (Phase.STANDBY, Phase.UNFIT, Phase.BLOCKED)
    return work.kind == Kind.SERVICE and is_waiting and work.phase_s >= HAND_OVER_S
