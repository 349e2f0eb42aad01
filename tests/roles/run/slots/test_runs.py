"""What the log of a role shows about its slots."""

from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

from polity_cli.core.consensus.endings import KILLED, LEFT_HELD, NOT_STARTED
from polity_cli.core.consensus.slot import is_after
from polity_cli.core.consensus.tenure import MAX_REASON_BYTES, VACANT, usable_reason
from polity_cli.errors import SerfError
from polity_cli.roles.run.reasons import ended_with
from polity_cli.roles.run.slots import runs as slots
from polity_cli.roles.run.slots.runs import (
    read_runs,
    slot_runs,
    why_lost,
    with_missed,
)
from polity_cli.roles.run.slots.slot_user import SlotUser, noted, split_note, user_of
from polity_cli.roles.run.spec import CommandSpec, RunSpec, Slot, slot_name
from polity_cli.system.clock import Deadline
from tests.proofs.simulator.source import replace_source
from tests.roles.run.slots.logs import log


@pytest.mark.parametrize(
    ("reason", "how"),
    [
        (ended_with(0), "exited with status 0 after 60 s"),
        (ended_with(7), "exited with status 7 after 60 s"),
        (KILLED, "was interrupted after 60 s: polity run was killed"),
        ("", "was interrupted after 60 s"),
        (
            "the lease of n1 was over [cron @daily; command 00ff]",
            "was interrupted after at most 60 s: the lease of n1 was over",
        ),
    ],
)
def test_the_reason_of_the_next_tenure_tells_how_a_command_ended(reason: str, how: str) -> None:
    (run,) = slot_runs(log(("7", reason)))
    assert (run.how_it_ended, run.is_good) == (how, reason == ended_with(0))


def test_a_command_that_never_started_is_not_a_run_and_the_newest_may_be_running() -> None:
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
        ("6", "its command was interrupted after 60 s: polity run was killed"),
        ("7", "the command for 8 started first"),
        ("8", ""),
        ("4", ""),
    ],
    ids=["it ended", "it was interrupted", "it was passed over", "it is running", "it is forgotten"],
)
def test_the_reason_for_a_lost_slot_is_reported(slot: str, why: str) -> None:
    runs = slot_runs(log(("5", ended_with(1)), ("6", KILLED), ("8", ""), is_held=True))
    assert why_lost(runs, slot) == why


@pytest.mark.parametrize(
    ("now", "due"),
    [("04:59", ["2026-11-23T03:00Z"]), ("05:01", ["2026-11-24T03:00Z"])],
    ids=["it may still begin", "it is late"],
)
def test_a_slot_is_due_some_minutes_after_its_time(now: str, due: list[str]) -> None:
    at = datetime.fromisoformat(f"2026-11-24T03:{now}+00:00")
    assert slots.due_slots("0 3 * * *", UTC, 1, at.timestamp()) == due


@pytest.mark.parametrize(
    ("earlier", "line", "start"),
    [("03:00", "0 3 * * *", 0), ("02:00", "0 3 * * *", 1), ("03:00", "0 3 * * mon", 1)],
    ids=["same schedule", "other zone", "other schedule"],
)
def test_a_schedule_applies_only_since_its_last_change(earlier, line, start) -> None:
    names = f"2026-11-16T{earlier}Z", "2026-11-20T03:00Z", "2026-11-24T03:00Z"
    users = SlotUser(line, "5f1c"), SlotUser("0 3 * * *", "5f1c"), None
    runs = [
        slots.SlotRun(name, slots.SlotOutcome.ENDED, user=it) for name, it in zip(names, users, strict=True)
    ]
    assert slots.schedule_start(runs[::-1], "0 3 * * *", UTC) == names[start]


def test_a_gap_in_the_log_implies_neither_a_missed_slot_nor_a_result() -> None:
    slot = "2026-11-24T03:00Z"
    (run,) = with_missed(slot_runs([], VACANT._replace(slot=slot)), [slot, "2026-11-23T03:00Z"])
    assert (run.fate.value, run.is_good, run.data()["begun"]) == ("unknown", True, "2026-11-24T03:00:00Z")
    end, *_, start = log(("7", ended_with(0)), ("", ended_with(1)))
    assert [run.fate.value for run in slot_runs([end, start])] == ["unknown"]


