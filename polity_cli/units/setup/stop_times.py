"""Says how long a stop may take under a line of `polity service add`."""

from collections.abc import Mapping
from math import inf

from polity_cli.run.job import Bounds
from polity_cli.system.systemd import State
from polity_cli.units.definition import Definition, Fence, fed_for_s, fenced_bounds
from polity_cli.units.fences.watchdog_devices import TIMEOUTS_S


def stop_times(definition: Definition, bounds: Bounds, states: Mapping[str, State]) -> list[str]:
    """Return one sentence for a stop with a quorum, and one for a stop without."""
    if not states:
        return []
    times = ", and ".join(_own_time(unit, state) for unit, state in states.items())
    planned = f"in a planned stop, polity waits {times}"
    if definition.patience_s < inf:
        planned += f", but {definition.patience_s:g} s in all"
    return [planned, f"without a quorum, {_time_without_quorum(definition, bounds)}"]


def _own_time(unit: str, state: State) -> str:
    limit = state["TimeoutStopUSec"] or state["TimeoutUSec"]
    return f"as long as {unit} needs to stop" if limit == "infinity" else f"up to {limit} for {unit}"


def _time_without_quorum(definition: Definition, bounds: Bounds) -> str:
    if definition.fence == Fence.MANUAL:
        return "it waits as long. No other node takes over until this one is back, or you unblock the role"
    if definition.fence == Fence.WATCHDOG:
        timeout_s = TIMEOUTS_S[0]
        lock = fenced_bounds(bounds, timeout_s)
        reset_s = int(fed_for_s(lock, timeout_s) + timeout_s - lock.grace_s)
        kill = f"a stop may take {lock.kill_grace_s:.3g} s before KILL"
        return f"{kill}, and about {reset_s} s before this machine is reset"
    kill = f"a stop may take {bounds.kill_grace_s:g} s before KILL"
    return f"{kill}, and about {bounds.lease_s - bounds.grace_s:g} s before another node starts"
