"""The options that `polity run` and `polity service add` share."""

import re
import shlex
from collections.abc import Callable
from contextlib import suppress
from itertools import groupby
from os.path import basename
from warnings import catch_warnings

import click
from click.core import ParameterSource

from polity_cli.cli import terminal
from polity_cli.cli.options import Function, SecondsRange, add_options, seconds_option
from polity_cli.errors import BadInput
from polity_cli.run.job import HealthCheck

_LONG_FLAGS = {"--full": "f", "--exact": "x"}
_DOCKER = HealthCheck("")


def whole_seconds(_: click.Context, __: click.Parameter, value: float | None) -> int | None:
    if value is not None and value % 1:
        raise click.BadParameter("voters count a lease in whole seconds: give 2 or 3, not 2.5")
    return None if value is None else int(value)


def health_options(work: str, consequence: str) -> Callable[[Function], Function]:
    """Add the options of a health check. The help names the `work`, and the `consequence` of its stop."""
    return lambda function: add_options(
        function,
        click.option(
            "--health-cmd",
            metavar="'COMMAND'",
            help=f"A shell command that checks the health of {work}. Exit code 0 means healthy.",
        ),
        seconds_option("--health-interval", _DOCKER.interval_s, "The pause before each health check."),
        seconds_option("--health-timeout", _DOCKER.timeout_s, "A check that takes longer has failed."),
        click.option(
            "--health-retries",
            type=click.IntRange(min=1),
            metavar="N",
            default=_DOCKER.retries,
            show_default=True,
            help=f"Stop {work} after this many failed checks in a row, {consequence}.",
        ),
        click.option(
            "--health-start-period",
            type=SecondsRange(0, 86_400),
            metavar="SECONDS",
            default=_DOCKER.start_period_s,
            show_default=True,
            help="Failures in this time after the start do not count, until a check succeeds.",
        ),
    )


def finds_itself(command: str) -> bool:
    """Return whether a check searches command lines for a pattern that its own text matches."""
    if "grep -v grep" in command:
        return False
    own_line = f"polity --health-cmd {command} --"
    with suppress(ValueError, re.error), catch_warnings(action="ignore"):
        steps = _simple_commands(command)
        has_ps = any(basename(words[0]) == "ps" for words in steps)
        for words in steps:
            if _searches_command_lines(words, has_ps=has_ps) and re.search(_pattern_in(words), own_line):
                return True
    return False


def _simple_commands(line: str) -> list[list[str]]:
    """Split a line of the shell at its operators, and each part into words. Raises ValueError."""
    tokens = shlex.shlex(line, posix=True, punctuation_chars=True)
    tokens.whitespace_split = True
    parts = groupby(tokens, lambda token: not token.strip("();<>|&"))
    return [list(words) for is_operator, words in parts if not is_operator]


def _searches_command_lines(words: list[str], *, has_ps: bool) -> bool:
    """Return whether a command is `pgrep -f`, or a `grep` beside `ps`, and accepts a part of a line."""
    flags = ""
    for word in words:
        if word.startswith("--"):
            flags += _LONG_FLAGS.get(word, "")
        elif word.startswith("-"):
            flags += word
    if "x" in flags:
        return False
    names = set(map(basename, words))
    if names & {"pgrep", "pkill"} and "f" in flags:
        return True
    return has_ps and bool(names & {"grep", "egrep"})


def _pattern_in(words: list[str]) -> str:
    """Return the last word that is neither an option nor a number."""
    for word in reversed(words):
        if not word.startswith("-") and not word.isdigit():
            return word
    return ""


def health_of(
    command: str | None, interval_s: float, timeout_s: float, retries: int, start_period_s: float
) -> HealthCheck | None:
    """The health check that these options ask for. Raises BadInput."""
    hint = "give a command that succeeds while the service works, such as --health-cmd 'curl -fsS localhost'"
    if command is not None:
        if not command.strip():
            raise BadInput("--health-cmd is empty, so it would never fail", hint=hint)
        if finds_itself(command):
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
