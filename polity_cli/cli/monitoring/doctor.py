"""Implements `polity doctor`, which prints the results of the checks in `polity_cli.doctor`."""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache

import click

from polity_cli.agent.install.restart_check import check_restart
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.cli.common.invocation import open_invocation
from polity_cli.cli.common.new_node import first_steps, is_new_node
from polity_cli.cli.common.options import Command, Location, Options, json_option, with_location
from polity_cli.cli.common.terminal import printable
from polity_cli.doctor.checks import run_checks
from polity_cli.doctor.configuration import check_ignored_settings
from polity_cli.doctor.finding import FAIL, Finding
from polity_cli.doctor.text import label_of, labels_at, verdict
from polity_cli.errors import BadConfiguration, BadInput, SerfError, Unfit
from polity_cli.system.waits import waiting_for


@click.command(
    cls=Command,
    short_help="Check this node, and suggest how to fix any problems.",
    exits=(2, 7, 8, 130),
    example="polity doctor",
)
@json_option
@with_location
def doctor(as_json: bool, location: Location) -> int:
    """Check this node's configuration, Serf agent, voter, services and jobs, and suggest fixes.

    The command exits with status 0 if no check fails, 7 if the Serf agent has a problem, and 8 for any other
    problem.
    """
    with open_invocation("doctor", Options(as_json=as_json, location=location)) as invocation:
        load = cache(location.settings)  # a pipe can be read only once
        with waiting_for("Serf and the voters to answer the checks"):
            findings = [*run_checks(load), *check_ignored_settings(location.config)]
            with suppress(BadConfiguration, BadInput):  # the first check reports it
                findings += check_restart(load())
        failed = [finding.check for finding in findings if finding.level == FAIL]
        shown = [finding for finding in findings if finding.applies]
        error = None
        if failed:
            error_class = SerfError if "serf" in failed else Unfit
            names = ", ".join(failed if as_json else labels_at(FAIL, findings))
            error = error_class(f"found problems on this node: see the lines marked FAIL ({names})")
        lines = [*_lines(shown), ""]
        if "serf" in failed and not as_json and is_new_node(load()):
            lines.append(f"{first_steps()}.")
        lines.append(verdict(shown))
        data = {"outcome": "unfit" if failed else "fit", "findings": [finding.data() for finding in findings]}
        # On a terminal, the error would only repeat the verdict.
        is_verdict_seen = not as_json and os.isatty(1)
        return invocation.report(Answer(data, "\n".join(lines), error), is_error_shown=is_verdict_seen)


def _lines(findings: Iterable[Finding]) -> Iterator[str]:
    for finding in findings:
        yield f"{finding.level:4}  {label_of(finding)}: {printable(finding.text)}"
        if finding.advice:
            yield f"      {printable(with_same_location(finding.advice))}"
