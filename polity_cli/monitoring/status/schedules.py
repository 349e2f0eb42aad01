"""Determines when a job is due, from the cron schedules that the nodes report or else from its last run."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from polity_cli.core.wire.report import Origin
from polity_cli.errors import BadInput
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import grouped
from polity_cli.monitoring.status.work import Level, Problem, Reported, RoleFacts
from polity_cli.roles.run.slots.attempts import split_attempt
from polity_cli.roles.run.slots.cron import (
    is_same_run,
    next_slot,
    offsets_of,
    slot_of,
    time_of,
    times_of,
    zone_named,
)
from polity_cli.roles.run.slots.runs import MAY_TAKE_S, missed_after_s, slot_time
from polity_cli.system.clock import DAY_S
from polity_cli.system.shell import shell_word

_ROLLOUT_S = 900
"""How long an operator or a playbook may take to run `polity job add` on the next node."""
_SKEW_S = 10
"""How far a node's clock may be ahead before the status warns of that clock."""


class Times(NamedTuple):
    """Three slots of a cron line.

    `due` is the latest slot whose command must have started by now. With a long --start-within, it may be
    several slots old. `latest` and `next` are the slots on either side of the current time.
    """

    due: str
    latest: str
    next: str


class ReportedSchedule(NamedTuple):
    """A cron line that `nodes` have had since the Unix time `since_at`. `times` is None if unknown."""

    line: str
    zone: str
    times: Times | None
    since_at: float = 0
    nodes: tuple[Reported, ...] = ()

    def expects(self, slot: str, facts: RoleFacts) -> bool:
        """Return whether the nodes already had this schedule at that slot, and have no cause to skip it."""
        zone = zone_named(self.zone)
        used, _ = split_attempt(facts.seats[0].tenure.slot)
        is_skipped = zone is not None and is_same_run(slot, self.line, zone, used, facts.use)
        return time_of(slot).timestamp() > self.since_at and not is_skipped


def schedules_of(facts: RoleFacts, now_s: float) -> list[ReportedSchedule]:
    """Return the schedules by which a job is due, the newest first."""
    nodes_by_times = defaultdict(list)
    for report in _nodes_with_cron_line(facts, now_s):
        nodes_by_times[_normalized_line(report.work.line), report.work.zone].append(report)
    if not nodes_by_times and facts.use and facts.use.line:
        return [
            ReportedSchedule(facts.use.line, facts.use.zone, times_at(facts.use.line, facts.use.zone, now_s))
        ]
    schedules = [_shared_schedule(facts, nodes, now_s) for nodes in nodes_by_times.values()]
    return sorted(schedules, key=_latest_scheduled_at, reverse=True)


def _shared_schedule(facts: RoleFacts, nodes: Sequence[Reported], now_s: float) -> ReportedSchedule:
    """Return the schedule of nodes whose lines have the same times."""
    line = nodes[0].work.line
    zone = nodes[0].work.zone
    start_within_s = max(report.work.start_within_s for report in nodes)  # any of them may start the run
    times = times_at(line, zone, now_s, start_within_s) or _reported_times(nodes, now_s)
    since_at = min(report.work.scheduled_at for report in nodes)
    is_recorded = facts.use is not None and facts.use.line == line and facts.use.zone == zone
    # The agent learns about a crontab entry only when it runs, perhaps years after it was written.
    may_be_older = is_recorded and not any(map(_has_timer, nodes))
    if may_be_older or since_at > now_s + MAY_TAKE_S:
        since_at = 0
    return ReportedSchedule(line, zone, times, since_at, tuple(nodes))


def _latest_scheduled_at(schedule: ReportedSchedule) -> int:
    return max(report.work.scheduled_at for report in schedule.nodes)


def _has_timer(report: Reported) -> bool:
    return report.work.origin == Origin.TIMER


