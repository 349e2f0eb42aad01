"""What `polity job add` says about a change of the schedule."""

from datetime import UTC, datetime

import pytest

from polity_cli.jobs.definitions.schedule import Schedule, ScheduleEffect, effect_of_change


@pytest.mark.parametrize(
    ("old", "new", "hour", "effect"),
    [
        ("0 3 * * *", "0 5 * * *", 4, ScheduleEffect.EXTRA),
        ("0 3 * * *", "0 20 * * *", 12, ScheduleEffect.EXTRA),
        ("0 23 * * *", "0 1 * * *", 0, ScheduleEffect.EXTRA),
        ("0 5 * * *", "0 3 * * *", 4, ScheduleEffect.SKIPPED),
        ("0 20 * * *", "0 3 * * *", 12, ScheduleEffect.SKIPPED),
        ("0 3 1 * *", "0 3 28 * *", 12, ScheduleEffect.EXTRA),
        ("0 3 28 * *", "0 3 1 * *", 12, ScheduleEffect.SKIPPED),
        ("0 3 * * mon", "0 3 * * fri", 12, ScheduleEffect.EXTRA),
        ("0 3 * * wed", "0 3 * * mon", 12, ScheduleEffect.SKIPPED),
        ("0 3 * * *", "0 5 * * *", 12, ScheduleEffect.NONE),
        ("0 5 * * *", "0 3 * * *", 12, ScheduleEffect.NONE),
        ("0 3 * * *", "0 * * * *", 12, ScheduleEffect.NONE),
        ("0 * * * *", "0 3 * * *", 12, ScheduleEffect.NONE),
    ],
)
def test_the_effect_of_a_schedule_change_is_predicted(
    old: str, new: str, hour: int, effect: ScheduleEffect
) -> None:
    tuesday = datetime(2026, 11, 24, hour, 10, tzinfo=UTC)
    assert effect_of_change(Schedule(old, "UTC"), Schedule(new, "UTC"), tuesday) is effect


def test_comparing_two_schedules_finds_the_first_time_that_one_of_them_lacks() -> None:
    now = datetime(2026, 11, 24, 2, 10, tzinfo=UTC)
    daily, hourly = Schedule("0 3 * * *", "UTC"), Schedule("@hourly", "UTC")
    assert daily.first_extra_of(hourly, now) == now.replace(hour=4, minute=0)
    assert hourly.first_extra_of(daily, now) is None


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (("@daily", "UTC"), ("0 0 * * *", "Etc/UTC"), True),
        (("0 3 * * *", "Europe/Paris"), ("0 3 * * *", "Europe/Berlin"), True),
        (("0 3 * * *", "UTC"), ("0 3 * * *", "Europe/London"), False),
        (("0 3 * * *", "UTC"), ("0 4 * * *", "UTC"), False),
        (("*/20 * * * *", "UTC"), ("*/20 * * * *", "Europe/Berlin"), True),
        (("@hourly", "UTC"), ("@hourly", "Asia/Kolkata"), False),
        (("* * * * 1", "UTC"), ("* * * * 1", "Europe/Berlin"), False),
    ],
)
def test_schedules_match_if_they_have_the_same_times_all_year(one, other, expected):
    winter = datetime(2027, 1, 4, 12, tzinfo=UTC)
    assert Schedule(*one).always_fires_with(Schedule(*other), winter) is expected


@pytest.mark.parametrize(
    ("line", "effect"),
    [("0 3 * * *", ScheduleEffect.NONE), ("30 3 * * *", ScheduleEffect.EXTRA)],
)
def test_a_new_time_zone_causes_no_extra_run_at_the_same_local_time(
    line: str, effect: ScheduleEffect
) -> None:
    after_the_run_in_berlin = datetime(2026, 11, 24, 2, 10, tzinfo=UTC)
    old, new = Schedule("0 3 * * *", "Europe/Berlin"), Schedule(line, "UTC")
    assert effect_of_change(old, new, after_the_run_in_berlin) is effect
