"""The slot of a cron line is its latest time, also when summer time begins or ends."""

import itertools
import re
import shutil
import zoneinfo
from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo

import pytest

from polity_cli.core.consensus.slot import check_slot, is_after
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.errors import BadInput
from polity_cli.roles.run.slots import cron
from polity_cli.roles.run.slots.cron import cron_zone, slot_of, warnings_about

BERLIN = ZoneInfo("Europe/Berlin")


def at(text: str, zone: tzinfo = UTC) -> datetime:
    return datetime.fromisoformat(text).replace(tzinfo=UTC).astimezone(zone)


@pytest.mark.parametrize(
    ("line", "now", "slot"),
    [
        ("0 3 * * *", "2026-11-24 03:00:00", "2026-11-24T03:00Z"),
        ("0 3 * * *", "2026-11-24 03:00:59", "2026-11-24T03:00Z"),
        ("0 3 * * *", "2026-11-24 02:59:59", "2026-11-23T03:00Z"),
        ("0 3 * * *", "2026-11-25 02:00:00", "2026-11-24T03:00Z"),
        ("*/15 * * * *", "2026-11-24 12:44:59", "2026-11-24T12:30Z"),
        ("0 4 * * sun", "2026-11-24 12:00:00", "2026-11-22T04:00Z"),
        ("0 0 1 jan *", "2026-11-24 12:00:00", "2026-01-01T00:00Z"),
        ("0 4 * * SAT-sun", "2026-11-24 12:00:00", "2026-11-22T04:00Z"),
        ("0 4 * * 6-0", "2026-11-21 12:00:00", "2026-11-21T04:00Z"),
        ("0 4 * * 0-0", "2026-11-24 12:00:00", "2026-11-22T04:00Z"),
        ("0 4 * jan,oct-nov mon,wed", "2026-11-24 12:00:00", "2026-11-23T04:00Z"),
        ("0 4 1-7 * */7", "2026-11-24 12:00:00", "2026-11-01T04:00Z"),
        ("@yearly", "2026-11-24 12:00:00", "2026-01-01T00:00Z"),
        ("@monthly", "2026-11-24 12:00:00", "2026-11-01T00:00Z"),
        ("@weekly", "2026-11-24 12:00:00", "2026-11-22T00:00Z"),
        (" @daily ", "2026-11-24 12:00:00", "2026-11-24T00:00Z"),
        ("@hourly", "2026-11-24 12:10:00", "2026-11-24T12:00Z"),
    ],
)
def test_the_slot_is_the_most_recent_scheduled_time(line: str, now: str, slot: str) -> None:
    assert slot_of(line, at(now)) == slot
    assert check_slot(slot) == slot


def test_a_schedule_is_in_local_time_and_the_slot_in_utc() -> None:
    assert slot_of("0 3 * * *", at("2026-07-01 05:00", BERLIN)) == "2026-07-01T01:00Z"
    assert slot_of("0 3 * * *", at("2026-12-01 05:00", BERLIN)) == "2026-12-01T02:00Z"


def test_in_a_repeated_hour_a_daily_schedule_has_one_slot_and_a_frequent_one_has_all() -> None:
    first, second = at("2026-10-25 00:31", BERLIN), at("2026-10-25 01:31", BERLIN)
    assert (first.hour, second.hour) == (2, 2)
    assert slot_of("30 2 * * *", first) == slot_of("30 2 * * *", second) == "2026-10-25T00:30Z"
    assert slot_of("*/10 * * * *", first) == "2026-10-25T00:30Z"
    assert slot_of("*/10 * * * *", second) == "2026-10-25T01:30Z"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("zone", "noon"),
    [
        ("Europe/Berlin", "2026-10-24 12:00"),
        ("America/New_York", "2026-10-31 16:00"),
        ("Australia/Lord_Howe", "2026-04-04 02:00"),
        ("Europe/Berlin", "2026-03-28 12:00"),
    ],
)
@pytest.mark.parametrize("line", ["59 2 * * *", "30 2 * * *", "59 1 * * *", "0 2 * * *", "15 1-2 * * *"])
def test_in_the_night_of_a_clock_change_each_slot_begins_at_its_time_and_lasts_until_the_next(
    zone: str, noon: str, line: str
) -> None:
    times = [at(noon) + timedelta(minutes=minute) for minute in range(24 * 60)]
    slots = [slot_of(line, time.astimezone(ZoneInfo(zone))) for time in times]
    news = [
        (slot, f"{time:%Y-%m-%dT%H:%MZ}")
        for before, slot, time in zip(slots, slots[1:], times[1:], strict=False)
        if slot != before
    ]
    assert len(news) == (2 if "-" in line else 1)
    assert all(slot == time for slot, time in news)


