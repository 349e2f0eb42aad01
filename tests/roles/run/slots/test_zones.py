"""Slots around the clock changes of every time zone, compared with a cron that polls each minute."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo, available_timezones

import pytest

from polity_cli.errors import BadInput
from polity_cli.roles.run.slots.cron import next_slot, slot_of, time_of

MINUTE, DAY = timedelta(minutes=1), timedelta(days=1)
LINES = {
    "0 */2 * * *": ({0}, range(0, 24, 2)),
    "50 * * * *": ({50}, range(24)),
    "*/20 0,3 * * *": ({0, 20, 40}, {0, 3}),
    "0,50 0-3,23 * * *": ({0, 50}, {0, 1, 2, 3, 23}),
    "30 2 * * *": ({30}, {2}),
}


def clock_changes(year):
    """The zone and the time of one change of each kind: zones with the same local times behave alike."""
    kinds = {}
    weeks = [datetime(year, 1, 1, tzinfo=UTC) + 7 * DAY * week for week in range(54)]
    for zone in map(ZoneInfo, sorted(available_timezones())):
        for before, after in pairwise(weeks):
            if (offset := before.astimezone(zone).utcoffset()) != after.astimezone(zone).utcoffset():
                while half := (after - before) // MINUTE // 2 * MINUTE:
                    is_before = (before + half).astimezone(zone).utcoffset() == offset
                    before, after = (before + half, after) if is_before else (before, before + half)
                step = after.astimezone(zone).utcoffset() - offset
                kinds[before.astimezone(zone).time(), step, after.minute] = zone, after
    return list(kinds.values())


def cron(line, zone, around):
    """A line with a fixed time makes up for skipped minutes, and ignores repeated minutes."""
    minutes, hours = LINES[line]
    latest = None
    for step in range(-3 * 1440, 3 * 1440):
        now = around + step * MINUTE
        due = [local := now.astimezone(zone).replace(tzinfo=None)]
        if latest and "*" not in "".join(line.split()[:2]):
            due = [local - back * MINUTE for back in range((local - latest) // MINUTE)]
        latest = max(latest or local, local)
        if any(it.minute in minutes and it.hour in hours for it in due):
            yield now


@pytest.mark.slow
@pytest.mark.parametrize(
    "year", [2027, pytest.param(2011, marks=pytest.mark.release, id="Samoa skips a day")]
)
def test_slots_are_the_times_at_which_cron_fires(year):
    changes = clock_changes(year)
    assert any(at.astimezone(zone).minute == 45 for zone, at in changes), "Chatham is among them"
    for zone, at in changes:
        for line in LINES:
            fired = list(cron(line, zone, at))
            for now in (at + step * MINUTE for step in (-1, *range(-143, 150, 13))):
                found = [time_of(find(line, now.astimezone(zone))) for find in (slot_of, next_slot)]
                wanted = [max(it for it in fired if it <= now), min(it for it in fired if it > now)]
                assert found == wanted, (zone, line, now)


def test_the_search_ends_for_a_schedule_whose_times_are_all_skipped():
    with pytest.raises(BadInput, match="never runs"):
        next_slot("* 2 25-31 3 */7", datetime(2027, 1, 1, tzinfo=ZoneInfo("Europe/Berlin")))
