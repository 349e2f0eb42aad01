"""Defines the requests that a supervisor sends to its `Group`, and the observations that it gets back."""

from collections.abc import Mapping
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from polity_cli.services.units.resources.snapshot import StandbySnapshot, UnitSnapshot


class ResourceGoal(Enum):
    LEAVE = auto()
    """Change nothing."""
    MONITOR = auto()
    """No resource should be active on this node. Clean up after a stop, and look for strays."""
    RUN = auto()
    """Create the permit, and monitor the units."""
    STOP = auto()
    """Remove the permit, and stop the resources."""
    LET_GO = auto()
    """Make the addresses permanent, and let the units keep running when the supervisor exits."""


class Start(NamedTuple):
    unit: str
    args: tuple[str, ...] = ("start",)
    """The verb of `systemctl`, and its options."""


class ResourceRequest(NamedTuple):
    """The actions that one step of the supervisor requests for the resources."""

    goal: ResourceGoal = ResourceGoal.LEAVE

    # For RUN
    turns: frozenset[str] | None = None
    """The listed units that are allowed to start, whoever starts them. None means no change."""
    blocks_starts: bool = False
    """Whether only `Definition.disk_layers` may start, regardless of `turns`."""
    starts: tuple[Start, ...] = ()
    crashed: str = ""
    """A unit whose restart in place is to be counted."""
    remains: str = ""
    """A crashed service whose remaining processes must be stopped."""
    since_s: float = 0.0
    """Stops before this time, by `time.monotonic`, are not examined for their cause."""
    looks_again: bool = False

    # For STOP
    is_unhealthy: bool = False
    hurries: bool = False
    kills: bool = False
    default_timeout_s: float = inf
    """The stop timeout for each service that has none of its own."""
    failed_units: frozenset[str] = frozenset()
    """The services whose default is at most `FAILED_STOP_S`."""


class StopFacts(NamedTuple):
    """The progress of a `Removal`.

    `is_gone` means that all resources have stopped. Otherwise `left` describes one that is still active,
    or whose state could not be read if `is_unchecked` is set.
    """

    is_gone: bool = False
    left: str = ""
    is_unchecked: bool = False
    is_under_way: bool = True
    is_stuck: bool = False


class ResourceFacts(NamedTuple):
    """What a `Group` has observed about the service's resources."""

    goal: ResourceGoal
    now_s: float
    """The current time by `time.monotonic`, which is also systemd's clock."""
    snapshot: UnitSnapshot | None
    """The latest snapshot if the goal is RUN. For STOP, the state of the units when the term ended."""
    standby_snapshot: StandbySnapshot | None
    """The latest snapshot if the goal is MONITOR."""
    stop: StopFacts
    is_current: bool
    """Whether the snapshot was started after the supervisor's latest request."""
    is_silent: bool
    """Whether a snapshot is overdue, because systemd, a container engine or a disk is not responding."""
    are_addresses_set: bool
    cleared: str
    """The service of `ResourceRequest.remains`, once it can start again."""
    refusals: Mapping[str, str]
    """The error of each unit whose latest start systemd has refused."""
    restarts: Mapping[str, int]
    """How often each unit was restarted in place during the last ten minutes."""
