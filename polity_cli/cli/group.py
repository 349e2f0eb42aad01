"""The group of all commands of `polity`."""

from difflib import get_close_matches
from importlib import import_module

import click

from polity_cli.cli.terminal import write_answer
from polity_cli.errors import BadInput
from polity_cli.version import __version__

COMMANDS = (
    "demo",
    "init",
    "join",
    "run",
    "service",
    "job",
    "status",
    "who",
    "roles",
    "slots",
    "log",
    "drain",
    "undrain",
    "pause",
    "resume",
    "transfer",
    "recall",
    "elect",
    "resign",
    "watch",
    "notify",
    "guard",
    "forget",
    "clear",
    "doctor",
    "voters",
    "found",
    "metrics",
    "agent",
    "serf-config",
    "succeed",
    "dissolve",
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

    # In both cases below, click 8.1 would print the help and exit with 0, which means yes.

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and not ctx.resilient_parsing:
            click.echo(ctx.get_help(), err=True)
            ctx.exit(BadInput.exit_code)
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in COMMANDS and not ctx.resilient_parsing:
            guess = "".join(f" Did you mean {name!r}?" for name in get_close_matches(args[0], COMMANDS, 1))
            ctx.fail(f"No such command {args[0]!r}.{guess}")
        return super().resolve_command(ctx, args)


def _print_version(ctx: click.Context, _: click.Parameter, wanted: bool) -> None:
    if wanted:
        ctx.exit(0 if write_answer(f"polity {__version__}") else 1)


@click.group(
    cls=LazyGroup,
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
    """Run a job or a service on one node of a Serf cluster.

    Start the same line on every node. A quorum of voters gives the role, such as `backup` or `web`, to one
    node, and only that node runs the command.

    \b
    A job, once each night (in the crontab):
      polity run backup --slot '0 3 * * *' -- run-backup
    A service, which another node takes over if its node dies:
      polity run web --wait --lease 3 -- run-web

    To try both on this machine, run `polity demo`. To set up a cluster, run `polity init` on the first node
    and `polity join ADDRESS` on the others. `polity COMMAND --help` lists a command's options and exit codes.
    """
