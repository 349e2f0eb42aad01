"""Implements `polity doctor`, which prints the results of the checks in `polity_cli.doctor`."""

import click

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.options import Command, Location, Options, json_option, with_location
from polity_cli.cli.common.terminal import printable
from polity_cli.doctor.checks import run_checks
from polity_cli.doctor.finding import FAIL
from polity_cli.errors import SerfError, Unfit
from polity_cli.system.waits import waiting_for


@click.command(
    cls=Command,
    short_help="Check this node, and suggest how to fix any problems.",
    exits=(2, 7, 8),
    example="polity doctor",
)
@json_option
@with_location
def doctor(as_json: bool, location: Location) -> int:
    """Check this node's configuration, Serf agent, voter, services and jobs, and suggest fixes.

    The command exits with status 0 if no check fails, 7 if the Serf agent has a problem, and 8 for any other
    problem.
    """
    with open_invocation("doctor", Options(as_json=as_json)) as invocation:
        with waiting_for("Serf and the voters to answer the checks"):
            findings = run_checks(location.settings)
        lines = []
        for finding in findings:
            lines.append(f"{finding.level:4}  {finding.check}: {printable(finding.text)}")
            if finding.advice:
                lines.append(f"      {printable(with_same_location(finding.advice))}")
        failed = [finding.check for finding in findings if finding.level == FAIL]
        error = None
        if failed:
            error_class = SerfError if "serf" in failed else Unfit
            error = error_class(
                f"found problems on this node: see the lines marked FAIL ({', '.join(failed)})"
            )
        data = {
            "outcome": "unfit" if failed else "fit",
            "findings": [finding._asdict() for finding in findings],
        }
        return invocation.report(Answer(data, "\n".join(lines), error))
