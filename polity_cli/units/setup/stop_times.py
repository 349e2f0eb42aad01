"""Says how long a stop may take under a line of `polity service add`."""

from collections.abc import Mapping
from math import inf

from polity_cli.run.job import Bounds
from polity_cli.system.systemd import State
from polity_cli.units.definition import Definition
from polity_cli.units.fences.registry import fence_of
from polity_cli.units.tie import ManagedService


def stop_times(
    tie: ManagedService, definition: Definition, bounds: Bounds, states: Mapping[str, State]
) -> list[str]:
    """Return one sentence for a stop with a quorum, and one for a stop without."""
    if not states:
        return []
    times = ", and ".join(_own_time(unit, state) for unit, state in states.items())
    planned = f"in a planned stop, polity waits {times}"
    if definition.patience_s < inf:
        planned += f", but {definition.patience_s:g} s in all"
    return [planned, f"without a quorum, {fence_of(tie, definition).stop_without_quorum(bounds)}"]


def _own_time(unit: str, state: State) -> str:
    limit = state["TimeoutStopUSec"] or state["TimeoutUSec"]
    return f"as long as {unit} needs to stop" if limit == "infinity" else f"up to {limit} for {unit}"
