"""Defines the health check and lease options that `polity run` and `polity service add` share."""

from collections.abc import Callable

import click
from click.core import ParameterSource

from polity_cli.cli.common import terminal
from polity_cli.cli.common.options import Function, SecondsRange, add_options, seconds_option
from polity_cli.errors import BadInput
from polity_cli.roles.run.process.checker import matches_own_command_line
from polity_cli.roles.run.spec import HealthCheck

_DEFAULTS = HealthCheck("")


def health_options(work: str, consequence: str) -> Callable[[Function], Function]:
    """Add the health check options.

    In their help, `work` is what is checked, and `consequence` is what happens after it is stopped.
    """
    return lambda function: add_options(
        function,
        click.option(
            "--health-cmd",
            metavar="'COMMAND'",
            help=f"A shell command that checks the health of {work}. Exit code 0 means healthy.",
        ),
        seconds_option(
            "--health-interval", _DEFAULTS.interval_s, "How long to wait before each health check."
        ),
        seconds_option(
            "--health-timeout",
            _DEFAULTS.timeout_s,
            "Count a health check as failed if it takes longer than this.",
        ),
        click.option(
            "--health-retries",
            type=click.IntRange(min=1),
            metavar="N",
            default=_DEFAULTS.retries,
            show_default=True,
            help=f"Stop {work} after this many failed checks in a row, {consequence}.",
        ),
        click.option(
            "--health-start-period",
            type=SecondsRange(0, 86_400),
            metavar="SECONDS",
            default=_DEFAULTS.start_period_s,
            show_default=True,
            help="Ignore failed checks for this long after the start, or until a check succeeds.",
        ),
    )


def health_of(
    command: str | None, interval_s: float, timeout_s: float, retries: int, start_period_s: float
) -> HealthCheck | None:
    """Return the health check that these options ask for. Raises BadInput."""
    hint = (
        "use a command that succeeds while the service is healthy, such as --health-cmd 'curl -fsS localhost'"
    )
    if command is not None:
        if not command.strip():
            raise BadInput("--health-cmd is empty, so it would never fail", hint=hint)
        if matches_own_command_line(command):
            terminal.say(
                "polity: --health-cmd may never fail: its pattern also matches polity's command line"
            )
            terminal.say("  use `pgrep -x NAME`, or write the pattern as '[n]ame'")
        return HealthCheck(command, interval_s, timeout_s, retries, start_period_s)
    context = click.get_current_context()
    for name in context.params:
        if name.startswith("health_") and context.get_parameter_source(name) is not ParameterSource.DEFAULT:
            raise BadInput(f"--{name.replace('_', '-')} needs --health-cmd", hint=hint)
    return None