NOW = datetime(2026, 11, 24, tzinfo=UTC)


@pytest.fixture
def cluster(simulated, monkeypatch):
    replace_source(monkeypatch, time=NOW.timestamp)
    return simulated(3)


def hours_ago(hours: int) -> str:
    return (NOW - timedelta(hours=hours)).strftime("%Y-%m-%dT%H:%MZ")


BACKUP = RunSpec("repo", CommandSpec(("backup",)), slot=Slot(hours_ago(0), "0 0 * * *"))


def backup_with(**slot: str) -> RunSpec:
    return BACKUP._replace(slot=BACKUP.slot._replace(**slot))


def ran(cluster, spec: RunSpec, end: str = ended_with(0), *, is_noted: bool = True) -> None:
    """Log a run of the job on n1."""
    cluster.session("n1").elect(
        spec.role, slot=slot_name(spec.slot), reason=noted(spec, "") if is_noted else ""
    )
    cluster.session("n1").recall(spec.role, reason=end)


def fates(cluster, count: int = 1) -> list[str]:
    runs = read_runs(cluster.session("n3"), "repo", count, deadline=Deadline(60))
    return [run.how_it_ended for run in runs]


def test_a_slot_is_found_behind_any_number_of_plain_runs(cluster) -> None:
    ran(cluster, BACKUP)
    for _ in range(40):
        ran(cluster, RunSpec("repo", CommandSpec(("true",))), ended_with(1))
        assert fates(cluster) == ["exited with status 0 after 0 s"]


@pytest.mark.parametrize("has_lease", [True, False], ids=["a run", "elected by the library"])
def test_a_command_counts_as_running_while_its_lease_is_valid(cluster, has_lease: bool) -> None:
    cluster.session("n1").elect("repo", slot="1")
    if has_lease:
        with cluster.without("n3"):
            cluster.session("n1").leases.renew("repo", 1, 50, deadline=Deadline(5))
    cluster.kill("n1")
    assert fates(cluster) == ["is running"]
    cluster.sleep(51)
    assert fates(cluster) == ["was interrupted: the lease of n1 is over" if has_lease else "is running"]


def test_a_run_counts_as_interrupted_even_if_no_voter_still_has_its_lease(cluster) -> None:
    """So it is after a change of the voter list."""
    cluster.session("n1").elect("repo", slot="1", leased=True)
    assert fates(cluster) == ["was interrupted: the lease of n1 is over"]


@pytest.mark.parametrize(
    ("node", "line", "command", "is_news"),
    [
        ("n2", "0 0 * * 0", "prune", True),
        ("n1", "0 0 * * *", "prune", True),
        ("n2", "0 0 * * *", "backup", False),
        ("n2", "@daily", "backup-on-n2", False),
        ("n2", "0 0 * * 1-7", "backup-on-n2", False),
        ("n1", "0 */6 * * *", "backup", False),
    ],
)
def test_a_slot_used_by_another_job_is_reported(cluster, node, line, command, is_news) -> None:
    ran(cluster, BACKUP)
    spec = backup_with(line=line)._replace(work=CommandSpec((command,)))
    news = slots.slot_not_run_error(cluster.session(node), spec)
    assert (news is not None and news.is_news) == is_news
    assert not news or str(news).endswith("used on n1 for another command, by the cron line '0 0 * * *'")


def test_a_run_of_an_earlier_version_is_assumed_to_be_the_same_job(cluster) -> None:
    ran(cluster, BACKUP, is_noted=False)
    assert slots.slot_not_run_error(cluster.session("n1"), BACKUP) is None
    runs = read_runs(cluster.session("n2"), "repo", 1, deadline=Deadline(5))
    assert with_missed(runs, [BACKUP.slot.name], BACKUP.slot.line) == runs


def test_a_slot_used_by_another_schedule_counts_as_missed(cluster) -> None:
    ran(cluster, backup_with(name="1"), ended_with(1))
    ran(cluster, backup_with(name="2", line="5 0 * * 0"))
    runs = read_runs(cluster.session("n2"), "repo", 7, deadline=Deadline(5))
    assert [run.exit_code for run in with_missed(runs, ["1"], "@daily")] == [1]
    missed = with_missed(runs, ["1"], "0 0 * * 0")
    assert [run.how_it_ended for run in missed] == ["was missed: the cron line '0 0 * * *' used the slot"]


