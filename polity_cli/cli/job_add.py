"""What `polity job add` does with a job: checks it, writes its units, and says when and where it runs."""

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime

from polity_cli.cli import redirection
from polity_cli.cli.answer import Answer
from polity_cli.cli.invocation import Invocation
from polity_cli.cli.service_add import own_program, preview
from polity_cli.client import uses
from polity_cli.client.reports import read_reports
from polity_cli.consensus.shell import shell_line, shell_word
from polity_cli.consensus.uses import Kind
from polity_cli.errors import BadInput, NoQuorum, NotFounded, SerfError, Unfit
from polity_cli.jobs import admission, install
from polity_cli.jobs.crontab import crontab_line
from polity_cli.jobs.definition import Definition
from polity_cli.jobs.inventory import belongs_to, report_of
from polity_cli.jobs.on_calendar import on_calendar
from polity_cli.jobs.schedule import Effect, Schedule, effect_of_change
from polity_cli.jobs.unit_files import JobUnits
from polity_cli.run.slots.cron import slot_at
from polity_cli.system import systemd
from polity_cli.system.clock import utc
from polity_cli.units.tie import tie_of_role
from polity_cli.wire.report import Origin, WorkReport
from polity_cli.wire.ties import ties_by_role

_EFFECTS = {
    Effect.NONE: "the change causes no extra run, and skips none",
    Effect.EXTRA: "the change causes an extra run",
    Effect.SKIPPED: "the change skips a run, which `polity job run` can make up for",
}


def carry_out(invocation: Invocation, job: Definition, *, dry_run: bool) -> Answer:
    units, schedule = JobUnits.of(job.role), job.schedule
    calendar, old = on_calendar(schedule, datetime.now(UTC)), units.definition()
    admission.check_command(job, _warn)
    if not systemd.is_running():
        return _for_cron(job, dry_run=dry_run)
    if not dry_run:
        install.check_root()
    _check_node(invocation, job, old, calendar)
    others = _ask_cluster(invocation, job, old)
    now = datetime.now(UTC)
    data, lines, since = _facts(job, now), [], int(now.timestamp())
    with suppress(BadInput):  # this node may have lost the old time zone
        if old is not None and old.schedule.has_times_of(schedule):
            since = min(since, old.since)
        elif old is not None:
            data["change"] = effect = effect_of_change(old.schedule, schedule, now)
            last, dropped = map(schedule.shown, (old.schedule.latest(now), old.schedule.next(now)))
            lines += [_EFFECTS[effect], f"  {old.schedule} was last due {last}, and next {dropped}"]
    lines += [f"{job.role} runs at {schedule}, next:"]
    lines += [f"  {schedule.shown(time)}" for time in schedule.upcoming(now, 3)]
    lines += [] if others is None else _about_others(job, others, now)
    changes = install.plan(units, units.files(job._replace(since=since), own_program()))
    data["files"] = changes.paths
    if dry_run:
        heading = f"would enable and start {units.timer}, for:"
        _warn_if_redirected(invocation, job, heading)
        return preview(data, changes, [heading, _stored(job), *lines])
    outcome = "unchanged" if not install.add(units, changes) else "changed" if old else "added"
    heading = f"{job.role} is {outcome} on this node, as:"
    _warn_if_redirected(invocation, job, heading)
    return Answer({"outcome": outcome, **data}, "\n".join([heading, _stored(job), *lines]))


def _facts(job: Definition, now: datetime) -> dict[str, object]:
    return {
        "role": job.role,
        "schedule": job.schedule.line,
        "time_zone": job.schedule.zone,
        "next": [utc(int(time.timestamp())) for time in job.schedule.upcoming(now, 3)],
        "argv": list(job.argv),
        "line": _stored(job).strip(),
        "change": None,
        "files": [],
        "crontab": None,
    }


def _for_cron(job: Definition, *, dry_run: bool) -> Answer:
    line = crontab_line(job, own_program())
    error = Unfit(
        f"{job.role} was not added, because systemd does not run this machine's services",
        hint="save the printed line in a file in /etc/cron.d, with no dot in its name",
    )
    data = {"outcome": "no_systemd", **_facts(job, datetime.now(UTC)), "crontab": line}
    return Answer(data, line, note=error.hint) if dry_run else Answer(data, line, error)


def _warn(text: str) -> None:
    redirection.say(f"warning: {text}")


def _stored(job: Definition) -> str:
    return f"  {shell_line(['polity', *job.add_words()])}"


