"""Defines the options that several commands share, the exit codes, and the layout of help pages."""

from collections.abc import Callable
from functools import wraps
from typing import Any, NamedTuple, override

import click

from polity_cli.cli.common.hint_location import with_same_location
from polity_cli.cli.common.terminal import say
from polity_cli.core.config.duration import DEFAULT_TIMEOUT_S, seconds
from polity_cli.core.config.paths import expanded
from polity_cli.core.config.settings import Settings, load
from polity_cli.core.consensus.tenure import MAX_SEATS, usable_reason
from polity_cli.core.operations.user_reasons import user_reason
from polity_cli.errors import BadInput

type Function = Callable[..., Any]
"""The callback of a command, which returns the exit code."""


EXIT_CODES = {
    0: "success",
    1: "an unexpected failure, such as a bug in polity",
    2: "invalid usage, such as an unknown option",
    3: "the request was refused, for example because another node holds the role",
    4: "the role is vacant: no node holds it",
    5: "no quorum: too few voters answered. The request will not take effect later, so it is safe to retry",
    6: "outcome unknown: the change may still take effect. Check with `polity who ROLE` or `polity voters`, "
    "or run the command again",
    7: "the Serf agent cannot be reached, or refuses the connection",
    8: "this node or the list of voters has a problem: see `polity doctor`",
    121: "the command exited with status 0, but polity had to stop its unfinished background processes",
    122: "the role was lost, so the command was stopped",
    123: "the command failed its health checks, and was stopped",
    124: "the command reached --max-runtime, and was stopped",
    125: "the command cannot be started: not enough memory or processes",
    126: "the command cannot be started",
    127: "the command was not found",
    130: "interrupted by SIGINT (143 for SIGTERM); stderr reports what may have changed",
}


class Location(NamedTuple):
    """The options that select the Serf agent, the ledger and the namespace. None means not given."""

    rpc_addr: str | None = None
    rpc_auth_file: str | None = None
    state_dir: str | None = None
    namespace: str | None = None
    config: str | None = None

    def args(self) -> tuple[str, ...]:
        """Return the given options as command line arguments for another `polity` process."""
        given = [(f"--{name.replace('_', '-')}", value) for name, value in self._asdict().items()]
        return tuple(word for name, value in given if value is not None for word in (name, value))

    def settings(self) -> Settings:
        """Load the settings from these options, the environment and the configuration file."""
        return load(**self._asdict())


class Options(NamedTuple):
    """The options of every command that runs operations on the cluster."""

    timeout: float = DEFAULT_TIMEOUT_S
    wait: bool = False
    as_json: bool = False
    verbose: bool = False
    location: Location = Location()
    has_timeout: bool = False
    """Whether the user has set `timeout`."""


class Command(click.Command):
    """A command whose help page ends with its exit codes and an example.

    Exit code 0 is always listed. `meanings` overrides the descriptions in EXIT_CODES. If there are too many
    arguments, `explain_extra_arguments` is called with all of them, and returns the error to show.
    """

    def __init__(
        self,
        *args: Any,
        example: str = "",
        exits: tuple[int, ...] = (),
        meanings: dict[int, str] | None = None,
        explain_extra_arguments: Callable[..., BadInput] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **kwargs)
        self.example = example
        self.exits = (0, *exits)
        self.meanings = EXIT_CODES | (meanings or {})
        self._explain_extra_arguments = explain_extra_arguments

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if self._explain_extra_arguments is None or ctx.resilient_parsing:
            return super().parse_args(ctx, args)
        ctx.allow_extra_args = True
        if extra := super().parse_args(ctx, args):
            given = [
                ctx.params[str(param.name)] for param in self.params if isinstance(param, click.Argument)
            ]
            error = self._explain_extra_arguments(*given, *extra)
            error.hint = with_same_location(error.hint)  # the options are no longer known when it is printed
            raise error
        return []

    @override
    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Exit codes"):
            formatter.write_dl([(f"{code:<3}", self.meanings[code]) for code in self.exits])
        formatter.write_paragraph()
        formatter.write("Example:\n")
        for line in self.example.strip("\n").splitlines():
            formatter.write(f"  {line}\n")


class CommandGroup(Command, click.Group):
    """A `Command` with subcommands."""


class Seconds(click.types.FloatParamType):
    """A duration: a number of seconds, or a text such as `30s`, `5m` or `2h`."""

    @override
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return super().convert(seconds(value), param, ctx)
        except ValueError:
            self.fail(
                f"{value!r} is not a duration: use a number of seconds, or a value such as 30s, 5m or 2h",
                param,
                ctx,
            )


class SecondsRange(Seconds, click.FloatRange):
    """A duration within limits, which the help page shows."""


class Percent(click.FloatRange):
    """A percentage, with or without the percent sign."""

    @override
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        number: Any = value.rstrip(" %") if isinstance(value, str) else value
        return super().convert(number, param, ctx)


def above_zero(_: click.Context, __: click.Parameter, value: float | None) -> float | None:
    """Return `value`. Raises BadParameter for 0 or less, for NaN, and for a million seconds or more."""
    if value is not None and not 0 < value < 1e6:
        raise click.BadParameter("must be a number of seconds above 0, such as 15")
    return value


