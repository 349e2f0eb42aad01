"""The screen of `polity status`."""

from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from polity_cli.cli.electorate_text import counted
from polity_cli.cli.terminal import columns, printable
from polity_cli.run.slots.cron import time_of
from polity_cli.status.judge_nodes import grouped
from polity_cli.status.status import View
from polity_cli.status.work import Level, ScheduledJob, Service, Work
from polity_cli.wire.report import Phase

_MOST_ROWS = 8
_MOST_NAMES = 5
_WELL = ("running", "finished", "done", "held", "unknown")
_Row = Sequence[str]


def screen(view: View, *, shows_all: bool) -> list[str]:
    """The lines. Without a quorum, only the nodes are known."""
    work, most = view.work, None if shows_all else _MOST_ROWS
    parts = [_reported_pins(view)]
    if work is not None:
        services = [_service_row(service) for service in work.services]
        parts = [
            _problems(work, most),
            _table(("MAINTENANCE", "STATE", "SINCE", "REASON"), _maintenance_rows(work), most),
            _table(("SERVICE", "STATE", "HOLDER", "SINCE", "STANDBYS"), services, most),
            _table(
                ("JOB", "STATE", "LAST", "NEXT", "LAST SUCCESS"), [_job_row(job) for job in work.jobs], most
            ),
            _table(
                ("OTHER ROLE", "STATE", "HOLDER", "SINCE", "WAITING"), [*map(_service_row, work.held)], most
            ),
            [f"Vacant locks and other roles: {_names(work.vacant, shows_all)}"] * bool(work.vacant),
        ]
    parts.append(_nodes(view.data, most))
    return [line for part in parts if part for line in ("", *part)][1:]


def _reported_pins(view: View) -> list[str]:
    """Name the pinned work of the nodes that answer, for a status without a quorum."""
    lines = []
    for node, report in view.reports.items():
        for work in report.work:
            if work.is_pinned:
                state = "keeps running" if work.phase == Phase.UP else "is not up"
                reason = f" ({work.pin_reason})" if work.pin_reason else ""
                lines.append(printable(f"{work.role} is pinned{reason}, and {state} on {node}"))
    return lines


def _problems(work: Work, most: int | None) -> list[str]:
    lines = [printable(work.headline)]
    for problem in work.problems[:most]:
        mark = "FAIL" if problem.level is Level.ERROR else "warn"
        lines += [f"{mark}  {printable(problem.text)}", f"      {printable(problem.hint)}"]
    kinds = ", ".join(dict.fromkeys(problem.kind for problem in work.problems[:most]))
    return (
        lines
        + _rest(len(work.problems), most)
        + [f"The manual's troubleshooting.md explains: {kinds}"] * bool(kinds)
    )


def _maintenance_rows(work: Work) -> list[_Row]:
    return [
        (name, state, _local(datetime.fromisoformat(since)) if since else "-", reason or "-")
        for state, found in (("drained", work.drained), ("paused", work.paused), ("pinned", work.pinned))
        for name, reason, since in found
    ]


def _service_row(service: Service) -> _Row:
    seats = f" ({len(service.holders)} of {service.seats})" if service.seats > 1 else ""
    standbys = [*(service.standbys or ()), *(f"{node} (unfit)" for node in service.unfit)]
    standbys += [f"{node} (drained)" for node in service.drained_standbys]
    return (
        service.role,
        service.state,
        _names(service.holders) + seats + " (next)" * (service.state == "down" and bool(service.holders)),
        _local(datetime.fromisoformat(service.since)) if service.since else "-",
        "?" if service.standbys is None else _names(standbys),
    )


def _job_row(job: ScheduledJob) -> _Row:
    last = "-"
    if run := job.last:
        started = _local(datetime.fromtimestamp(run.begun_at)) if job.line and run.begun_at else run.slot
        attempt = f", attempt {run.attempt}" if run.attempt > 1 else ""
        last = f"{started}{f' on {run.node}' if run.node else ''}{attempt}"
    success = _local(datetime.fromisoformat(job.last_success)) if job.last_success else "none"
    if job.failures:
        success += f"; {job.failures} failed"
    return (
        job.role,
        job.state.replace("_", " "),
        last,
        _local(time_of(job.next)) if job.next else "-",
        success,
    )


def _nodes(data: dict[str, Any], most: int | None) -> list[str]:
    if (electorate := data["electorate"]) is None:
        return []
    voters = {row["node"]: row["answers"] for row in electorate["voters"] if row["enrolled"]}
    faults = {row["node"]: row["disk_fault"] for row in electorate["voters"] if row["disk_fault"]}
    groups = defaultdict(list)
    for node in data["nodes"]:
        name, status = node["node"], node["status"]
        silent = ", but does not answer" if status == "alive" and not voters.get(name, True) else ""
        groups[name not in voters, status + (", but cannot write" if name in faults else silent)].append(name)
    spare = f"{electorate['may_fail']} may fail" if electorate["has_quorum"] else "there is no quorum"
    lines = [f"{sum(voters.values())} of {counted(electorate['population'], 'voter')} answer; {spare}"]
    for (is_other, state), names in sorted(groups.items()):
        lines.append(f"  {'other nodes' if is_other else 'voters'}, {state}: {_names(names, most is None)}")
    versions = [(node["node"], node["version"]) for node in data["nodes"] if node["has_report"]]
    if len({version for _, version in versions}) > 1:
        lines.append(printable(f"  versions differ: {grouped(versions)}"))
    if unseen := [it["node"] for it in data["nodes"] if it["status"] == "alive" and not it["has_report"]]:
        lines.append(f"  no report, so disk, clock and starts are not known: {_names(unseen, most is None)}")
    return lines


def _table(head: _Row, rows: Sequence[_Row], most: int | None) -> list[str]:
    """Rows that are not well come first, so that they are never cut off."""
    if not rows:
        return []
    lines = columns([head, *sorted(rows, key=lambda row: row[1] in _WELL)[:most]])
    return lines + _rest(len(rows), most)


def _rest(count: int, most: int | None) -> list[str]:
    return [f"and {count - most} more; --all lists them"] if most is not None and count > most else []


def _names(names: Sequence[str], shows_all: bool = False) -> str:
    shown = names if shows_all else names[:_MOST_NAMES]
    rest = f" and {len(names) - len(shown)} more" if len(shown) < len(names) else ""
    return printable(", ".join(shown)) + rest or "-"


def _local(time: datetime) -> str:
    return time.astimezone().strftime("%Y-%m-%d %H:%M")
