"""Translates a cron line into the OnCalendar= lines of a timer (systemd.time(7)).

systemd differs from cron in two ways:

- It needs both the day of the month and the day of the week to match. So each gets a line of its own.
- It drops a time that the clock skips, and fires once in an hour that the clock repeats. So cron's times
  around each change of the clock get further lines, in UTC.

A start too many is harmless, because the run finds its slot used.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import groupby, pairwise, takewhile
from typing import cast

from cronsim import CronSim

from polity_cli.errors import BadInput
from polity_cli.jobs.schedule import Schedule
from polity_cli.run.slots.cron import firing_times, schedule_of
from polity_cli.system.clock import DAY_S

_WEEKDAYS = "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"
_YEARS = 28
"""Dates and weekdays repeat after this time. So a rule like "the last Sunday of March" never runs out."""


def on_calendar(schedule: Schedule, now: datetime) -> list[str]:
    """Raises BadInput."""
    schedule.next(now)
    cron = CronSim(schedule_of(schedule.line), now)
    if min(cron.days) < 0 or not all(isinstance(day, int) for day in cron.weekdays):
        raise BadInput(
            f"{schedule.line!r} has L or #, which cron does not know",
            hint="name the days by numbers: '0 3 1-7 * */7' is the first Sunday of each month",
        )
    numbers = sorted({(day - 1) % 7 for day in cast(set[int], cron.weekdays)})
    weekdays = "" if len(numbers) == len(_WEEKDAYS) else ",".join(_WEEKDAYS[it] for it in numbers)
    months, days = _listed(cron.months, 12), _listed(cron.days, 31)
    time = f"{_listed(cron.hours, 24)}:{_listed(cron.minutes, 60)}:00 {schedule.zone}"
    dates = [(weekdays, days)] if cron.day_and else [("", days), (weekdays, "*")]
    usual = [f"{names} *-{months}-{of_month} {time}".strip() for names, of_month in dates]
    return [*usual, *_lines_for_clock_changes(schedule, now.year)]


def _lines_for_clock_changes(schedule: Schedule, year: int) -> list[str]:
    minutes = defaultdict[datetime, set[int]](set)
    for time in _times_at_clock_changes(schedule, year):
        minutes[time.replace(minute=0)].add(time.minute)
    days = defaultdict[tuple[str, str], set[int]](set)
    for hour, its in minutes.items():
        days[f"{_WEEKDAYS[hour.weekday()]} *-{hour:%m}", f"{hour:%H}:{_listed(its, 60)}"].add(hour.day)
    return sorted(f"{month}-{_listed(its, 31)} {time}:00 UTC" for (month, time), its in days.items())


def _times_at_clock_changes(schedule: Schedule, year: int) -> Iterator[datetime]:
    fields, zone = schedule_of(schedule.line), schedule.tzinfo
    is_fixed = not any(field.startswith("*") for field in fields.split()[:2])
    for first, end in _odd_times(zone, year):
        for local in takewhile(end.__gt__, CronSim(fields, first - timedelta(seconds=1))):
            yield from firing_times(local.replace(tzinfo=zone), is_fixed=is_fixed)


def _odd_times(zone: tzinfo, year: int) -> Iterator[tuple[datetime, datetime]]:
    """The ranges of local time that the clock skips or repeats. `zoneinfo` does not list them."""

    def offset(at: int) -> timedelta:
        return datetime.fromtimestamp(at, zone).utcoffset() or timedelta()

    start, end = (int(datetime(it, 1, 1, tzinfo=UTC).timestamp()) for it in (year, year + _YEARS))
    for day, next_day in pairwise(range(start, end, DAY_S)):
        if (before := offset(day)) != (after := offset(next_day)):
            change = day + bisect_left(range(day, next_day), True, key=lambda at: offset(at) == after)
            in_utc = datetime.fromtimestamp(change, UTC).replace(tzinfo=None)
            yield in_utc + min(before, after), in_utc + max(before, after)


def _listed(numbers: Collection[int], possible: int) -> str:
    """Such as `01..05,09`."""
    if len(numbers) == possible:
        return "*"
    rows = ([n for _, n in row] for _, row in groupby(enumerate(sorted(numbers)), lambda it: it[1] - it[0]))
    return ",".join(f"{row[0]:02}..{row[-1]:02}" if row[1:] else f"{row[0]:02}" for row in rows)