def _warn_if_redirected(invocation: Invocation, job: Definition, heading: str) -> None:
    """Show the stored line where the user sees it. Whoever asks for JSON redirects it on purpose."""
    if invocation.options.as_json or not redirection.is_redirected():
        return
    if not os.isatty(1):
        redirection.say(heading)
        redirection.say(_stored(job))
    _warn(
        "your shell has applied a |, > or < to `polity job add` itself, and the job has only the line shown. "
        "If that part belongs to the job, add it again with the whole command in single quotes after --shell"
    )


def _check_node(invocation: Invocation, job: Definition, old: Definition | None, calendar: list[str]) -> None:
    hint = "give --time-zone with a name of `timedatectl list-timezones`, such as Europe/Berlin"
    if job.schedule.zone in ("", "localtime"):
        raise BadInput("the time zone of this machine has no name that other nodes would know", hint=hint)
    try:
        systemd.run("systemd-analyze", "calendar", "--", *calendar)  # a timer just skips a wrong line
    except Unfit as error:
        raise BadInput(f"systemd cannot follow {job.schedule}: {error}", hint=hint) from None
    if tie_of_role(job.role) is not None:
        raise _is_a_service(job.role)
    if old is not None and not belongs_to(old, invocation.settings):
        raise BadInput(
            f"this machine has a job {job.role} for another namespace or another Serf",
            hint="choose another name, or first use `polity job remove`",
        )
    if os.environ.get("SERF_RPC_AUTH") and not invocation.settings.rpc_auth_file:
        _warn("the job does not get SERF_RPC_AUTH. Set rpc_auth_file in polity.toml")


def _is_a_service(role: str) -> BadInput:
    return BadInput(
        f"{role} is the role of a service, so the job would never get it",
        hint=f"choose another name. If that service is gone: `polity forget {shell_word(role)}`",
    )


def _ask_cluster(
    invocation: Invocation, job: Definition, old: Definition | None
) -> dict[str, WorkReport] | None:
    """The job on the other nodes, if known. Machines are also set up before their cluster works."""
    role, others = job.role, None
    try:
        session, deadline = invocation.connect(), invocation.deadline
        tenure, use = session.tenure_of(role, deadline=deadline), uses.read(session, role, deadline)
        if use is not None and use.kind is Kind.SERVICE:
            raise _is_a_service(role)
        if tenure.has_had(slot_at(int(job.schedule.next(datetime.now(UTC)).timestamp()))):
            _warn(
                f"{role} has used the slot {tenure.slot}, and skips all times that sort before it. "
                "Check the clocks, or choose another name"
            )
        if tenure.is_paused:
            _warn(f"{role} is paused until `polity resume {shell_word(role)}`")
        reports = read_reports(session, roles=[role])
        if ties_by_role(reports):  # a tie that has never had a holder has no record
            raise _is_a_service(role)
        is_service_new = job.with_service not in ("", old and old.with_service)
        if is_service_new and tie_of_role(job.with_service) is None:
            service = session.name_of(job.with_service, deadline=deadline)
            admission.check_service(job, uses.read(session, service, deadline), read_reports(session))
        others = {node: it.work[0] for node, it in reports.items() if it.work and node != session.node}
    except (NoQuorum, NotFounded, SerfError) as error:
        _warn(f"the job cannot run yet: {error}. See `polity doctor`")
    invocation.close()
    if invocation.interruption.signal:
        raise NoQuorum("nothing was changed")
    return others


def _about_others(job: Definition, others: Mapping[str, WorkReport], now: datetime) -> Iterator[str]:
    if others:
        yield f"it is also set up on {', '.join(others)}"
    else:
        yield "no other node reports this job: run the same `polity job add` on each node"
    by_schedule = defaultdict[Schedule, list[str]](list)
    for node, work in others.items():
        by_schedule[Schedule(work.line, work.zone)].append(node)
    for schedule, nodes in by_schedule.items():
        with suppress(BadInput):
            if not schedule.has_times_of(job.schedule):
                yield f"the schedule on {', '.join(nodes)} is {schedule}, and the job runs on both schedules"
                if extra := job.schedule.first_extra_of(schedule, now):
                    yield (
                        "  to avoid an extra run, run the same `polity job add` there before "
                        f"{job.schedule.shown(extra)}"
                    )
    own = report_of(job).command
    if nodes := [node for node, it in others.items() if it.origin == Origin.TIMER and it.command != own]:
        yield f"the job has another command on {', '.join(nodes)}"
    if nodes := [node for node, work in others.items() if work.with_service != job.with_service]:
        yield f"the job differs in --with on {', '.join(nodes)}, and each node follows its own line"
