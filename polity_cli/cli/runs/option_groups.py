"""Groups the options of `polity run` by subject. The fields are named after its click parameters."""

from collections.abc import Callable
from functools import wraps
from typing import Any, NamedTuple

from polity_cli.cli.common.options import Function


class RoleOptions(NamedTuple):
    """How the role is acquired, and whether it is released."""

    service: bool
    seats: int
    wait_for: float | None
    take_over: bool | None
    keep: bool
    keep_on_failure: bool
    reason: str


class SlotOptions(NamedTuple):
    """The occasion for which the command runs only once, and the rules for its attempts."""

    line: str | None
    slot_id: str | None
    retries: int
    retry_delay: float
    rerun: bool
    start_within: float | None


class LeaseOptions(NamedTuple):
    """The timing of renewals and of a failover: either `lease`, or the other three."""

    lease: int | None
    check: float
    grace: float
    kill_grace: float


class ProcessOptions(NamedTuple):
    """What the command's processes may do, and how they are stopped."""

    stop_signal: int
    max_runtime: float | None
    linger: float
    leave_running: bool
    no_new_privileges: bool


class HealthOptions(NamedTuple):
    """The command's health check, in the order of the arguments of `health_of`."""

    health_cmd: str | None
    health_interval: float
    health_timeout: float
    health_retries: int
    health_start_period: float


class ResultOptions(NamedTuple):
    """How the caller learns the result."""

    conflict_exit_code: int
    report: str | None


def grouped(**records: type[NamedTuple]) -> Callable[[Function], Function]:
    """Pass a command one argument for each record, in place of the parameters that its fields name."""

    def decorate(function: Function) -> Function:
        @wraps(function)
        def wrapped(**given: Any) -> Any:
            groups = {
                name: record._make(given.pop(field) for field in record._fields)
                for name, record in records.items()
            }
            return function(**groups, **given)

        return wrapped

    return decorate
