"""Computes the current slot of a cron schedule: the latest time at which cron would have run it.

Schedules are parsed as Debian's cron does, or as cronie does if only cronie accepts them. They use cron's
time zone. The slot is written in UTC, because an hour of local time repeats when daylight saving time ends.
Nodes with the same schedule and time zone get the same slot, even if they start at different times.
As in cron, a schedule that restricts both the day of the month and the day of the week matches either.
"""

import os
import re
from collections.abc import Hashable
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from io import BytesIO
from itertools import takewhile
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from polity_cli.core.consensus.uses import RoleUse
from polity_cli.errors import BadInput
from polity_cli.roles.run.slots.time_zone import UTC_NAMES, ZONE_FILE, ZONE_FOLDER
from polity_cli.system.clock import DAY_S, time

_MAX_ZONE_BYTES = 1 << 16
"""Zone files have a few kilobytes, but CRON_TZ can name any file."""
_FIELDS = {
    "minute": (0, 59),
    "hour": (0, 23),
    "day-of-month": (1, 31),
    "month": (1, 12),
    "day-of-week": (0, 7),
}
"""The fields of a schedule, each with its lowest and highest value."""
_ALIASES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_RANGE_TO_SUNDAY = re.compile(r"\b([1-6]|mon|tue|wed|thu|fri|sat)-(?:0|sun)\b", re.IGNORECASE)
_MINUTE = timedelta(minutes=1)
_DAY = timedelta(days=1)
_CLOCK_CHANGE = timedelta(hours=3)
"""The largest step of a clock that cron treats as daylight saving time."""
_SEARCHED_YEARS = 50
"""The search limit, as in CronSim. A schedule might match only times that a clock change skips."""
_CRONIE_PATH = "/usr/sbin/crond"
"""The path of cronie's daemon. Debian's cron is /usr/sbin/cron instead."""
_DUE_WINDOW = timedelta(minutes=5)
_SLOT_FORMAT = "%Y-%m-%dT%H:%MZ"


def slot_of(line: str, now: datetime | None = None) -> str:
    """Return the latest slot of `line` up to `now`, such as `2026-11-24T03:00Z`. Raises BadInput.

    `line` has the five fields of crontab(5), or is an alias such as `@daily`. `now` must have a time zone,
    and defaults to the current time in cron's time zone.
    """
    return _nearest_slot(line, now or current_datetime(cron_zone()), is_past=True)


def latest_slots(line: str, count: int, now: datetime | None = None) -> list[str]:
    """Return the latest slots of `line`, the newest first. Raises BadInput."""
    now = now or current_datetime(cron_zone())
    slots = [slot_of(line, now)]
    while len(slots) < count:
        before = time_of(slots[-1]) - _MINUTE
        slots.append(slot_of(line, before.astimezone(now.tzinfo)))
    return slots


def slots_between(line: str, zone: tzinfo, first_at: float, last_at: float) -> dict[str, int]:
    """Return the slots of `line` between two Unix times, each with its Unix time. Raises BadInput."""
    fields = schedule_of(line)
    is_fixed = has_fixed_time(fields)
    first, last = (datetime.fromtimestamp(at, zone).replace(tzinfo=None) for at in (first_at, last_at))
    slots = {}
    with suppress(CronSimError):  # the line never runs
        for local in takewhile(
            lambda local: local <= last + _CLOCK_CHANGE, CronSim(fields, first - _CLOCK_CHANGE)
        ):
            for firing in firing_times(local.replace(tzinfo=zone), is_fixed=is_fixed):
                if first_at <= firing.timestamp() <= last_at:
                    slots[firing.strftime(_SLOT_FORMAT)] = int(firing.timestamp())
    return slots


def is_on_schedule(slot: str, line: str, zone: tzinfo) -> bool:
    """Return whether `slot` is one of the times of `line` in `zone`. It may be any kind of slot."""
    with suppress(ValueError, OverflowError):
        return slot_of(line, time_of(slot).astimezone(zone)) == slot
    return False


def is_same_run(slot: str, line: str, zone: tzinfo, used: str, use: RoleUse | None) -> bool:
    """Return whether a `slot` of `line` in `zone` has already run as the slot `used`, in another time zone.

    `use` is the role's record, with the schedule and the zone of the node that has run `used`. If `used` is
    also a time in `zone`, as for an hourly job, the nodes share their slots, and `slot` is a new one.
    """
    if use is None or not use.zone or (used_zone := zone_named(use.zone)) is None:
        return False
    with suppress(BadInput):  # a later version may have recorded the schedule
        if times_of(use.line) == times_of(line) and is_on_schedule(used, line, used_zone):
            has_same_local_time = _wall_time(used, used_zone) == _wall_time(slot, zone)
            return has_same_local_time and not is_on_schedule(used, line, zone)
    return False


