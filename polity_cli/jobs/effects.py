"""Describes how adding a job changes its run times, and how it differs from the job on other nodes."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from polity_cli.core.wire.report import Origin, WorkReport
from polity_cli.errors import BadInput
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule, ScheduleEffect, effect_of_change
from polity_cli.jobs.inventory import catches_up, command_hash
from polity_cli.system.shell import shell_line

_EFFECTS = {
    ScheduleEffect.NONE: "the new schedule causes no extra run, and skips none",
    ScheduleEffect.EXTRA: "the new schedule causes an extra run",
    ScheduleEffect.SKIPPED: "the new schedule skips a run; to make up for it, use `polity job run`",
}


class Rescheduling(NamedTuple):
    """The effect of `polity job add` on a job's schedule on this node.

    `since` is the Unix time from which the schedule applies.
    """

    since: int
    effect: ScheduleEffect | None = None
    """None unless the schedule changes."""
    lines: tuple[str, ...] = ()


def rescheduling(old: JobDefinition | None, new: Schedule, now: datetime) -> Rescheduling:
    """Compare a new schedule with that of the existing job on this node, if there is one."""
    now_at = int(now.timestamp())
    if old is None:
        return Rescheduling(now_at)
    try:
        if old.schedule.has_times_of(new):
            return Rescheduling(min(now_at, old.since))
        effect = effect_of_change(old.schedule, new, now)
        last = new.shown(old.schedule.latest(now))
        dropped = new.shown(old.schedule.next(now))
    except BadInput:  # this node may have lost the old time zone
        return Rescheduling(now_at)
    old_times = f"  the old schedule {old.schedule} was last due {last}, and would next be due {dropped}"
    lines = [_EFFECTS[effect], old_times]
    if new.next_repeats_latest_of(old.schedule, now):
        lines.append(f"  if that last run took place, it also counts for {new.shown(new.next(now))}")
    return Rescheduling(now_at, effect, tuple(lines))


def describe_job_on_other_nodes(
    job: JobDefinition, others: Mapping[str, WorkReport], now: datetime
) -> Iterator[str]:
    """Yield lines that say which other nodes have the job, and how theirs differs."""
    if not others:
        yield "no other node reports this job: run the same `polity job add` on each node"
        return
    yield f"it is also set up on {', '.join(others)}"

    nodes_by_schedule = defaultdict[Schedule, list[str]](list)
    for node, work in others.items():
        nodes_by_schedule[Schedule(work.line, work.zone)].append(node)
    for schedule, nodes in nodes_by_schedule.items():
        with suppress(BadInput):  # this node may not know that time zone
            yield from _describe_other_schedule(job.schedule, schedule, nodes, now)

    command = command_hash(job)
    added = {node: work for node, work in others.items() if work.origin == Origin.TIMER and work.command}
    if nodes := [node for node, work in added.items() if work.command != command]:
        yield f"the job has a different command on {', '.join(nodes)}"
    if nodes := [node for node, work in others.items() if work.with_service != job.with_service]:
        yield f"the job's --with option differs on {', '.join(nodes)}; each node uses its own definition"
    if nodes := [node for node, work in added.items() if catches_up(work) != job.catches_up]:
        yield f"the job's --catch-up option differs on {', '.join(nodes)}; only nodes that have it catch up"


def mismatch_error(job: JobDefinition, others: Mapping[str, WorkReport], now: datetime) -> BadInput | None:
    """Return an error if other nodes have added the job, and none with this command and these times.

    Cron entries do not count, because a node cannot tell when one was deleted.
    """
    added = {node: work for node, work in others.items() if work.origin == Origin.TIMER and work.command}
    schedules = {node: Schedule(work.line, work.zone) for node, work in added.items()}
    command = command_hash(job)
    same_command = [node for node, work in added.items() if work.command == command]
    same_times = [node for node in added if _has_same_times(job.schedule, schedules[node], now)]
    if not added or set(same_command).intersection(same_times):
        return None
    node = [*same_command, *same_times, *added][0]
    differences = []
    if node not in same_times:
        differences.append(f"the schedule {schedules[node]} instead of {job.schedule}")
    if node in same_command:
        matching = job._replace(schedule=schedules[node]).add_args(hides_values=True)
        hint = f"run `{shell_line(['polity', *matching])}`{', with the values of --env' if job.env else ''}"
    else:  # reports have only a hash of the command
        differences.append("another command")
        hint = f"run the command that `polity export` shows on {node}"
        if node in same_times:
            hint += ". If only the home directories differ, use --shell '~/bin/PROGRAM' on all nodes"
    return BadInput(
        f"{job.role} already exists on {node}, with {' and '.join(differences)}",
        hint=f"{hint}. To change the job, start on {node}",
    )


def _has_same_times(own: Schedule, theirs: Schedule, now: datetime) -> bool:
    try:
        return own.always_fires_with(theirs, now)
    except BadInput:  # this node may not know that time zone
        return False


def _describe_other_schedule(
    own: Schedule, theirs: Schedule, nodes: list[str], now: datetime
) -> Iterator[str]:
    if own.always_fires_with(theirs, now):
        return
    yield f"the schedule on {', '.join(nodes)} is {theirs}, and the job may run on both schedules"
    if extra := own.first_extra_of(theirs, now):
        yield f"  to avoid an extra run, run the same `polity job add` there before {own.shown(extra)}"
