"""Formats the text output of `polity status`."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any

from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.cli.common.terminal import columns, printable
from polity_cli.cli.common.voter_list_text import counted
from polity_cli.core.wire.report import Phase
from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.node_problems import duration, grouped
from polity_cli.monitoring.status.overview import MAX_ENTRIES, overview
from polity_cli.monitoring.status.status import StatusView
from polity_cli.monitoring.status.work import JobState, Level, ScheduledJob, Service, ServiceState, Work
from polity_cli.roles.run.slots.cron import time_of
from polity_cli.serf.member_status import MemberStatus
from polity_cli.system.manual import manual_page

_MAX_NAMES = 5
_HEALTHY_STATES = (
    ServiceState.RUNNING,
    ServiceState.FINISHED,
    ServiceState.HELD,
    JobState.DONE,
    JobState.UNKNOWN,
)
type _Row = Sequence[str]


def screen(view: StatusView, *, shows_all: bool) -> list[str]:
    """Return the lines of the status. Without a quorum, only the nodes and their pins are known."""
    limit = None if shows_all else MAX_ENTRIES
    parts = [_reported_pins(view)] if view.work is None else _work_sections(view.work, limit)
    parts.append(_nodes(view.data, limit))
    if view.work is not None and view.may_omit_roles:
        parts.append(["Only recently used vacant roles are counted here. `polity roles` lists all roles."])
    lines: list[str] = []
    for part in parts:
        if part and lines:
            lines.append("")
        lines += part
    return lines


def _work_sections(work: Work, limit: int | None) -> list[list[str]]:
    # In JSON, `state` keeps the values that scripts know, which lack these two.
    kinds = ProblemKind.SUSPENDED, ProblemKind.HALTED
    states = {problem.role: problem.kind for problem in reversed(work.problems) if problem.kind in kinds}
    services = _with_states(map(_service_row, work.services), states)
    jobs = _with_states(map(_job_row, work.jobs), states)
    others = _with_states(map(_service_row, work.held), states)
    lease_column: _Row = ()
    if any(held.lease_s for held in work.held):
        lease_column = ("LEASE",)
        others = [(*row, _lease(held)) for row, held in zip(others, work.held, strict=True)]
    troubled = {problem.role for problem in work.problems}
    for rows in (services, jobs, others):
        rows.sort(key=lambda row: row[0] not in troubled)
    has_only_roles = not services and not jobs
    title = "ROLE" if has_only_roles else "OTHER ROLE"
    parts = [
        _problems(work, limit),
        _table(("MAINTENANCE", "STATE", "SINCE", "REASON"), _maintenance_rows(work), limit),
        _table(("SERVICE", "STATE", "HOLDER", "SINCE", "STANDBYS"), services, limit),
        _table(("JOB", "STATE", "LAST", "NEXT", "LAST SUCCESS"), jobs, limit),
        _table((title, "STATE", "HOLDER", "SINCE", "WAITING", *lease_column), others, limit),
    ]
    if work.vacant:
        what = "roles" if has_only_roles else "locks and other roles"
        parts.append([f"Vacant {what}: {_names(work.vacant, limit is None)}"])
    return parts


def _with_states(rows: Iterable[_Row], states: Mapping[str | None, str]) -> list[_Row]:
    return [(role, states.get(role, state), *rest) for role, state, *rest in rows]


def _reported_pins(view: StatusView) -> list[str]:
    """Return a line for each pinned service that a node reports, for a status without a quorum."""
    lines = []
    for node, report in view.reports.items():
        for work in report.work:
            if work.is_pinned:
                state = "keeps running" if work.phase == Phase.UP else "is not up"
                reason = f" ({work.pin_reason})" if work.pin_reason else ""
                lines.append(printable(f"{work.role} is pinned{reason}, and {state} on {node}"))
    return lines


def _problems(work: Work, limit: int | None) -> list[str]:
    lines = [printable(work.summary)]
    entries = work.problems if limit is None else overview(work)
    for problem in entries[:limit]:
        label = "FAIL" if problem.level is Level.ERROR else "warn"
        lines += [
            f"{label}  {printable(problem.text)}",
            f"      {printable(with_same_location(problem.hint))}",
        ]
    kinds = ", ".join(dict.fromkeys(problem.kind for problem in entries[:limit]))
    lines += _truncation_note(len(entries), limit)
    if kinds:
        lines.append(f"{manual_page('operations/troubleshooting.md')}: {kinds}")
    return lines


def _maintenance_rows(work: Work) -> list[_Row]:
    by_state = {
        "drained": work.drained,
        "leaving": work.leaving,
        "paused": work.paused,
        "pinned": work.pinned,
    }
    return [
        (name, state, _format_local_time(datetime.fromisoformat(since)) if since else "-", reason or "-")
        for state, entries in by_state.items()
        for name, reason, since in entries
    ]


def _service_row(service: Service) -> _Row:
    holders = _names(service.holders)
    if service.seats > 1:
        holders += f" ({len(service.holders)} of {service.seats})"
    is_moving = service.stopping_on is not None and service.stopping_on not in service.holders
    if service.holders and (service.state == ServiceState.DOWN or is_moving):
        holders += " (next)"
    standbys = [*(service.standbys or ()), *(f"{node} (unfit)" for node in service.unfit)]
    standbys += [f"{node} (drained)" for node in service.drained_standbys]
    return (
        service.role,
        f"stopping on {service.stopping_on}" if service.stopping_on else service.state,
        holders,
        _format_local_time(datetime.fromisoformat(service.since)) if service.since else "-",
        "?" if service.standbys is None else _names(standbys),
    )


def _lease(held: Service) -> str:
    if held.lease_s is None:
        return "-"
    length = duration(held.lease_s, lease_s=held.lease_s)
    if not held.lease_left_s:
        return f"{length}, not renewed"
    return f"{length}, {duration(held.lease_left_s, lease_s=held.lease_s)} left"


def _job_row(job: ScheduledJob) -> _Row:
    last = "-"
    if run := job.last:
        started = (
            _format_local_time(datetime.fromtimestamp(run.begun_at))
            if job.line and run.begun_at
            else run.slot
        )
        attempt = f", attempt {run.attempt}" if run.attempt > 1 else ""
        last = f"{started}{f' on {run.node}' if run.node else ''}{attempt}"
    success = _format_local_time(datetime.fromisoformat(job.last_success)) if job.last_success else "none"
    if job.failures:
        success += f"; {job.failures} failed"
    return (
        job.role,
        job.state.replace("_", " "),
        last,
        _format_local_time(time_of(job.next)) if job.next else "-",
        success,
    )


def _nodes(data: dict[str, Any], limit: int | None) -> list[str]:
    voter_list = data["electorate"]
    if voter_list is None:
        return []
    answering = sum(voter["enrolled"] and voter["answers"] for voter in voter_list["voters"])
    tolerance = f"{voter_list['may_fail']} may fail" if voter_list["has_quorum"] else "there is no quorum"
    lines = [f"{answering} of {counted(voter_list['population'], 'voter')} answer; {tolerance}"]
    for (is_other, state), names in sorted(_nodes_by_state(data).items()):
        lines.append(f"  {'other nodes' if is_other else 'voters'}, {state}: {_names(names, limit is None)}")
    versions = [(node["node"], node["version"]) for node in data["nodes"] if node["has_report"]]
    if len({version for _, version in versions}) > 1:
        lines.append(printable(f"  versions differ: {grouped(versions)}"))
    without_report = [
        node["node"]
        for node in data["nodes"]
        if node["status"] == MemberStatus.ALIVE and not node["has_report"]
    ]
    if without_report:
        lines.append(
            f"  no report from `polity agent`, so not fully checked: {_names(without_report, limit is None)}"
        )
    return lines


def _nodes_by_state(data: dict[str, Any]) -> dict[tuple[bool, str], list[str]]:
    """Group the node names by whether the node is a non-voter, and by the description of its state."""
    voters = data["electorate"]["voters"]
    answers = {voter["node"]: voter["answers"] for voter in voters if voter["enrolled"]}
    cannot_write = {voter["node"] for voter in voters if voter["disk_fault"]}
    groups = defaultdict(list)
    for node in data["nodes"]:
        name = node["node"]
        state = node["status"]
        if name in cannot_write:
            state += ", but cannot write"
        elif state == MemberStatus.ALIVE and name in answers and not answers[name]:
            state += ", but does not answer"
        groups[name not in answers, state].append(name)
    return groups


def _table(head: _Row, rows: Sequence[_Row], limit: int | None) -> list[str]:
    """Return the lines of a table. Unhealthy rows come first, so that truncation drops healthy ones first."""
    if not rows:
        return []
    lines = columns([head, *sorted(rows, key=lambda row: row[1] in _HEALTHY_STATES)[:limit]])
    return lines + _truncation_note(len(rows), limit)


def _truncation_note(count: int, limit: int | None) -> list[str]:
    return [f"and {count - limit} more; --all lists them"] if limit is not None and count > limit else []


def _names(names: Sequence[str], shows_all: bool = False) -> str:
    shown = names if shows_all else names[:_MAX_NAMES]
    rest = f" and {len(names) - len(shown)} more" if len(shown) < len(names) else ""
    return printable(", ".join(shown)) + rest or "-"


def _format_local_time(time: datetime) -> str:
    return time.astimezone().strftime("%Y-%m-%d %H:%M")