@pytest.mark.parametrize("line", ["", "@daily", f"{','.join(map(str, range(0, 60, 2)))} * * * *"])
@pytest.mark.parametrize("reason", ["", "nightly", "\N{SNOWMAN}" * 100])
def test_a_reason_is_shortened_to_leave_room_for_the_job_identifier(line: str, reason: str) -> None:
    spec = backup_with(line=line)
    stored = usable_reason(noted(spec, reason))
    text, user = split_note(stored)
    assert len(stored.encode()) <= MAX_REASON_BYTES
    assert reason.startswith(text.removesuffix("..."))
    assert bool(text) == bool(reason)
    assert user == user_of(spec, spec.slot)
    assert (user.has_times_of(line), user.has_times_of("1 1 * * *")) == (True, False)


def test_a_late_release_is_explained_and_does_not_give_the_duration_of_the_run(cluster) -> None:
    ran(cluster, lost := backup_with(name=hours_ago(1)), LEFT_HELD)
    news = slots.slot_not_run_error(cluster.session("n2"), lost)
    assert "was interrupted after at most 0 s: the holder could not reach a quorum" in str(news)


def test_an_interrupted_slot_is_reported_and_a_failed_one_is_not(cluster) -> None:
    ran(cluster, lost := backup_with(name=hours_ago(1)), KILLED)
    ran(cluster, BACKUP, ended_with(1))
    assert slots.slot_not_run_error(cluster.session("n2"), BACKUP) is None
    news = slots.slot_not_run_error(cluster.session("n2"), lost)
    assert str(news).endswith(
        "was not completed: its command was interrupted after 0 s: polity run was killed"
    )


def test_a_slot_that_is_hours_old_is_reported_only_on_the_node_that_ran_it(cluster) -> None:
    """Other nodes may start late on purpose. But this node's cron fires at times that the line lacks."""
    ran(cluster, spec := backup_with(name=hours_ago(21)))
    assert slots.slot_not_run_error(cluster.session("n2"), spec) is None
    news = slots.slot_not_run_error(cluster.session("n1"), spec)
    assert str(news) == "nothing was started for repo: its most recent scheduled time was 21 h ago"


@pytest.mark.parametrize(
    ("slot_id", "is_news"),
    [("e41b7d0", True), ("2", True), ("3", True), ("5", True), ("7", False), ("7+build1", True)],
)
def test_a_refused_id_is_silent_only_if_it_is_the_latest(cluster, slot_id, is_news) -> None:
    for used in ("3", "7", "7+try2"):
        ran(cluster, backup_with(name=used, line=""))
    assert slots.refusal(cluster.session("n2"), backup_with(name=slot_id, line="")).is_news == is_news


def test_a_failed_id_is_explained_until_a_rerun_succeeds_but_is_no_news(cluster) -> None:
    ran(cluster, spec := backup_with(name="7", line=""), ended_with(4))
    error = slots.refusal(cluster.session("n2"), spec)
    assert not error.is_news
    assert "it has already failed on n1 (exited with status 4" in str(error)
    assert not slots.refusal(cluster.session("n2"), backup_with(name="7", line="", retries=1)).is_news
    ran(cluster, backup_with(name="7+try2", line=""))
    assert "already failed" not in str(slots.refusal(cluster.session("n2"), spec))


def test_an_earlier_id_is_reported_if_the_log_cannot_be_read(cluster, monkeypatch) -> None:
    for used in ("3", "7"):
        ran(cluster, backup_with(name=used, line=""))
    monkeypatch.setattr(slots, "read_log", Mock(side_effect=SerfError("gone")))
    assert slots.refusal(cluster.session("n2"), backup_with(name="3", line="")).is_news
    assert not slots.refusal(cluster.session("n2"), backup_with(name="7", line="")).is_news


def test_the_error_has_a_way_out_after_a_commit_id_that_sorts_after_every_date(cluster):
    assert is_after("8412f3a", "2027-01-03")
    ran(cluster, backup_with(name="8412f3a", line=""))
    error = slots.refusal(cluster.session("n2"), backup_with(name="2027-01-03", line=""))
    assert str(error).endswith("If those sort before 8412f3a, use a new role name on all nodes")