def test_a_time_skipped_by_summer_time_still_has_a_slot() -> None:
    assert slot_of("30 2 * * *", at("2026-03-29 01:05", BERLIN)) == "2026-03-29T01:00Z"


def test_later_times_have_later_slots() -> None:
    slots = [
        slot_of("*/7 * * * *", at(f"2026-10-25 {hour:02}:{minute:02}", BERLIN))
        for hour in range(4)
        for minute in range(60)
    ]
    changes = [(one, other) for one, other in itertools.pairwise(slots) if one != other]
    assert len(changes) > 30
    assert all(is_after(other, one) for one, other in changes)


@pytest.mark.parametrize(
    ("line", "message", "hint"),
    [
        ("", "it has 0 fields", "0 3 * * *"),
        ("0 3 * * * root", "it has 6 fields", "0 3 * * *"),
        ("61 * * * *", "'61' is not a valid minute", "between 0 and 59"),
        ("0-60/5 * * * *", "'0-60/5' is not a valid minute", "between 0 and 59"),
        ("0 3 0-15 * *", "'0-15' is not a valid day-of-month", "between 1 and 31"),
        ("0-30/0 * * * *", "'0-30/0' is not a valid minute", "0 3 * * *"),
        ("0 1,22-2 * * *", "'1,22-2' is not a valid hour", "22-23,0-2"),
        ("0 3 * * Monday-Friday", "is not a valid day-of-week", "three letters: mon-fri"),
        ("~ 3 * * *", "'~' is not a valid minute", "random"),
        ("0 22-2 * * *", "'22-2' is not a valid hour", "22-23,0-2"),
        ("0 3 * * fri-mon", "'fri-mon' is not a valid day-of-week", "split one that wraps"),
        ("0 3 * * sunday", "'sunday' is not a valid day-of-week", "three letters"),
        ("0 0 30 2 *", "never runs", "crontab"),
        ("@reboot", "@reboot is not supported", "@daily"),
        ("@nightly", "'@nightly' is not a cron schedule", "@daily"),
    ],
)
def test_a_schedule_without_slots_is_rejected_with_the_reason_and_a_hint(
    line: str, message: str, hint: str
) -> None:
    with pytest.raises(BadInput, match=re.escape(message)) as caught:
        slot_of(line, at("2026-11-24 12:00"))
    assert hint in caught.value.hint


def test_cron_tz_sets_the_time_zone_and_an_unknown_zone_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CRON_TZ", ":Asia/Tokyo")
    assert slot_of("0 3 * * *").endswith("T18:00Z")
    monkeypatch.setenv("CRON_TZ", ":/usr/share/zoneinfo/Asia/Tokyo")
    assert slot_of("0 3 * * *").endswith("T18:00Z")
    names = "Nowhere/At-All", "../zoneinfo/Asia/Tokyo", "Europe", "zone.tab"
    for name in (*names, "/dev/zero", "/etc/passwd", "/none"):
        monkeypatch.setenv("CRON_TZ", name)
        with pytest.raises(BadInput, match=f"CRON_TZ={name} is not known"):
            cron_zone()


def test_a_zone_has_the_rules_of_the_machine_and_follows_their_updates(monkeypatch, tmp_path):
    python_folders = zoneinfo.TZPATH
    monkeypatch.setattr(cron, "ZONE_FOLDER", str(tmp_path))
    monkeypatch.setenv("CRON_TZ", "Japan")
    for rules, slot in ("Asia/Tashkent", "T22:00Z"), ("Asia/Dhaka", "T21:00Z"):
        shutil.copy(f"/usr/share/zoneinfo/{rules}", tmp_path / "Japan")
        assert slot_of("0 3 * * *").endswith(slot)
    assert cron.zone_named("Europe/Berlin") is None, "cron and systemd would not know it"
    assert python_folders == zoneinfo.TZPATH


