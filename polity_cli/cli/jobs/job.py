"""Defines the `polity job` subcommands, including the hidden ones that systemd and cron run."""

import os
from typing import Any

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import (
    Command,
    CommandGroup,
    Location,
    Options,
    json_option,
    seconds_option,
    with_location,
    with_options,
)
from polity_cli.cli.jobs import add as job_add
from polity_cli.cli.jobs import listing as job_list
from polity_cli.cli.jobs import logs as job_logs
from polity_cli.cli.jobs import redirection
from polity_cli.cli.jobs import remove as job_remove
from polity_cli.cli.jobs import run as job_run
from polity_cli.cli.jobs import supervise as job_supervise
from polity_cli.cli.jobs.options import JobCommand, definition_of, env_of, for_crontab, run_of
from polity_cli.cli.jobs.redefinition import check_nothing_omitted
from polity_cli.cli.services.options import dry_run_option, replace_option
from polity_cli.core.consensus.tenure import check_role
from polity_cli.errors import PolityError, Unfit
from polity_cli.jobs.results.output import KEPT_ATTEMPTS
from polity_cli.jobs.running import program
from polity_cli.jobs.schedulers import manual, scheduler
from polity_cli.jobs.schedulers.cron.job_file import JobFile
from polity_cli.jobs.schedulers.timers import install
from polity_cli.jobs.schedulers.timers.upgrade import repair_jobs
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S

_EXAMPLE = "polity job add backup --at '0 3 * * *' --retries 2 -- run-backup"


@click.group(
    cls=CommandGroup,
    short_help="Schedule a job that runs on one node each time.",
    exits=(2,),
    example=_EXAMPLE,
    no_args_is_help=False,
)
def job() -> None:
    """Manage scheduled jobs. A job is like a cron job that runs on only one node of the cluster each time."""


@job.command(
    cls=JobCommand,
    short_help="Add a job on this node, or change it.",
    exits=(2, 8, 126, 127, 130),
    meanings={8: "you are neither root nor the agent's user, or the job needs cron and cannot use it"},
    example=_EXAMPLE,
)
@click.option(
    "--env-file",
    metavar="FILE",
    help="Like --env for each line NAME=VALUE in FILE, which is read once, now. Use it for passwords.",
)
@seconds_option(
    "--timeout",
    QUERY_TIMEOUT_S,
    "How long to wait for the voters. The job is added even if they do not answer.",
)
@replace_option
@dry_run_option
@json_option
@with_location
def add(
    env_file: str | None,
    timeout: float,
    replaces: bool,
    dry_run: bool,
    as_json: bool,
    location: Location,
    **given: Any,
) -> int:
    """Schedule CMD to run on one node of the cluster. Run the same command on each node that may run the job.

    ROLE is the name of the job. For root, polity installs the systemd timer polity-job@ROLE. For the user of
    `polity agent`, and for root without systemd, it adds an entry to the user's crontab.

    polity prints the stored definition and the next three run times. To change a job, run `add` again with
    all of its options; to drop one, add --replace. polity reports what changes, and whether a new schedule
    causes an extra or a skipped run. A run in progress is not affected.

    Your shell applies any |, > or && to `polity job add` itself. To make them part of the job, use --shell.
    A new job with a pipeline needs bash and pipefail, or --env SHELL=/bin/sh if only its last step matters:

    \b
      polity job add dump --at @daily --env SHELL=/bin/bash \\
          --shell 'set -o pipefail; dump | gzip >dump.gz'

    A run is delayed if the previous run has not finished, the cluster has no quorum, or the --with service is
    not up. It then starts as soon as possible, unless the next run is due or --start-within has passed.

    Every user of this machine can read CMD, so pass secrets in variables, which only you, root and the job
    can read.
    """
    with open_invocation("job add", Options(timeout, as_json=as_json, location=location)) as invocation:
        try:
            given["env"] = env_of(given["role"], given["env"], env_file)
            definition = definition_of(given, location)
            if scheduler.uses_crontab(invocation.settings):
                definition = for_crontab(definition)
            run_of(definition, given).bounds.check()
            if given["cron_environment"] is None:
                definition = install.with_default_environment(definition)
            if given["cron_umask"] is None:
                definition = install.with_default_umask(definition)
            if not replaces:
                check_nothing_omitted(definition, given["argv"])
            return invocation.report(job_add.carry_out(invocation, definition, dry_run=dry_run))
        except PolityError as error:
            if not as_json:
                redirection.say_on_terminal(f"polity: {error}")
                redirection.say_on_terminal(f"  {error.hint}")
            raise