def _wall_time(slot: str, zone: tzinfo) -> datetime:
    return time_of(slot).astimezone(zone).replace(tzinfo=None)


def next_slot(line: str, now: datetime) -> str:
    """Return the first slot of `line` after `now`, in whose time zone `line` is read. Raises BadInput."""
    return _nearest_slot(line, now, is_past=False)


def _nearest_slot(line: str, now: datetime, *, is_past: bool) -> str:
    """Return the line's latest slot up to `now`, or its first slot after `now`. Raises BadInput.

    CronSim is given naive times, because with a time zone it loops forever at some clock changes that fall
    within an hour.
    """
    fields = schedule_of(line)
    zone = now.tzinfo
    now = now.astimezone(UTC)
    # Near a repeated hour, the clock has shown later times already, or will show earlier times again.
    wall_times = [
        (now + step).astimezone(zone).replace(tzinfo=None) - step for step in (-_DAY, 0 * _DAY, _DAY)
    ]
    start = max(wall_times) + _MINUTE if is_past else min(wall_times)
    result = []
    with suppress(CronSimError):  # each field is valid by itself
        for local in CronSim(fields, start, reverse=is_past):
            times = firing_times(local.replace(tzinfo=zone), is_fixed=has_fixed_time(fields))
            on_wanted_side = [time for time in times if (time <= now) == is_past]
            result += on_wanted_side
            if times and on_wanted_side == times:
                nearest = max(result) if is_past else min(result)
                return nearest.strftime(_SLOT_FORMAT)
            if abs(local.year - now.year) > _SEARCHED_YEARS:
                break
    raise _never_runs_error(line)


def has_fixed_time(fields: str) -> bool:
    """Return whether neither the minute nor the hour field begins with `*`.

    Cron still runs such a job if a clock change skips its time.
    """
    minute, hour, *_ = fields.split()
    return not minute.startswith("*") and not hour.startswith("*")


def firing_times(local: datetime, *, is_fixed: bool) -> list[datetime]:
    """Return when cron fires for a local time, in UTC. A fixed time fires exactly once (cron(8))."""
    while True:
        first = local.replace(fold=0).astimezone(UTC)
        second = local.replace(fold=1).astimezone(UTC)
        if first <= second:  # otherwise the clock skips this time (PEP 495)
            return [first] if is_fixed else [first, second]
        if not is_fixed:
            return []
        local += _MINUTE


def times_of(line: str) -> str:
    """Return a canonical form of a schedule, which is the same for all its spellings. Raises BadInput."""
    try:
        parsed = CronSim(schedule_of(line), current_datetime(UTC))
    except CronSimError:
        raise _never_runs_error(line) from None
    weekdays = {0 if day == 7 else day for day in parsed.weekdays}
    fields = parsed.minutes, parsed.hours, parsed.days, parsed.months, weekdays
    return repr(([sorted(map(str, field)) for field in fields], parsed.day_and))


def warnings_about(line: str, now: datetime | None = None) -> list[str]:
    """Return warnings if Debian's cron would not run the valid schedule `line` at the expected times."""
    result = []
    days = line.split()[-1]
    if _RANGE_TO_SUNDAY.search(days) and not is_cronie():
        fixed = _RANGE_TO_SUNDAY.sub(r"\1-7", days)
        result.append(
            f"Debian's cron ignores a range of days that ends with Sunday: write {fixed} instead of {days}"
        )
    if os.environ.get("CRON_TZ") and _is_due_only_in_system_zone(line, now or current_datetime(UTC)):
        result.append(
            f"'{line}' is due now in the system's time zone, but not in CRON_TZ={os.environ['CRON_TZ']}, "
            "which sets the slots. Debian's cron ignores CRON_TZ: remove it, and write the times in the "
            "system's zone"
        )
    return result


def is_cronie() -> bool:
    """Return whether this machine's cron is cronie, which unlike Debian's honours CRON_TZ."""
    return os.path.exists(_CRONIE_PATH)


def _is_due_only_in_system_zone(line: str, now: datetime) -> bool:
    """Return whether the job is due now only in the system's time zone.

    This is checked because cronie and systemd timers do support other zones.
    """
    by_system = time_of(slot_of(line, now.astimezone(_system_zone())))
    if now - by_system >= _DUE_WINDOW:
        return False
    return by_system > time_of(slot_of(line, now.astimezone(cron_zone())))


def time_of(slot: str) -> datetime:
    """Return the time of a slot that `slot_of` has returned."""
    return datetime.strptime(slot, _SLOT_FORMAT).replace(tzinfo=UTC)


def slot_at(time_s: int) -> str:
    """Return the slot for a Unix time."""
    return datetime.fromtimestamp(time_s, UTC).strftime(_SLOT_FORMAT)


def current_datetime(zone: tzinfo | None) -> datetime:
    return datetime.fromtimestamp(time(), zone)