def whole_seconds(_: click.Context, __: click.Parameter, value: float | None) -> int | None:
    if value is not None and value % 1:
        raise click.BadParameter("a lease must be in whole seconds, such as 2 or 3")
    return None if value is None else int(value)


def expand_home_option(_: click.Context, __: click.Parameter, path: str | None) -> str | None:
    """Expand a leading `~`, which no shell does in `--option=~/FILE`."""
    return None if path is None else expanded(path)


def seconds_option(name: str, default: float, text: str) -> Callable[[Function], Function]:
    """Return an option for a duration of up to a day."""
    return click.option(
        name,
        type=SecondsRange(0, 86_400, min_open=True),
        default=default,
        show_default=True,
        metavar="SECONDS",
        help=text,
    )


def _usable_reason(context: click.Context, _: click.Parameter, value: str) -> str:
    """Return the reason to store, and print a note if it was too long or had several lines."""
    usable = usable_reason(value)
    if usable != value:
        say(f"polity: the reason is shortened to one line of 100 bytes: {usable}")
    if not usable or context.params.get("released"):  # `resign --released` carries a cause from polity itself
        return usable
    return user_reason(usable)


reason_option = click.option(
    "--reason",
    metavar="TEXT",
    default="",
    callback=_usable_reason,
    help="Record a reason of up to 100 bytes, which `polity log` shows.",
)
max_option = click.option(
    "--max",
    "seats",
    type=click.IntRange(1, MAX_SEATS),
    metavar="N",
    default=1,
    show_default=True,
    help="Allow up to N holders at once. Each holds one seat, named ROLE, ROLE#2 and so on.",
)
holder_option = click.option("--holder", metavar="NAME", help="Act only if the node NAME holds the role.")
term_option = click.option(
    "--term", type=click.IntRange(min=1), metavar="N", help="Act only if the role is in this term."
)
cached_option = click.option(
    "--cached",
    is_flag=True,
    help="Use this node's own records, which may be out of date, instead of asking the voters.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print one JSON object on stdout.")

_SERF_OPTIONS = (
    click.option(
        "--rpc-addr",
        metavar="HOST:PORT",
        help="The RPC address of the Serf agent [default: $SERF_RPC_ADDR, or 127.0.0.1:7373].",
    ),
    click.option(
        "--rpc-auth-file",
        metavar="FILE",
        help="Read Serf's RPC token from FILE [default: $POLITY_RPC_AUTH_FILE].",
    ),
)
_LEDGER_OPTIONS = (
    click.option(
        "--state-dir",
        metavar="DIR",
        help="The directory for this node's ledger, the file that stores its votes [default: "
        "$POLITY_STATE_DIR, or ~/.local/state/polity, or /var/lib/polity for root].",
    ),
    click.option(
        "--namespace",
        metavar="NAME",
        help="Select one of several independent polity clusters that share a Serf cluster [default: "
        "$POLITY_NAMESPACE, or polity].",
    ),
    click.option(
        "--config",
        metavar="FILE",
        help="The configuration file [default: $POLITY_CONFIG, or else /etc/polity/polity.toml and "
        "~/.config/polity/polity.toml].",
    ),
)


def with_location(function: Function) -> Callable[..., Any]:
    """Add the options of `Location`, passed as one argument `location`."""

    @wraps(function)
    def wrapped(**given: Any) -> Any:
        location = _pop_location(given)
        return function(location=location, **given)

    return add_options(wrapped, *_SERF_OPTIONS, *_LEDGER_OPTIONS)


def with_options(
    function: Function | None = None,
    *,
    timeout: float = DEFAULT_TIMEOUT_S,
    wait: str = "If too few voters answer, retry until --timeout.",
    has_json: bool = True,
) -> Callable[..., Any]:
    """Add the options of `Options`, passed as one argument `options`.

    `timeout` is the default of --timeout, and `wait` the help text of --wait.
    """
    if function is None:
        return lambda function: with_options(function, timeout=timeout, wait=wait, has_json=has_json)

    @wraps(function)
    def wrapped(*, timeout: float, wait: bool, verbose: bool, as_json: bool = False, **given: Any) -> Any:
        source = click.get_current_context().get_parameter_source("timeout")
        has_timeout = source is not click.core.ParameterSource.DEFAULT
        options = Options(timeout, wait, as_json, verbose, _pop_location(given), has_timeout)
        return function(options=options, **given)

    return add_options(
        wrapped,
        click.option(
            "--timeout",
            metavar="SECONDS",
            type=Seconds(),
            default=timeout,
            show_default=True,
            callback=above_zero,
            help="Give up after this time.",
        ),
        click.option("--wait", is_flag=True, help=wait),
        *([json_option] if has_json else []),
        click.option("-v", "--verbose", is_flag=True, help="Show each message and each voter's answer."),
        *_SERF_OPTIONS,
        *_LEDGER_OPTIONS,
    )


def _pop_location(given: dict[str, Any]) -> Location:
    return Location(**{name: given.pop(name, None) for name in Location._fields})


def add_options(function: Function, *options: Callable[[Function], Function]) -> Function:
    """Add options in the order in which the help page lists them."""
    for option in reversed(options):
        function = option(function)
    return function
