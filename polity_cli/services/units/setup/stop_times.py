"""Describes how long a service may take to stop, for the output of `polity service add`."""

from collections.abc import Iterator, Mapping
from math import inf

from polity_cli.roles.run.spec import Bounds
from polity_cli.services.units.definition import FAILED_STOP_S, SHUTDOWN_STOP_S, Definition
from polity_cli.services.units.fences.registry import fence_of
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources.states import has_no_stop_timeout
from polity_cli.system.systemd import State, seconds_in

_LONG_STOP_S = 120.0
"""A longer stop timeout deserves a warning. systemd's default is 90 s."""


def stop_times(
    service: ManagedService, definition: Definition, bounds: Bounds, states: Mapping[str, State]
) -> list[str]:
    """Describe the time limits for a planned stop, a stop after a failure, and a stop without a quorum."""
    if not states:
        return []
    times = ", and ".join(_describe_stop_timeout(unit, state) for unit, state in states.items())
    planned = f"in a planned stop, polity waits {times}"
    if definition.wait_limit_s < inf:
        planned += f", but at most {definition.wait_limit_s:g} s in total"
    return [
        planned,
        *_describe_limits_after_failure(definition, states),
        f"without a quorum, {fence_of(service, definition).stop_without_quorum(bounds)}",
    ]


def _describe_limits_after_failure(definition: Definition, states: Mapping[str, State]) -> Iterator[str]:
    if definition.is_plain or definition.stop_timeout_s is not None:  # the lease or the option is the limit
        return
    for unit, state in states.items():
        limit = state["TimeoutStopUSec"]
        if has_no_stop_timeout(state):
            yield (
                f"after a failure of {unit}, its disk or the health check, "
                f"polity kills {unit} if it has not stopped within {FAILED_STOP_S:g} s; "
                f"after a failure of another unit, the limit is {SHUTDOWN_STOP_S / 60:g} minutes"
            )
        elif seconds_in(limit) > _LONG_STOP_S:
            yield (
                f"if {unit} fails and does not stop, a failover could wait {limit}. "
                f"To limit all stops, add an option such as --stop-timeout {_LONG_STOP_S:g}"
            )


def _describe_stop_timeout(unit: str, state: State) -> str:
    limit = state["TimeoutStopUSec"] or state["TimeoutUSec"]
    return f"as long as {unit} needs to stop" if limit == "infinity" else f"up to {limit} for {unit}"