def times_at(line: str, zone: str, now_s: float, start_within_s: float = 0) -> Times | None:
    """Return the slots of a cron line at a Unix time, or None if this node cannot read line or zone."""
    return _times_of(line, zone, int(now_s // 60), missed_after_s(start_within_s))


def _reported_times(nodes: Sequence[Reported], now_s: float) -> Times | None:
    """Return the slots reported by a node that knows the job's time zone, if they are valid at `now_s`."""
    for report in nodes:
        slots = report.work.slots
        times_s = [at for slot in slots if (at := slot_time(slot)) is not None]
        if len(times_s) == len(slots) == len(Times._fields):
            due_at, latest_at, next_at = times_s
            is_current = latest_at - _SKEW_S <= now_s < next_at + MAY_TAKE_S
            if is_current and due_at - _SKEW_S <= now_s - MAY_TAKE_S:
                return Times(*slots)
    return None


def _nodes_with_cron_line(facts: RoleFacts, now_s: float) -> list[Reported]:
    """Return the nodes that still have a cron line for the job, or else the node that last had one."""
    current = [
        report for report in facts.reported if report.work.line and _still_has_cron_line(report, now_s)
    ]
    if current or not facts.reported:
        return current
    called_last = sorted(facts.reported, key=lambda report: report.work.called_at)[-1]
    return [called_last] if called_last.work.line else []


def _still_has_cron_line(report: Reported, now_s: float) -> bool:
    """Return False if a crontab entry did not run when it was last due.

    This is the only sign that the entry was removed, because polity is not notified of crontab changes.
    """
    times = times_at(report.work.line, report.work.zone, now_s)
    if _has_timer(report) or times is None:
        return True
    return report.work.called_at >= time_of(times.due).timestamp()


def evaluate_schedules(
    facts: RoleFacts, schedules: list[ReportedSchedule], now_s: float
) -> Iterator[Problem]:
    """Warn if the job's schedule differs between nodes, unless a change is being rolled out."""
    nodes = [*schedule.nodes for schedule in schedules]
    # An unnamed zone could be any zone.
    zones = {offsets_of(schedule.zone, int(now_s // DAY_S)) for schedule in schedules if schedule.zone}
    normalized_lines = {_normalized_line(schedule.line) for schedule in schedules}
    if len(zones) <= 1 and len(normalized_lines) <= 1:
        return
    if any(_has_timer(report) and abs(now_s - report.work.scheduled_at) < _ROLLOUT_S for report in nodes):
        return
    lines = []
    for report in nodes:
        in_zone = f" in {report.work.zone}" if len(zones) > 1 else ""
        lines.append((report.node, f"'{report.work.line}'{in_zone}"))
    text = (
        f"the nodes have different schedules for {facts.role}, so it may run on all of these schedules: "
        f"{grouped(lines)}"
    )
    hint = f"use the same {facts.command} and time zone on all nodes"
    if not all(map(_has_timer, nodes)):
        hint += ". polity notices a changed crontab entry when it first runs. To discard old schedules, "
        hint += f"run `polity clear {shell_word(facts.role)}`"
    yield Problem(Level.WARNING, ProblemKind.DIFFERS, facts.role, text, hint)


def evaluate_zones(facts: RoleFacts, schedules: Sequence[ReportedSchedule]) -> Iterator[Problem]:
    """Warn of a schedule whose times are not known, because a missed run would go unnoticed."""
    unreadable = next((schedule for schedule in schedules if schedule.times is None), None)
    if unreadable is None:
        return
    if zone_named(unreadable.zone) is None:
        cause = f"this node does not know its time zone {unreadable.zone}"
        hint = "install or upgrade tzdata on this node"
    else:
        cause = f"this node cannot read its schedule '{unreadable.line}'"
        hint = "upgrade polity on this node"
    text = f"{facts.role} may have missed a run: {cause}"
    yield Problem(Level.WARNING, ProblemKind.UNKNOWN_SCHEDULE, facts.role, text, hint)


@lru_cache(maxsize=1024)
def _normalized_line(line: str) -> str:
    """Return a normalized form that is equal for cron lines with the same times."""
    try:
        return times_of(line)
    except BadInput:
        return line


@lru_cache(maxsize=1024)
def _times_of(line: str, zone_name: str, minute: int, may_take_s: float) -> Times | None:
    """Compute the slots as of a minute since 1970. The cache helps because many jobs share a line."""
    zone = zone_named(zone_name)
    if zone is None:
        return None
    now = datetime.fromtimestamp(60 * minute, zone)
    earlier = datetime.fromtimestamp(60 * minute - may_take_s, zone)
    try:
        return Times(slot_of(line, earlier), slot_of(line, now), next_slot(line, now))
    except BadInput:
        return None