def test_a_machine_without_zone_files_uses_those_of_python(monkeypatch, tmp_path):
    monkeypatch.setattr(cron, "ZONE_FOLDER", str(tmp_path / "none"))
    assert cron.zone_named("Europe/Berlin") is BERLIN


def test_the_time_zone_is_that_of_the_machine_or_utc_whatever_tz_a_job_has(
    monkeypatch: pytest.MonkeyPatch, tmp_path: object
) -> None:
    monkeypatch.delenv("CRON_TZ", raising=False)
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    monkeypatch.setattr("polity_cli.roles.run.slots.cron.ZONE_FILE", "/usr/share/zoneinfo/Europe/Berlin")
    assert slot_of("0 3 * * *")[-6:] in ("01:00Z", "02:00Z")
    monkeypatch.setattr("polity_cli.roles.run.slots.cron.ZONE_FILE", f"{tmp_path}/none")
    assert cron_zone() is UTC


@pytest.mark.parametrize(
    ("days", "fixed"),
    [("sat-sun", "sat-7"), ("1,5-0", "1,5-7"), ("6-7", ""), ("sun-tue", ""), ("sat,sun", "")],
)
def test_a_range_up_to_sunday_gets_a_warning_unless_cronie_is_installed(monkeypatch, tmp_path, days, fixed):
    monkeypatch.delenv("CRON_TZ", raising=False)
    monkeypatch.setattr(cron, "_CRONIE_PATH", str(cronie := tmp_path / "crond"))
    advice = [text.rpartition(": ")[2] for text in warnings_about(f"0 3 * * {days}")]
    assert advice == [f"write {fixed} instead of {days}"] * bool(fixed)
    cronie.touch()
    assert warnings_about(f"0 3 * * {days}") == []


@pytest.mark.parametrize(
    ("line", "now", "warns"),
    [
        ("0 3 * * *", "03:00:01", True),
        ("0 9-17 * * *", "17:02:00", True),
        ("0 3 * * *", "02:00:01", False),  # cronie
        ("0 3 * * *", "12:00:00", False),  # by hand
        ("0 * * * *", "17:00:01", False),
    ],
)
def test_cron_tz_gets_a_warning_if_cron_has_fired_by_the_zone_of_the_system(monkeypatch, line, now, warns):
    monkeypatch.setenv("CRON_TZ", "Europe/Berlin")
    monkeypatch.setattr(cron, "ZONE_FILE", "/nonexistent")  # so UTC
    found = warnings_about(line, at(f"2026-11-24 {now}"))
    assert ["Debian's cron ignores CRON_TZ" in text for text in found] == [True] * warns


@pytest.mark.parametrize(
    ("line", "used", "recorded", "expected"),
    [
        ("0 3 * * *", "2026-01-10T02:00Z", {}, True),
        ("0 3 * * *", "2026-01-10T02:00Z", {"line": "00 03 * * *"}, True),
        ("0 3 * * *", "2026-01-09T18:00Z", {"zone": "Asia/Tokyo"}, True),
        ("0 3 * * *", "2026-01-09T02:00Z", {}, False),
        ("0 * * * *", "2026-01-10T02:00Z", {}, False),
        ("0 2,3 * * *", "2026-01-10T02:00Z", {}, False),
        ("0 3 * * *", "2026-01-10T02:00Z", {"line": "0 3 * * sat"}, False),
        ("0 3 * * *", "2026-01-10T02:00Z", {"line": "often"}, False),
        ("0 3 * * *", "2026-01-10T02:00Z", {"zone": "UTC"}, False),
        ("0 3 * * *", "2026-01-10T02:00Z", {"zone": ""}, False),
        ("0 3 * * *", "2026-01-10T02:00Z", {"zone": "Mars/Olympus"}, False),
        ("0 3 * * *", "build-7", {}, False),
    ],
)
def test_only_the_same_local_time_in_the_recorded_zone_is_the_same_run(line, used, recorded, expected):
    use = RoleUse(Kind.JOB, line=line, zone="Europe/Berlin")._replace(**recorded)
    assert cron.is_same_run("2026-01-10T03:00Z", line, UTC, used, use) is expected
