"""Finds out by which cron lines a job is due: those that nodes have now, or else that of its last run."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from polity_cli.consensus.shell import shell_word
from polity_cli.errors import BadInput
from polity_cli.run.slots.cron import next_slot, slot_of, time_of, times_of, zone_named
from polity_cli.run.slots.runs import MAY_TAKE_S
from polity_cli.status.judge_nodes import grouped
from polity_cli.status.work import Level, Problem, Reported, RoleFacts
from polity_cli.wire.report import Origin

_CHANGE_S = 900
"""Time for a person or a playbook to give `polity job add` on the next node."""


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
        found.append(Schedule(line, zone, _times_of(line, zone, minute), since_at, tuple(nodes)))
    if not found and recorded[0]:
        return [Schedule(*recorded, _times_of(*recorded, minute))]
    return sorted(found, key=lambda it: -max(node.work.scheduled_at for node in it.nodes))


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
