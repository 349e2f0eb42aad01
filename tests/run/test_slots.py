"""What the log of a role tells about its slots."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from polity_cli.consensus.history import HistoryEntry, entry_of
from polity_cli.consensus.tenure import VACANT
from polity_cli.run import cron, slots
from polity_cli.run.slots import KILLED, NOT_STARTED, ended_with, slot_runs, why_lost, with_missed


def log(*ends: tuple[str, str], is_held: bool = False) -> list[HistoryEntry]:
    """The tenures of n1 for these slots, each with the reason of its end, the newest first."""
    found, last = [], VACANT
    for at, (slot, reason) in enumerate(ends):
        held = last.filled_by("n1", b"claim--1", slot)
        last = held.emptied(b"claim--2")
        found += [
            entry_of(held, at * 100, is_chosen=True),
            entry_of(last, at * 100 + 60, is_chosen=True, reason=reason),
        ]
    return found[::-1][is_held:]


@pytest.mark.parametrize(
    ("reason", "how"),
    [
        (ended_with(0), "ended with 0 after 60 s"),
        (ended_with(7), "ended with 7 after 60 s"),
        (KILLED, "was cut off after 60 s: polity run was killed"),
        ("", "was cut off after 60 s"),
    ],
)
def test_the_reason_of_the_next_tenure_tells_how_a_command_ended(reason: str, how: str) -> None:
    (run,) = slot_runs(log(("7", reason)))
    assert (run.how_it_ended, run.is_good) == (how, reason == ended_with(0))


def test_what_never_began_is_no_run_and_the_newest_may_go_on() -> None:
    assert slot_runs(log(("7", NOT_STARTED))) == []
    (run,) = slot_runs(log(("7", ""), is_held=True))
    assert (run.how_it_ended, run.is_good) == ("is running", True)


def test_only_slots_since_the_oldest_known_run_count_as_missed() -> None:
    runs = slot_runs(log(("2026-11-22", ended_with(0)), ("2026-11-24", ended_with(0))))
    found = with_missed(runs, ["2026-11-25", "2026-11-24", "2026-11-23", "2026-11-21"])
    assert [(run.slot, run.how_it_ended) for run in found if not run.is_good] == [
        ("2026-11-25", "was missed"),
        ("2026-11-23", "was missed"),
    ]


def test_the_newest_slot_comes_first_although_digits_count_as_numbers() -> None:
    runs = slot_runs(log(("2026-W9", ended_with(0)), ("2026-W10", ended_with(1))))
    assert [run.slot for run in with_missed(runs, [])] == ["2026-W10", "2026-W9"]


@pytest.mark.parametrize(
    ("slot", "why"),
    [
        ("5", ""),
        ("6", "its command was cut off after 60 s: polity run was killed"),
        ("7", "the command for 8 began first"),
        ("8", ""),
        ("4", ""),
    ],
    ids=["it ended", "it was cut off", "it was passed over", "it is running", "it is forgotten"],
)
def test_why_a_slot_is_lost(slot: str, why: str) -> None:
    runs = slot_runs(log(("5", ended_with(1)), ("6", KILLED), ("8", ""), is_held=True))
    assert why_lost(runs, slot) == why


@pytest.mark.parametrize(
    ("now", "due"),
    [("04:59", ["2026-11-23T03:00Z"]), ("05:01", ["2026-11-24T03:00Z"])],
    ids=["it may still begin", "it is late"],
)
def test_a_slot_is_due_some_minutes_after_its_time(
    monkeypatch: pytest.MonkeyPatch, now: str, due: list[str]
) -> None:
    at = datetime.fromisoformat(f"2026-11-24T03:{now}+00:00")
    monkeypatch.setattr(slots, "time", at.timestamp)
    monkeypatch.setattr(slots, "latest_slots", lambda line, count: _slots_before(line, at, count))
    assert slots.due_slots("0 3 * * *", 1) == due


def _slots_before(line: str, now: datetime, count: int) -> list[str]:
    return [cron.slot_of(line, now - timedelta(days=day)) for day in range(count)]


class Log:
    """A session that knows this log."""

    def __init__(self, *entries: HistoryEntry) -> None:
        self.tenures = lambda role, deadline: list(entries)


def test_a_slot_that_was_not_run_is_news_and_one_that_was_is_not() -> None:
    hour = datetime.now(UTC).strftime("%Y-%m-%dT%H:00Z")
    session: Any = Log(*log(("2026-W1", KILLED), (hour, ended_with(1))))
    assert slots.not_run(session, "job", hour) is None
    lost = slots.not_run(session, "job", "2026-W1")
    assert (
        str(lost)
        == "the slot 2026-W1 of job is lost: its command was cut off after 60 s: polity run was killed"
    )


def test_a_time_of_cron_that_lies_hours_back_is_news() -> None:
    """Cron may fire in another time zone, and then every call would find the slot of yesterday."""
    slot = (datetime.now(UTC) - timedelta(hours=21)).strftime("%Y-%m-%dT%H:%MZ")
    session: Any = Log(*log((slot, ended_with(0))))
    news = slots.not_run(session, "job", slot)
    assert str(news) == "nothing was started for job: the latest time of its cron line was 21 h ago"
