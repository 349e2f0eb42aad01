"""A timer fires at the times of `--slot`. systemd itself says when the timer fires."""

import random
import re
import shutil
import subprocess
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo, available_timezones

import pytest

from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.schedulers.timers.on_calendar import on_calendar
from polity_cli.roles.run.slots.cron import zone_named
from tests.support.needs import demand

ADDED = datetime(2026, 11, 24, tzinfo=UTC)
# Among them: changes at midnight, by half an hour and by two hours, and a negative summer time.
ZONES = [
    "UTC",
    "Asia/Kolkata",
    "Europe/Berlin",
    "Europe/Dublin",
    "America/New_York",
    "America/Santiago",
    "America/Havana",
    "Australia/Sydney",
    "Australia/Lord_Howe",
    "Pacific/Chatham",
    "Antarctica/Troll",
]
SLOTS = 12


def firings(lines: list[str], after: datetime, until: datetime, machine: str) -> list[datetime]:
    """Like a timer, this asks anew after each firing, and takes the earliest of all lines."""
    demand(None if shutil.which("systemd-analyze") else "there is no systemd here")
    found = []
    while after < until:
        words = ["systemd-analyze", "calendar", f"--base-time=@{after.timestamp():.0f}", *lines]
        said = subprocess.check_output(words, env={"TZ": machine}, text=True)
        following = datetime.fromisoformat(min(re.findall(r": \w+ ([\d: -]+) UTC", said)) + "Z")
        assert following > after
        found.append(after := following)
    return found


def compare(schedule: Schedule, start: datetime, count: int = SLOTS, machine: str = "UTC") -> None:
    slots = schedule.upcoming(start, count)
    fired = firings(on_calendar(schedule, ADDED), start, slots[-1], machine)
    assert not set(slots) - set(fired), (schedule, start)
    for extra in set(fired) - set(slots):
        assert extra.astimezone(schedule.tzinfo).fold, (
            f"{schedule} fires at {extra}, which is no repeated time"
        )


def generated_line(chance: random.Random) -> str:
    def field(low: int, high: int, stars: int) -> str:
        first, last = sorted(chance.sample(range(low, high + 1), 2))
        step = chance.randint(2, high // 2 + 1)
        forms = [f"{first}", f"{first},{last}", f"{first}-{last}", f"{first}-{last}/{step}", f"*/{step}"]
        return chance.choice([*forms, *"*" * stars])

    hour = field(0, chance.choice([3, 23]), 1)
    return " ".join([field(0, 59, 0), hour, field(1, 31, 5), field(1, 12, 15), field(0, 7, 5)])


FURTHER_SEEDS = [pytest.param(first, marks=pytest.mark.release) for first in range(20, 400, 20)]


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", [0, *FURTHER_SEEDS])
def test_timers_match_the_slots_of_random_cron_schedules(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 20):
        chance = random.Random(seed)
        schedule = Schedule(generated_line(chance), chance.choice(ZONES))
        start = ADDED + timedelta(days=chance.randrange(3000))
        hours = (start + timedelta(hours=it) for it in range(24 * 366))
        offset = start.astimezone(schedule.tzinfo).utcoffset()
        start = next((it for it in hours if it.astimezone(schedule.tzinfo).utcoffset() != offset), start)
        for _ in range(SLOTS // 3):
            start = schedule.latest(start) - timedelta(seconds=1)
        compare(schedule, max(start, ADDED), machine=chance.choice(ZONES))


@pytest.mark.slow
@pytest.mark.parametrize("line", ["30 2 * * *", "*/30 * * * *", "0 3 1 * fri", "0 3 1-7 * */7", "@weekly"])
@pytest.mark.parametrize("night", ["2027-03-27T23:45Z", "2060-10-30T23:45Z"])
def test_timers_match_slots_across_clock_changes_and_with_both_day_fields(line: str, night: str) -> None:
    compare(Schedule(line, "Europe/Berlin"), datetime.fromisoformat(night), 5)


@pytest.mark.parametrize(
    ("zone", "machine"),
    [
        ("CET", "CET"),
        ("CET", "Europe/Berlin"),
        ("EET", "Europe/Helsinki"),
        ("MET", "MET"),
        ("WET", "Europe/Lisbon"),
        ("EST", "America/New_York"),
        ("MST", "America/Denver"),
        ("HST", "America/Adak"),
        ("GMT", "Europe/London"),
    ],
)
def test_a_zone_that_is_named_like_the_machines_winter_time_also_fires_in_summer(
    zone: str, machine: str
) -> None:
    demand(None if zone_named(zone) else f"this tzdata has no zone {zone}")
    compare(Schedule("0 3 1 1,7 *", zone), ADDED, 2, machine)


def test_no_zone_in_a_timer_is_an_abbreviation() -> None:
    names = available_timezones() - {"localtime"}
    days = [datetime(2027, month, 1) for month in (1, 7)]
    abbreviations = {ZoneInfo(name).tzname(day) for name in names for day in days} - {"UTC"}
    assert "CEST" in abbreviations
    for name in names & abbreviations:
        assert on_calendar(Schedule("0 12 * * *", name), ADDED)[0].split()[-1] not in abbreviations


def test_a_common_schedule_stays_readable() -> None:
    assert on_calendar(Schedule("0 3 * * sat-sun", "Europe/Berlin"), ADDED) == [
        "Sat,Sun *-*-* 03:00:00 Europe/Berlin"
    ]


@pytest.mark.parametrize("line", ["0 3 L * *", "0 3 * * 1#2", "0 3 30 2 *", "@reboot", ""])
def test_a_schedule_that_cron_would_not_run_is_refused(line: str) -> None:
    with pytest.raises(BadInput):
        on_calendar(Schedule(line, "UTC"), ADDED)
