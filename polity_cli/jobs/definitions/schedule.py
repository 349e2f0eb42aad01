"""Represents a cron schedule in a time zone, and detects whether changing it adds or skips a run."""

from datetime import datetime, timedelta, tzinfo
from enum import StrEnum
from typing import NamedTuple, override

from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.errors import BadInput
from polity_cli.roles.run.slots.cron import (
    is_same_run,
    next_slot,
    offsets_of,
    schedule_of,
    slot_of,
    time_of,
    times_of,
    zone_named,
)
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.system.clock import DAY_S

_COMPARED_RUNS = 60
"""How many upcoming run times are checked when two schedules are compared."""
_PERIODS = (
    (timedelta(days=28, hours=-1), "%Y-%m"),
    (timedelta(days=7, hours=-1), "%G-%V"),
    (timedelta(days=1, hours=-1), "%F"),
)
"""The shortest possible month, week and day, each with a strftime format that identifies such a period."""


class Schedule(NamedTuple):
    """A cron line and the name of its time zone.

    The methods raise BadInput for an invalid line or zone. They return times in UTC, so that differences are
    correct across clock changes.
    """

    line: str
    zone: str

    @override
    def __str__(self) -> str:
        return f"'{self.line}' ({self.zone})" if self.zone else f"'{self.line}'"

    @property
    def tzinfo(self) -> tzinfo:
        if (zone := zone_named(self.zone)) is None:
            raise BadInput(
                f"the time zone {self.zone!r} is not known on this node",
                hint="use a name from `timedatectl list-timezones`, such as Europe/Berlin, or install tzdata",
            )
        return zone

    def latest(self, now: datetime) -> datetime:
        return time_of(slot_of(self.line, now.astimezone(self.tzinfo)))

    def next(self, now: datetime) -> datetime:
        return time_of(next_slot(self.line, now.astimezone(self.tzinfo)))

    def upcoming(self, now: datetime, count: int) -> list[datetime]:
        times = [self.next(now)]
        while len(times) < count:
            times.append(self.next(times[-1]))
        return times

    def first_extra_of(self, other: Schedule, now: datetime) -> datetime | None:
        """Return the first of the next times of `other` that this schedule lacks."""
        for time in other.upcoming(now, _COMPARED_RUNS):
            if self.latest(time) != time:
                return time
        return None

    def next_repeats_latest_of(self, other: Schedule, now: datetime) -> bool:
        """Return whether a node would skip the next run, as `other` has just had it in another time zone."""
        slot = next_slot(self.line, now.astimezone(self.tzinfo))
        used = slot_of(other.line, now.astimezone(other.tzinfo))
        use = RoleUse(Kind.JOB, line=other.line, zone=other.zone)
        return is_same_run(slot, self.line, self.tzinfo, used, use)

    def has_times_of(self, other: Schedule) -> bool:
        return times_of(self.line) == times_of(other.line) and self.zone == other.zone

    def always_fires_with(self, other: Schedule, now: datetime) -> bool:
        """Return whether both schedules have the same times all year, although their zones may differ."""
        times = times_of(self.line)
        if times != times_of(other.line):
            return False
        day = int(now.timestamp() // DAY_S)
        if offsets_of(self.zone, day) == offsets_of(other.zone, day):
            return True
        minutes = schedule_of(self.line).split()[0]
        is_hourly = times == times_of(f"{minutes} * * * *")
        return is_hourly and self.first_extra_of(other, now) is None

    def has_local_zone(self, now: datetime) -> bool:
        """Return whether the zone has the same times as this machine's, which is the only one for cron."""
        day = int(now.timestamp() // DAY_S)
        return self.zone == zone_name() or offsets_of(self.zone, day) == offsets_of(zone_name(), day)

    def shown(self, time: datetime) -> str:
        return time.astimezone(self.tzinfo).strftime("%a %Y-%m-%d %H:%M %Z")


class ScheduleEffect(StrEnum):
    NONE = "none"
    EXTRA = "extra_run"
    SKIPPED = "skipped_run"


def effect_of_change(old: Schedule, new: Schedule, now: datetime) -> ScheduleEffect:
    """Return whether changing the schedule now adds a run, skips a run, or does neither.

    The interval between the last old run and the first new run is compared with each schedule's own interval.
    """
    last_run = old.latest(now)
    dropped_run = old.next(now)
    passed_time = new.latest(now)
    first_run = new.next(now)
    if first_run == dropped_run or last_run == passed_time or new.next_repeats_latest_of(old, now):
        return ScheduleEffect.NONE
    shorter, longer = sorted([dropped_run - last_run, first_run - passed_time])
    pause = first_run - last_run
    if pause <= shorter / 2 or _share_a_period(last_run, first_run, shorter, new.tzinfo):
        return ScheduleEffect.EXTRA
    if pause >= longer + shorter / 2 or _share_a_period(passed_time, dropped_run, shorter, new.tzinfo):
        return ScheduleEffect.SKIPPED
    return ScheduleEffect.NONE


def _share_a_period(one: datetime, other: datetime, interval: timedelta, zone: tzinfo) -> bool:
    """Return whether two times are in the same month, week or day, depending on the job's interval.

    Users expect a daily job, for example, to run once per calendar day.
    """
    for length, name_format in _PERIODS:
        if interval >= length:
            return one.astimezone(zone).strftime(name_format) == other.astimezone(zone).strftime(name_format)
    return False
