"""A cron line in a time zone, and what a change from one schedule to another does to the runs."""

from datetime import datetime, timedelta, tzinfo
from enum import StrEnum
from typing import NamedTuple

from polity_cli.errors import BadInput
from polity_cli.run.slots.cron import next_slot, slot_of, time_of, times_of, zone_named

_COMPARED = 60
_PERIODS = [(timedelta(days, hours=-1), name) for days, name in ((28, "%Y-%m"), (7, "%G-%V"), (1, "%F"))]
"""The shortest month, week and day, each with the format that names one."""


class Schedule(NamedTuple):
    """The methods raise BadInput for a wrong line or zone. They return UTC, in which times subtract well."""

    line: str
    zone: str

    def __str__(self) -> str:
        return f"'{self.line}' ({self.zone})" if self.zone else f"'{self.line}'"

    @property
    def tzinfo(self) -> tzinfo:
        if (found := zone_named(self.zone)) is None:
            raise BadInput(
                f"the time zone {self.zone!r} is not known on this node",
                hint="give a name of `timedatectl list-timezones`, such as Europe/Berlin, or install tzdata",
            )
        return found

    def latest(self, now: datetime) -> datetime:
        return time_of(slot_of(self.line, now.astimezone(self.tzinfo)))

    def next(self, now: datetime) -> datetime:
        return time_of(next_slot(self.line, now.astimezone(self.tzinfo)))

    def upcoming(self, now: datetime, count: int) -> list[datetime]:
        return [now := self.next(now) for _ in range(count)]

    def first_extra_of(self, other: "Schedule", now: datetime) -> datetime | None:
        """The first of the next times of `other` that this schedule lacks."""
        return next((it for it in other.upcoming(now, _COMPARED) if self.latest(it) != it), None)

    def has_times_of(self, other: "Schedule") -> bool:
        return (times_of(self.line), self.zone) == (times_of(other.line), other.zone)

    def shown(self, time: datetime) -> str:
        return time.astimezone(self.tzinfo).strftime("%a %Y-%m-%d %H:%M %Z")


class Effect(StrEnum):
    NONE = "none"
    EXTRA = "extra_run"
    SKIPPED = "skipped_run"


def effect_of_change(old: Schedule, new: Schedule, now: datetime) -> Effect:
    """Compare the pause across the change with the pauses that each schedule has by itself."""
    last, dropped, passed, first = old.latest(now), old.next(now), new.latest(now), new.next(now)
    if first == dropped or last == passed:
        return Effect.NONE
    shorter, longer = sorted([dropped - last, first - passed])

    def share_a_period(*times: datetime) -> bool:
        """People count the runs of a daily, weekly or monthly job by the calendar."""
        period = next((name for length, name in _PERIODS if shorter >= length), "")
        return bool(period) and len({it.astimezone(new.tzinfo).strftime(period) for it in times}) == 1

    if first - last <= shorter / 2 or share_a_period(last, first):
        return Effect.EXTRA
    if first - last >= longer + shorter / 2 or share_a_period(passed, dropped):
        return Effect.SKIPPED
    return Effect.NONE
