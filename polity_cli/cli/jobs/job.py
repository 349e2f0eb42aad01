"""Defines the `polity job` command group, which loads its subcommands on demand."""

import click

from polity_cli.cli.common.subcommands import LazySubcommands

EXAMPLE = "polity job add backup --at '0 3 * * *' --retries 2 -- run-backup"
_FUNCTIONS = {
    "add": ("add", "add"),
    "apply": ("apply", "apply"),
    "from-cron": ("from_cron", "from_cron"),
    "history": ("history", "history"),
    "list": ("listing", "list_command"),
    "logs": ("logs", "logs"),
    "remove": ("remove", "remove"),
    "run": ("run", "run"),
    "supervise": ("supervise", "supervise"),
    "upgrade": ("upgrade", "upgrade"),
}
"""The module and the function of each command."""


@click.group(
    cls=LazySubcommands,
    package="polity_cli.cli.jobs",
    functions=_FUNCTIONS,
    short_help="Schedule a job that runs on one node each time.",
    exits=(2,),
    example=EXAMPLE,
    no_args_is_help=False,
)
def job() -> None:
    """Manage scheduled jobs. A job is like a cron job that runs on only one node of the cluster each time.

    `polity job history` shows what has run, and `polity job logs JOB --failed` why it failed. To skip a
    job's runs for a while, use `polity pause JOB`, and later `polity resume JOB`.
    """
