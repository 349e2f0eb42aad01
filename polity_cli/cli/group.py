"""The group of all commands of `polity`."""

from importlib import import_module

import click

from polity_cli.cli.terminal import write_answer
from polity_cli.version import __version__

COMMANDS = (
    "init",
    "join",
    "found",
    "elect",
    "recall",
    "resign",
    "transfer",
    "run",
    "who",
    "roles",
    "forget",
    "log",
    "slots",
    "watch",
    "voters",
    "metrics",
    "guard",
    "dissolve",
    "agent",
    "succeed",
    "serf-config",
    "doctor",
    "demo",
)
"""In the order of `polity --help`. Each is a function of that name in a module of that name, with _ for -."""


class LazyGroup(click.Group):
    """Imports only the command that runs. Importing all commands would double the time of `polity elect`."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, name: str) -> click.Command | None:
        if name not in COMMANDS:
            return None
        name = name.replace("-", "_")
        command: click.Command = getattr(import_module(f"polity_cli.cli.{name}"), name)
        return command


def _print_version(ctx: click.Context, _: click.Parameter, wanted: bool) -> None:
    if wanted:
        ctx.exit(0 if write_answer(f"polity {__version__}") else 1)


@click.group(
    cls=LazyGroup,
    commands=[click.Command(name) for name in COMMANDS],  # placeholders, for click's "Did you mean"
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_print_version,
    help="Show the version and exit.",
)
def cli() -> None:
    """Elect one node into a role over HashiCorp Serf, with strong consensus.

    A role is held until it is recalled. Exit codes: 0 yes, 3 no (another node holds it), 4 vacant,
    5 no quorum (retry freely), 6 unknown (ask `polity who ROLE`), 7 no Serf agent, 8 this node or the
    electorate is not fit, 2 usage, 1 a bug, 130 and 143 interrupted.

    \b
    Example:
      polity elect backup && run-backup
    """
