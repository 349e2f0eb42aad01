"""Defines the requests that a supervisor sends to its `Group`, and the observations that it gets back."""

from collections.abc import Mapping
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from polity_cli.units.members.snapshot import StandbySnapshot, UnitSnapshot


class ResourceGoal(Enum):
    LEAVE = auto()
    """Change nothing."""
    MONITOR = auto()
    """No member should be here. Clear the traces of a stop, and look for strays."""
    RUN = auto()
    """Give the permit, and look at the units."""
    STOP = auto()
    """Take the permit away, and remove the members."""
    LET_GO = auto()
    """Make the addresses permanent, and keep the supervisor's end from ending the units."""


class Start(NamedTuple):
    unit: str
    args: tuple[str, ...] = ("start",)
    """The verb of `systemctl`, and its options."""


class ResourceRequest(NamedTuple):
    """What one step of the supervisor wants of the members."""

    goal: ResourceGoal = ResourceGoal.LEAVE

    # For RUN
    turns: frozenset[str] | None = None
    """The named units that anybody may start. None leaves that as it is."""
    blocks_starts: bool = False
    """Whether only the layers of the disk may start, regardless of `turns`."""
    starts: tuple[Start, ...] = ()
    crashed: str = ""
    """A unit whose restart in place is to be counted."""
    remains: str = ""
    """A crashed service whose remaining processes must end."""
    since_s: float = 0.0
    """Nobody asks why a service has gone down before this time, by `time.monotonic`."""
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
    """How far a `Removal` has come."""

    is_gone: bool = False
    left: str = ""
    is_unchecked: bool = False
    is_under_way: bool = True
    is_stuck: bool = False


class MemberFacts(NamedTuple):
    goal: ResourceGoal
    now_s: float
    """By `time.monotonic`, which is systemd's clock."""
    snapshot: UnitSnapshot | None
    """The latest under RUN. Under STOP, how the term has left the units."""
    standby_snapshot: StandbySnapshot | None
    """The latest under PATROL."""
    stop: StopFacts
    is_current: bool
    """Whether the snapshot has begun after all that the supervisor has asked for."""
    is_silent: bool
    """Whether systemd, an engine or a disk has long kept a snapshot waiting."""
    are_addresses_set: bool
    cleared: str
    """The service of `ResourceRequest.remains`, once it can start again."""
    refusals: Mapping[str, str]
    """The error of each unit whose latest start systemd has refused."""
    restarts: Mapping[str, int]
    """The restarts in place of the last ten minutes."""
