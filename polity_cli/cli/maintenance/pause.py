"""Implements `polity pause`, which stops a service or job on all nodes."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options, max_option, reason_option, with_options
from polity_cli.cli.common.terminal import printable
from polity_cli.cli.maintenance.waiting import retry_loop_for
from polity_cli.services.maintenance.pause import Pause
from polity_cli.services.maintenance.retry_loop import TIMEOUT_S


@click.command(
    cls=Command,
    short_help="Stop a service or a job on all nodes, until it is resumed.",
    exits=(2, 3, 4, 5, 6, 7, 8, 130),
    meanings={
        3: "the service or job may still be running",
        4: "no node has ever held ROLE",
        6: "outcome unknown: the quorum was lost during the command",
    },
    example="polity pause backup --reason 'the NAS is being replaced'",
)
@click.argument("role")
@click.option(
    "--force",
    is_flag=True,
    help="Stop a running job or lock at once, including a --with job. Also allows pausing a role that has "
    "never run.",
)
@click.option(
    "--wait-for-jobs", is_flag=True, help="Wait for the service's running --with jobs instead of refusing."
)
@max_option
@reason_option
@with_options(timeout=TIMEOUT_S)
def pause(role: str, force: bool, wait_for_jobs: bool, seats: int, reason: str, options: Options) -> int:
    """Stop the service or job ROLE on all nodes until you run `polity resume`.

    A service is stopped on every node that runs it, and its standbys keep waiting. While one of its --with
    jobs is running, the command refuses with status 3. If ROLE is a job or lock, its run is allowed to
    finish. The pause goes before the lock's waiters, and later scheduled runs are skipped. An elected, kept
    or halted role is taken from its holder.

    The command exits with status 0 when nothing is running for ROLE and nothing can start. It pauses all
    seats of ROLE, even without --max. If it fails while it waits for a job or lock, it is undone. If ROLE
    stays paused, the error says so.
    """
    operation = Pause(role, seats, reason, force=force, wait_for_jobs=wait_for_jobs)
    with open_invocation("pause", options) as invocation:
        operation.run(retry_loop_for(invocation), invocation.client())
        data = {
            "outcome": "paused",
            "role": operation.role,
            "warnings": operation.warnings,
            "seconds": invocation.seconds(),
        }
        note = "\n".join(f"polity: {printable(text)}" for text in operation.warnings)
        return invocation.report(Answer(data, f"{operation.role} is paused", note=note))
