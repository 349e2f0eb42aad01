"""Implements the hidden `polity job upgrade`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import (
    Command,
    Options,
)
from polity_cli.jobs.schedulers.timers import install
from polity_cli.jobs.schedulers.timers.upgrade import repair_jobs


@click.command(cls=Command, hidden=True)
def upgrade() -> int:
    """Repair the stored units of this node's jobs. The Debian package runs this part of `polity upgrade`."""
    with open_invocation("job upgrade", Options()) as invocation:
        install.check_root()
        return invocation.report(Answer({}, error=repair_jobs()))
