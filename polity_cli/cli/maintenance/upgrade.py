"""Implements `polity upgrade`, which switches the running processes to the installed version."""

import os

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Options
from polity_cli.cli.services.reload import answer_of
from polity_cli.errors import Unfit
from polity_cli.jobs.schedulers.timers.upgrade import repair_jobs
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.setup import reloading
from polity_cli.system import systemd


@click.command(
    cls=Command,
    short_help="Switch to the installed version without stopping services.",
    exits=(2, 3, 8, 130),
    meanings={
        3: "a supervisor could not be replaced, or a job's units could not be rewritten; both keep running",
        8: "you are not root, or systemd is not running",
    },
    example="polity upgrade",
)
def upgrade() -> int:
    """Switch this node to the installed version of polity, without stopping services.

    Run this after an upgrade with pip, on one node at a time. The Debian package runs it for you. The
    command reloads the supervisor process of each service, as `polity service reload` does, and then restarts
    `polity agent`. It also brings the units of existing jobs up to date.
    """
    with open_invocation("upgrade", Options()) as invocation:
        invocation.interruption.abort_on_signal()
        if os.geteuid() or not systemd.is_running():
            raise Unfit(
                "`polity upgrade` needs root and systemd",
                hint="if polity.service runs the agent, use sudo. Otherwise run `polity agent --install` as "
                "the agent's user",
            )
        inspection.check_systemd(as_root=True)
        # Reload the supervisors first, so that their extended leases also cover the agent's restart.
        done = list(reloading.reload_all())
        if systemd.find_unit("polity.service") is not None:
            systemd.systemctl("try-restart", "polity.service")
        answer = answer_of(done)
        # The jobs come last, because the previous agent would misread their new units.
        if job_error := repair_jobs():
            if answer.error:
                terminal.print_error(answer.error)
            answer = answer._replace(error=job_error)
        return invocation.report(answer)