@job.command(
    "list",
    cls=Command,
    short_help="List the jobs of all nodes.",
    exits=(2, 7, 8, 130),
    example="polity job list",
)
@json_option
@with_location
def list_jobs(as_json: bool, location: Location) -> int:
    """List each job with its schedule, its next run time and its nodes. This works without a quorum.

    A job appears on several lines if its schedule, command or --catch-up differs between nodes. The command
    is shown only for jobs that were added on this node. To see whether the runs succeeded, use
    `polity status`.
    """
    with open_invocation("job list", Options(as_json=as_json, location=location)) as invocation:
        return invocation.report(job_list.carry_out(invocation))


@job.command(
    cls=Command,
    short_help="Show the output of a job's latest run.",
    exits=(2, 4, 5, 7, 8, 130),
    meanings={4: "the job has not run yet", 8: "the output of the last attempt cannot be shown"},
    example="polity job logs backup",
)
@click.argument("role")
@click.option(
    "-n",
    "count",
    type=click.IntRange(1, KEPT_ATTEMPTS),
    metavar="COUNT",
    help="How many attempts to show [default: all attempts of the latest scheduled run].",
)
@with_options
def logs(role: str, count: int | None, options: Options) -> int:
    """Show the output of a job's latest attempts, newest last. You can run this command on any node.

    polity keeps the last 32 KiB of each attempt. With a systemd timer, the full output is in the journal of
    the node that ran it. Anyone with access to the Serf cluster can read the output, unless the job was added
    with --private-output.
    """
    with open_invocation("job logs", options) as invocation:
        return invocation.report(job_logs.carry_out(invocation, check_role(role), count))


@job.command(
    cls=Command,
    short_help="Start a job now, on this node.",
    exits=(2, 3, 5, 6, 7, 8, 121, 122, 123, 124, 125, 126, 127, 130),
    meanings={
        3: (
            "nothing was started: the job is already running or is paused, this node is drained or not "
            "eligible, or the --with service is not up here"
        ),
        123: "the --with service crashed or left this node",
    },
    example="polity job run backup",
)
@click.argument("role")
@json_option
def run(role: str, as_json: bool) -> int:
    """Run a job on this node now, show its output, and exit with its exit code.

    The run counts as another attempt at the latest scheduled run, so a success makes up for a failed or
    missed one. It does not start while another attempt is running. Ctrl-C stops the job, but losing the
    terminal does not. With --json, the job's output goes to stderr.
    """
    with open_invocation("job run", Options(as_json=as_json)) as invocation:
        return job_run.carry_out(invocation, check_role(role))


@job.command(
    cls=Command,
    short_help="Remove a job from this node.",
    exits=(2, 3, 8, 130),
    meanings={
        3: "the job's command is running on this node",
        8: "the job belongs to another user, or its timer or cron entry cannot be removed",
    },
    example="polity job remove backup",
)
@click.argument("role")
@dry_run_option
@json_option
def remove(role: str, dry_run: bool, as_json: bool) -> int:
    """Remove a job from this node. This deletes its timer or cron entry, and its saved output.

    The command refuses while the job's command is running on this node.

    If all other nodes confirm that they do not have the job, its role is also retired, as with `polity
    forget`.
    """
    with open_invocation("job remove", Options(as_json=as_json)) as invocation:
        return invocation.report(job_remove.carry_out(invocation, check_role(role), dry_run=dry_run))


@job.command(cls=Command, hidden=True)
def upgrade() -> int:
    """Repair the stored units of this node's jobs. The Debian package runs this part of `polity upgrade`."""
    with open_invocation("job upgrade", Options()) as invocation:
        install.check_root()
        return invocation.report(Answer({}, error=repair_jobs()))


@job.command(cls=JobCommand, hidden=True)
@click.option("--since", type=int, required=True)
@click.option("--env-id", type=int, default=0)
@click.option("--manual", "is_manual", is_flag=True)
@with_location
def supervise(since: int, env_id: int, is_manual: bool, location: Location, **given: Any) -> int:
    """Run a job from its systemd unit. Installed units survive upgrades, so the options must not change."""
    definition = definition_of(given, location)._replace(since=since, env_id=env_id)
    report = manual.report_path(definition.role) if is_manual else None
    return job_supervise.carry_out(definition, run_of(definition, given), location, report)


@job.command("from-cron", cls=Command, hidden=True)
@click.argument("name")
@click.option("--report", help="Make this a manual run, and write its result to this file.")
def from_cron(name: str, report: str | None) -> int:
    """Run a job from its entry in a crontab. Entries survive upgrades, so the arguments must not change."""
    file = JobFile(name)
    definition = file.definition()
    if definition is None:
        raise Unfit(
            f"the job {name} cannot start, because {file.path} is missing or damaged",
            hint="run `polity job add` again, or delete the entry with `crontab -e`. If this machine was "
            "renamed, give the directory in that path its new name",
        )
    if report is None:
        file.note_start()
    os.environ["PATH"] = program.PATH
    with supervise.make_context("supervise", definition.args()) as context:
        spec = run_of(definition, context.params)
    return job_supervise.carry_out(definition, spec, Location(**definition.location), report)
