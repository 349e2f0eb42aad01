"""`polity service supervise`, the command of the unit that `polity service add` writes."""

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import (
    Location,
    with_location,
)
from polity_cli.cli.services.options import with_tie
from polity_cli.run.job import Job
from polity_cli.units.definition import Definition
from polity_cli.units.supervisor import program


@click.command(hidden=True)
@with_tie
@with_location
def supervise(job: Job, definition: Definition, location: Location) -> int:
    """Stand by and work for one tie. The units that start this outlive upgrades, so its options stay."""
    terminal.log_to_terminal(prefix="")
    terminal.never_wait_for_stderr()
    program.supervise(job, definition, location.settings)
    return 0
