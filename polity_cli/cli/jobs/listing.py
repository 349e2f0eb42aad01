"""Implements `polity job list`, which shows the jobs in the nodes' status reports."""

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import (
    Command,
    Location,
    Options,
    json_option,
    with_location,
)
from polity_cli.jobs.listing import JobListing, ListedJob, list_jobs
from polity_cli.system.clock import utc
from polity_cli.system.shell import shell_line

_HEADINGS = "JOB", "SCHEDULE", "NEXT", "NODES", "COMMAND"


@click.command(
    "list",
    cls=Command,
    short_help="List the jobs of all nodes.",
    exits=(2, 7, 8, 130),
    example="polity job list",
)
@json_option
@with_location
def list_command(as_json: bool, location: Location) -> int:
    """List each job with its schedule, its next run time and its nodes. This works without a quorum.

    A job appears on several lines if its schedule, command or --catch-up differs between nodes. The command
    is shown only for jobs that were added on this node. To see whether the runs succeeded, use
    `polity job history`.
    """
    with open_invocation("job list", Options(as_json=as_json, location=location)) as invocation:
        return invocation.report(_carry_out(invocation))


def _carry_out(invocation: Invocation) -> Answer:
    listing = list_jobs(invocation.connect(), invocation.settings)
    jobs = [_data(job, listing.services.get(job.role)) for job in listing.jobs]
    note = ""
    if listing.silent:
        note = (
            f"`polity agent` does not answer on {', '.join(listing.silent)}, so the jobs there are not listed"
        )
    return Answer({"jobs": jobs, "silent": listing.silent}, _text(listing), note=note)


def _data(job: ListedJob, service: str | None) -> dict[str, object]:
    return {
        "role": job.role,
        "schedule": job.schedule.line,
        "time_zone": job.schedule.zone,
        "next": None if job.next_time is None else utc(int(job.next_time.timestamp())),
        "nodes": job.nodes,
        "added": job.is_added,
        "argv": None if job.argv is None else list(job.argv),
        "with": service,
        "catch_up": job.catches_up,
        "problems": job.problems,
    }


def _text(listing: JobListing) -> str:
    if not listing.jobs:
        return "no jobs found; add one with `polity job add`"
    lines = terminal.columns([_HEADINGS, *map(_row, listing.jobs)])
    for job in listing.jobs:
        lines += [f"{job.role} on {node}: {problem}" for node, problem in job.problems.items()]
        if job.catches_up:
            lines.append(f"{job.role} has --catch-up on {', '.join(job.nodes)}")
    lines += [f"{role} runs where {service} is up" for role, service in sorted(listing.services.items())]
    return "\n".join(map(terminal.printable, lines))


def _row(job: ListedJob) -> tuple[str, ...]:
    next_time = "?" if job.next_time is None else job.schedule.shown(job.next_time)
    return job.role, job.schedule.line, next_time, ", ".join(job.nodes), _command(job)


def _command(job: ListedJob) -> str:
    if job.argv is not None:
        return shell_line(job.argv)
    if not job.is_added:
        return "(started by `polity run`)"
    if job.is_on_this_node and len(job.problems) == len(job.nodes):
        return "(unknown)"
    return "(added by another user)" if job.is_on_this_node else "(not on this node)"
