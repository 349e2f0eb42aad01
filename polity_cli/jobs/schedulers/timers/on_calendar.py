"""Translates a cron schedule into the OnCalendar= lines of a timer (systemd.time(7)).

systemd differs from cron in three ways:

- It requires both the day of the month and the day of the week to match, so each gets a separate line.
- When the clocks change, it drops skipped times and fires only once in a repeated hour. The times at which
  cron would fire around each change therefore get additional lines, in UTC.
- It reads a zone such as CET as "only in winter time" if that is the machine's abbreviation, so the lines
  use another name for such a zone.

An extra start is harmless, because the job finds that its slot has already been used.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from functools import cache
from itertools import pairwise
from typing import cast

from cronsim import CronSim

from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.roles.run.slots.cron import firing_times, has_fixed_time, schedule_of
from polity_cli.system.clock import DAY_S

_WEEKDAYS = "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"
_YEARS = 28
"""The calendar repeats after this many years, so they cover every case of "the last Sunday of March"."""
_UNAMBIGUOUS_ZONES = {
    "CET": "Europe/Brussels",
    "EET": "Europe/Athens",
    "EST": "Etc/GMT+5",
    "GMT": "UTC",
    "HST": "Etc/GMT+10",
    "MET": "Europe/Brussels",
    "MST": "Etc/GMT+7",
    "WET": "Europe/Lisbon",
}
"""A zone with the same times for each one whose name is also an abbreviation."""


def on_calendar(schedule: Schedule, now: datetime) -> list[str]:
    """Return the values for OnCalendar= that fire whenever cron would. Raises BadInput."""
    schedule.next(now)  # raises for a line that never runs
    cron = CronSim(schedule_of(schedule.line), now)
    if min(cron.days) < 0 or not all(isinstance(day, int) for day in cron.weekdays):
        raise BadInput(
            f"{schedule.line!r} uses L or #, which cron does not support",
            hint="specify the days as numbers: for example, '0 3 1-7 * */7' is the first Sunday of each "
            "month",
        )
    return [*_usual_lines(cron, timer_zone(schedule.zone)), *_lines_for_clock_changes(schedule, now.year)]


def timer_zone(zone: str) -> str:
    """Return the name under which systemd reads a zone as that zone, whatever the machine's own is."""
    return _UNAMBIGUOUS_ZONES.get(zone, zone)


def _usual_lines(cron: CronSim, zone: str) -> list[str]:
    weekdays = _weekday_names(cast(set[int], cron.weekdays))
    months = _format_numbers(cron.months, 12)
    days = _format_numbers(cron.days, 31)
    time = f"{_format_numbers(cron.hours, 24)}:{_format_numbers(cron.minutes, 60)}:00 {zone}"
    if cron.day_and:
        dates = [f"{weekdays} *-{months}-{days}"]
    else:
        dates = [f"*-{months}-{days}", f"{weekdays} *-{months}-*"]
    return [f"{date} {time}".strip() for date in dates]


def _weekday_names(cron_days: Collection[int]) -> str:
    """Return the names of cron's weekdays, where 0 and 7 are Sunday, or "" for the whole week."""
    indexes = sorted({(day - 1) % 7 for day in cron_days})
    if len(indexes) == len(_WEEKDAYS):
        return ""
    return ",".join(_WEEKDAYS[index] for index in indexes)


def _lines_for_clock_changes(schedule: Schedule, first_year: int) -> list[str]:
    """Return the additional OnCalendar= values for clock changes, in UTC and without a year.

    Times that differ only in their day of the month share a value.
    """
    minutes_by_hour = defaultdict[datetime, set[int]](set)
    for time in _times_at_clock_changes(schedule, first_year):
        minutes_by_hour[time.replace(minute=0)].add(time.minute)

    days_by_rest = defaultdict[tuple[str, str], set[int]](set)
    for hour, minutes in minutes_by_hour.items():
        before_day = f"{_WEEKDAYS[hour.weekday()]} *-{hour:%m}-"
        after_day = f" {hour:%H}:{_format_numbers(minutes, 60)}:00 UTC"
        days_by_rest[before_day, after_day].add(hour.day)
    return sorted(
        before + _format_numbers(days, 31) + after for (before, after), days in days_by_rest.items()
    )


def _times_at_clock_changes(schedule: Schedule, first_year: int) -> Iterator[datetime]:
    """Yield when cron fires for the local times that the clock skips or repeats in `_YEARS` years, in UTC."""
    fields = schedule_of(schedule.line)
    zone = schedule.tzinfo
    for first, end in _skipped_or_repeated(zone, first_year):
        for local in CronSim(fields, first - timedelta(seconds=1)):
            if local >= end:
                break
            yield from firing_times(local.replace(tzinfo=zone), is_fixed=has_fixed_time(fields))


@cache
def _skipped_or_repeated(zone: tzinfo, first_year: int) -> list[tuple[datetime, datetime]]:
    """Return the ranges of local time that the clock skips or repeats. `zoneinfo` does not list them."""

    def offset_at(at: int) -> timedelta:
        return datetime.fromtimestamp(at, zone).utcoffset() or timedelta()

    ranges = []
    days = range(_start_of_year(first_year), _start_of_year(first_year + _YEARS), DAY_S)
    for day, next_day in pairwise(days):
        before = offset_at(day)
        after = offset_at(next_day)
        if before != after:
            second = bisect_left(range(day, next_day), True, key=lambda at: offset_at(at) == after)
            change = datetime.fromtimestamp(day + second, UTC).replace(tzinfo=None)
            ranges.append((change + min(before, after), change + max(before, after)))
    return ranges


def _start_of_year(year: int) -> int:
    return int(datetime(year, 1, 1, tzinfo=UTC).timestamp())


def _format_numbers(numbers: Collection[int], possible: int) -> str:
    """Write numbers as systemd reads them: `01..05,09`, or `*` for all that are possible."""
    if len(numbers) == possible:
        return "*"
    ranges: list[list[int]] = []
    for number in sorted(numbers):
        if ranges and ranges[-1][-1] == number - 1:
            ranges[-1].append(number)
        else:
            ranges.append([number])
    return ",".join(f"{span[0]:02}..{span[-1]:02}" if len(span) > 1 else f"{span[0]:02}" for span in ranges)
