"""Provides the lease helpers that a supervisor uses for both its role and its work lock."""

from polity_cli.roles.run.holding.renewals import Renewals
from polity_cli.services.units.supervisor.rules.facts import LeaseFacts
from polity_cli.system.clock import boottime_s


def lease_of(renewals: Renewals) -> LeaseFacts:
    held = renewals.held
    holder = renewals.holder
    return LeaseFacts(
        name=held.spec.role,
        seat=held.spec.seat,
        tenure=held.tenure,
        bounds=held.spec.bounds,
        deadline_s=holder.deadline_s,
        has_deadline=not holder.is_pinned,
        is_fresh=holder.is_fresh(boottime_s()),
        lost=holder.lost,
        other_tenure=renewals.other_tenure,
    )


def set_deadline(renewals: Renewals | None, *, applies: bool) -> None:
    """Suspend the deadline for a pin, or let it apply."""
    if renewals is not None and not renewals.holder.lost:
        renewals.holder.is_pinned = not applies
