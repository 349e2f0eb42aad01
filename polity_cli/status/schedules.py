"""Finds out by which cron lines a job is due: those that nodes have now, or else that of its last run."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput
from polity_cli.run.slots.cron import next_slot, slot_of, time_of, times_of, zone_named
from polity_cli.run.slots.runs import MAY_TAKE_S, slot_time
from polity_cli.status.judge_nodes import grouped
from polity_cli.status.work import Level, Problem, Reported, RoleFacts
from polity_cli.wire.report import Origin

_CHANGE_S = 900
"""Time for a person or a playbook to give `polity job add` on the next node."""
_SKEW_S = 10
"""How far a node's clock may be ahead before the status warns of that clock."""


class Times(NamedTuple):
    """The slots of a cron line: the latest whose command must have started, the latest, and the next."""

    due: str
    latest: str
    next: str


class Schedule(NamedTuple):
    """`times` is None if this node cannot read the line, or lacks the zone. `since_at` is a Unix time."""

    line: str
    zone: str
    times: Times | None
    since_at: float = 0
    nodes: tuple[Reported, ...] = ()

    def expects(self, slot: str) -> bool:
        return time_of(slot).timestamp() > self.since_at


def schedules_of(facts: RoleFacts, now_s: float) -> list[Schedule]:
    """The newest schedule comes first."""
    minute, groups = int(now_s // 60), defaultdict(list)
    recorded = (facts.use.line, facts.use.zone) if facts.use else ("", "")
    for it in _current(facts, minute):
        groups[_meaning(it.work.line), it.work.zone].append(it)
    found = []
    for nodes in groups.values():
        line, zone = nodes[0].work.line, nodes[0].work.zone
        since_at = min(it.work.scheduled_at for it in nodes)
        # An agent learns of a crontab's line by a run, perhaps years after the line was written.
        is_older = (line, zone) == recorded and all(it.work.origin != Origin.TIMER for it in nodes)
        since_at = 0 if is_older or since_at > now_s + MAY_TAKE_S else since_at
        times = _times_of(line, zone, minute) or _reported_times(nodes, now_s)
        found.append(Schedule(line, zone, times, since_at, tuple(nodes)))
    if not found and recorded[0]:
        return [Schedule(*recorded, _times_of(*recorded, minute))]
    return sorted(found, key=lambda it: -max(node.work.scheduled_at for node in it.nodes))


def times_at(line: str, zone: str, now_s: float) -> Times | None:
    """Return the slots of a cron line at a Unix time, or None if this node cannot read line or zone."""
    return _times_of(line, zone, int(now_s // 60))


def _reported_times(nodes: Sequence[Reported], now_s: float) -> Times | None:
    """Take the slots from a node that knows the job's time zone, unless they are of another time."""
    for found in nodes:
        slots = found.work.slots
        times_s = [at for slot in slots if (at := slot_time(slot)) is not None]
        if len(times_s) == len(slots) == len(Times._fields):
            due_at, latest_at, next_at = times_s
            is_current = latest_at - _SKEW_S <= now_s < next_at + MAY_TAKE_S
            if is_current and due_at - _SKEW_S <= now_s - MAY_TAKE_S:
                return Times(*slots)
    return None


def _current(facts: RoleFacts, minute: int) -> list[Reported]:
    """Nobody tells polity when a line leaves a crontab. A node that has skipped a time no longer counts."""
    found = []
    for it in (it for it in facts.reported if it.work.line):
        times = _times_of(it.work.line, it.work.zone, minute)
        if it.work.origin == Origin.TIMER or not times or it.work.called_at >= time_of(times.due).timestamp():
            found.append(it)
    latest = sorted(facts.reported, key=lambda it: it.work.called_at)[-1:]
    return found or [it for it in latest if it.work.line]


def judge_schedules(facts: RoleFacts, schedules: list[Schedule], now_s: float) -> Iterator[Problem]:
    role, nodes = facts.role, [it for schedule in schedules for it in schedule.nodes]
    is_changing = any(
        it.work.origin == Origin.TIMER and abs(now_s - it.work.scheduled_at) < _CHANGE_S for it in nodes
    )
    has_zones = len({it.zone for it in schedules if it.zone}) > 1  # a zone without a name may be any
    if (has_zones or len({_meaning(it.line) for it in schedules}) > 1) and not is_changing:
        lines = ((it.node, f"'{it.work.line}'" + f" in {it.work.zone}" * has_zones) for it in nodes)
        text = f"nodes differ in the schedule of {role}, so it runs by each: {grouped(lines)}"
        hint = f"use the same {facts.command} and time zone on all nodes"
        if any(it.work.origin != Origin.TIMER for it in nodes):
            hint += ". polity learns of a changed crontab when the new line runs, and forgets old lines "
            hint += f"at `polity clear {shell_word(role)}`"
        yield Problem(Level.WARNING, "differs", role, text, hint)


def judge_zones(facts: RoleFacts, schedules: Sequence[Schedule]) -> Iterator[Problem]:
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
    yield Problem(Level.WARNING, "unknown_schedule", facts.role, text, hint)


@lru_cache(maxsize=1024)
def _meaning(line: str) -> str:
    try:
        return times_of(line)
    except BadInput:
        return line


@lru_cache(maxsize=1024)
def _times_of(line: str, zone_name: str, minute: int) -> Times | None:
    """Many jobs share a line."""
    if (zone := zone_named(zone_name)) is not None:
        with suppress(BadInput):
            now, earlier = (datetime.fromtimestamp(60 * minute - ago_s, zone) for ago_s in (0, MAY_TAKE_S))
            return Times(slot_of(line, earlier), slot_of(line, now), next_slot(line, now))
    return None
