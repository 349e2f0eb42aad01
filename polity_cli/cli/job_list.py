"""`polity job list`: the jobs in the nodes' reports."""

from collections import defaultdict
from contextlib import suppress
from datetime import UTC, datetime

from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import Invocation
from polity_cli.cli.terminal import printable
from polity_cli.client.reports import read_reports
from polity_cli.consensus.shell import shell_line
from polity_cli.consensus.uses import Kind
from polity_cli.errors import BadInput
from polity_cli.jobs.inventory import added_jobs
from polity_cli.jobs.schedule import Schedule
from polity_cli.jobs.unit_files import JobUnits
from polity_cli.system.clock import utc
from polity_cli.wire.report import Origin


def carry_out(invocation: Invocation) -> Answer:
    session = invocation.connect()
    work = {node: report.work for node, report in read_reports(session).items()}
    if session.node not in work:
        work[session.node] = tuple(added_jobs(invocation.settings))
    silent = sorted({it.name for it in session.members() if it.status != "left"} - work.keys())
    variants = defaultdict[tuple[str, Schedule, bool, str], dict[str, str]](dict)
    for node in sorted(work):
        for it in work[node]:
            if it.kind == Kind.JOB and it.line:
                key = it.role, Schedule(it.line, it.zone), it.origin == Origin.TIMER, it.command
                variants[key][node] = it.failure
    services = {it.role: it.with_service for listed in work.values() for it in listed if it.with_service}
    jobs, rows, notes = [], [("JOB", "SCHEDULE", "NEXT", "NODES", "COMMAND")], []
    for (role, schedule, is_added, _), nodes in sorted(variants.items()):
        own = JobUnits.of(role).definition() if is_added and session.node in nodes else None
        due, problems = _next_time(schedule), {node: text for node, text in nodes.items() if text}
        jobs.append(
            {
                "role": role,
                "schedule": schedule.line,
                "time_zone": schedule.zone,
                "next": due and utc(int(due.timestamp())),
                "nodes": list(nodes),
                "added": is_added,
                "argv": own and list(own.argv),
                "with": services.get(role),
                "problems": problems,
            }
        )
        elsewhere = "(not on this node)" if is_added else "(by `polity run`)"
        command = shell_line(own.argv) if own else elsewhere
        rows.append((role, schedule.line, schedule.shown(due) if due else "?", ", ".join(nodes), command))
        notes += [f"{role} on {node}: {text}" for node, text in problems.items()]
    notes += [f"{role} runs where {service} is up" for role, service in sorted(services.items())]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    table = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    lines = [*table, *notes] if jobs else ["no node reports a job; `polity job add` sets one up"]
    note = f"no agent answers on {', '.join(silent)}, so the jobs there are not listed" if silent else ""
    return Answer({"jobs": jobs, "silent": silent}, "\n".join(map(printable, lines)), note=note)


def _next_time(schedule: Schedule) -> datetime | None:
    with suppress(BadInput):  # the schedule comes from another node
        return schedule.next(datetime.now(UTC))
    return None
