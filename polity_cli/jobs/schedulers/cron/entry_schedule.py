"""Writes a schedule so that Debian's cron, cronie and BusyBox all start an entry at each of its times.

- Debian's cron and cronie refuse a step without a range, such as 0/15.
- BusyBox counts the steps of */2 from day 0 of the month, and reads the weekday 7 as every day.
- With both day fields, BusyBox ignores a weekday field that has every day. Where the others need both fields
  to match, it needs only one, which cannot be avoided. The job then finds that its slot has been used.
"""

import re
from datetime import UTC
from typing import cast

from cronsim import CronSim

from polity_cli.roles.run.slots.cron import current_datetime, schedule_of

_HIGHEST_VALUES = 59, 23, 31, 12, 7


def entry_schedule(line: str) -> str:
    """Return the five fields for the crontab. Raises BadInput."""
    fields = schedule_of(line)
    parsed = CronSim(fields, current_datetime(UTC))
    minute, hour, day, month, weekday = (
        re.sub(r"(^|,)(\w+)/", rf"\1\2-{highest}/", field)
        for field, highest in zip(fields.split(), _HIGHEST_VALUES, strict=True)
    )
    weekdays = sorted({number % 7 for number in cast(set[int], parsed.weekdays)})
    if len(weekdays) == 7:
        day = day.replace("*/", "1-31/") if parsed.day_and else "*"
        weekday = "*"
    elif 7 in parsed.weekdays and not weekday.startswith("*"):
        weekday = ",".join(map(str, weekdays))
    return f"{minute} {hour} {day} {month} {weekday}"
