"""Finds the *parts* of a service: units that it starts, and that systemd stops together with it.

An example is nfs-mountd, which starts before nfs-server. Nothing in its own unit file prevents it from
running on a standby. A part therefore gets the same start condition as its service, but no ordering, which
could create a cycle. It then moves like any other follower.
"""

from polity_cli.services.units.resources.kinds.interface import related
from polity_cli.system.systemd import ServiceType, State

PROPERTIES = (
    *("BoundBy", "ConsistsOf", "Wants", "Requires", "BindsTo", "Before", "TriggeredBy", "Conflicts"),
    *("Type", "ExecStop", "ExecStopPost"),
)
STARTS = ("Wants", "Requires", "BindsTo")
"""The relations by which the start of a unit starts others."""


def parts_of(state: State) -> list[str]:
    if not state["Id"].endswith(".service") or is_umbrella(state):
        return []
    started = [name for name in related(state, *STARTS) if name.endswith(".service")]
    triggers = [name for name in related(state, "TriggeredBy") if name.endswith((".path", ".timer"))]
    # An example is Debian 13's postfix@-, which would run the same server.
    alternatives = related(state, "Conflicts")
    return [name for name in loosely_bound(state) if name in (*started, *triggers, *alternatives)]


def loosely_bound(state: State) -> list[str]:
    """Return the units that stop with this one, but that systemd would start without it."""
    waiting = set(related(state, "BoundBy")) & set(related(state, "Before"))
    return [name for name in related(state, "BoundBy", "ConsistsOf") if name not in waiting]


def is_umbrella(state: State) -> bool:
    """Return whether a service only groups other units, as postgresql.service does."""
    return state["Type"] == ServiceType.ONESHOT and not (state["ExecStop"] or state["ExecStopPost"])