def cron_zone() -> tzinfo:
    """Return the zone of CRON_TZ, else of /etc/localtime, else UTC. Raises BadInput for a wrong CRON_TZ.

    TZ is ignored, because in a crontab it affects only the job and not its schedule.
    """
    name = os.environ.get("CRON_TZ", "").removeprefix(":")
    with suppress(OSError, ValueError):
        zone = _load_zone_file(name) if os.path.isabs(name) else zone_named(name)
        if zone is not None:
            return zone
    raise BadInput(
        f"the time zone CRON_TZ={name} is not known on this node",
        hint="use a name from /usr/share/zoneinfo, such as Europe/Berlin, or unset CRON_TZ",
    )


def zone_named(name: str) -> tzinfo | None:
    """Return the zone of a `zone_name`, perhaps of another node, or None if this node does not know it.

    The rules come from the files that cron and systemd read. Python may have its own copy, which the
    machine's updates do not reach.
    """
    if name in UTC_NAMES:  # in a container, its file may have the host's zone
        return UTC
    if not name:
        return _system_zone()
    path = f"{ZONE_FOLDER}/{name}"
    if path != os.path.normpath(path):
        return None
    try:
        return _load_zone_file(path) if os.path.isdir(ZONE_FOLDER) else ZoneInfo(name)
    except ZoneInfoNotFoundError, OSError, ValueError:
        return None


@lru_cache(maxsize=64)
def offsets_of(zone_name: str, day: int) -> Hashable:
    """Return a value that is equal for zones with the same times in the next year, such as CET and Berlin."""
    zone = zone_named(zone_name)
    if zone is None:
        return zone_name
    return tuple(datetime.fromtimestamp(each * DAY_S, zone).utcoffset() for each in range(day, day + 366))


def _system_zone() -> tzinfo:
    try:
        return _load_zone_file(ZONE_FILE)
    except OSError, ValueError:
        return UTC


def schedule_of(line: str, option: str = "--slot") -> str:
    """Return the five fields of `line`, the value of `option`, in a form that CronSim reads as cron does.

    Raises BadInput.
    """
    hint = (
        f"copy the five fields from the crontab and quote them: {option} '0 3 * * *'; or use {option} @daily"
    )
    fields = _ALIASES.get(line.strip().lower(), line).split()
    if line.strip().lower() == "@reboot":
        raise BadInput("@reboot is not supported, because it does not specify a time", hint=hint)
    if line.strip().startswith("@") and len(fields) == 1:
        raise BadInput(
            f"{line!r} is not a cron schedule", hint=f"use five fields, or one of {', '.join(_ALIASES)}"
        )
    if len(fields) != len(_FIELDS):
        raise BadInput(
            f"{line!r} is not a cron schedule: it has {len(fields)} fields instead of {len(_FIELDS)}",
            hint=hint,
        )
    # A range may end with Sunday, though that is 0: sat-sun.
    fields[-1] = _RANGE_TO_SUNDAY.sub(r"\1-7", fields[-1])
    for index, (name, field) in enumerate(zip(_FIELDS, fields, strict=True)):
        if not _is_valid(name, field):
            raise BadInput(
                f"{line!r} is not a cron schedule: {line.split()[index]!r} is not a valid {name}",
                hint=_field_hint(name, field) or hint,
            )
    return " ".join(fields)


def _never_runs_error(line: str) -> BadInput:
    return BadInput(
        f"the cron line {line!r} never runs",
        hint="choose a day that exists in the given month; see crontab(5)",
    )


def _field_hint(name: str, field: str) -> str | None:
    if "~" in field:
        return "random times are not supported, because the schedule must be the same on all nodes"
    if name in ("month", "day-of-week") and re.search(r"[A-Za-z]{4}", field):
        return "names of days and months have three letters: mon-fri, jan"
    lowest, highest = _FIELDS[name]
    values = re.findall(r"\w+", re.sub(r"/\w*", "", field))
    if any(value.isdecimal() and not lowest <= float(value) <= highest for value in values):
        return f"the {name} must be between {lowest} and {highest}"
    for first, last in re.findall(r"(\w+)-(\w+)", field):
        if _is_valid(name, f"{last}-{first}") and not _is_valid(name, f"{first}-{last}"):
            return "a range must be ascending; split one that wraps around, for example 22-23,0-2"
    return None


def _is_valid(name: str, field: str) -> bool:
    try:
        CronSim(" ".join(field if other == name else "*" for other in _FIELDS), current_datetime(UTC))
    except CronSimError:
        return False
    return True


def _load_zone_file(path: str) -> ZoneInfo:
    with open(path, "rb") as file:
        return _parse_zone(file.read(_MAX_ZONE_BYTES))


@lru_cache(maxsize=16)
def _parse_zone(content: bytes) -> ZoneInfo:
    """Parse a zone file. A cache by name would hide an update of tzdata from a running agent."""
    return ZoneInfo.from_file(BytesIO(content))
