"""Defines the top-level `polity` command, its help page, and the lazy loading of subcommands."""

from importlib import import_module
from typing import override
lazy from difflib import get_close_matches

import click

from polity_cli.cli import guesses
from polity_cli.cli.common.terminal import write_answer
from polity_cli.errors import BadInput
from polity_cli.system.manual import manual_page
from polity_cli.version import __version__

SECTIONS = {
    "Leader election": ("agent", "elect", "who", "resign", "transfer", "recall", "leave"),
    "Locks, jobs and services": ("run", "job", "service", "slots"),
    "Monitoring": ("status", "doctor", "roles", "members", "log", "watch", "notify", "metrics"),
    "Maintenance": ("drain", "undrain", "rebalance", "pin", "unpin", "pause", "resume", "clear", "forget"),
    "Setting up": ("demo", "init", "join", "export", "upgrade", "protect", "rotate-key"),
    "Advanced commands": ("voters", "guard", "serf-config", "found", "succeed", "dissolve"),
}
COMMANDS = tuple(name for names in SECTIONS.values() for name in names)
"""The names of all commands, in the order of `polity --help`."""

_FOLDERS = {
    "jobs": ("job",),
    "maintenance": ("drain", "pause", "pin", "rebalance", "resume", "undrain", "unpin", "upgrade"),
    "membership": ("dissolve", "found", "leave", "voters"),
    "monitoring": ("clear", "doctor", "members", "metrics", "notify", "status"),
    "roles": (
        "elect",
        "forget",
        "guard",
        "log",
        "recall",
        "resign",
        "roles",
        "succeed",
        "transfer",
        "watch",
        "who",
    ),
    "runs": ("run", "slots"),
    "services": ("service",),
    "setup": ("agent", "demo", "export", "init", "join", "protect", "rotate_key", "serf_config"),
}
"""The commands in each subpackage. The module and the function are named after the command, with _ for -."""


def _load(name: str) -> click.Command:
    name = name.replace("-", "_")
    subpackage = next(subpackage for subpackage, names in _FOLDERS.items() if name in names)
    command: click.Command = getattr(import_module(f"polity_cli.cli.{subpackage}.{name}"), name)
    return command


class GuessingGroup(click.Group):
    """A group that loads its commands on demand."""

    @override
    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Reject an unknown command, and suggest a similar one. click suggests only loaded commands."""
        names = self.list_commands(ctx)
        if args[0] not in names and not ctx.resilient_parsing:
            guess = "".join(f" Did you mean {name!r}?" for name in get_close_matches(args[0], names, 1))
            ctx.fail(f"No such command {args[0]!r}.{guess}")
        return super().resolve_command(ctx, args)


class LazyGroup(GuessingGroup):
    """Imports only the command that runs. Importing all commands would double the time of `polity elect`."""

    @override
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    @override
    def get_command(self, ctx: click.Context, name: str) -> click.Command | None:
        return _load(name) if name in COMMANDS else None

    @override
    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section, and before the options."""
        width = max(map(len, COMMANDS))
        for title, names in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl(
                    [(name.ljust(width), _load(name).get_short_help_str(80)) for name in names]
                )
        click.Command.format_options(self, ctx, formatter)

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and not ctx.resilient_parsing:  # click would raise the help as an error's message
            click.echo(ctx.get_help(), err=True)
            ctx.exit(BadInput.exit_code)
        return super().parse_args(ctx, args if ctx.resilient_parsing else guesses.interpret(ctx, args))

    @override
    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write_paragraph()
        formatter.write_text("`polity COMMAND --help` explains a command. The manual starts at")
        formatter.write(f"{manual_page('guides/elections.md')}\n")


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
    """Leader election for Serf clusters.

    Install the agent next to Serf on three or more nodes. An election for a role, such as `primary`, then
    succeeds on exactly one node.

    \b
      polity agent --install
      polity elect primary

    polity also has locks, scheduled jobs and highly available services. A lock keeps a command from running
    on two nodes at once. Add a job or service on each node that may run it, and it fails over when a node
    dies.

    \b
      polity run reindex -- run-reindex
      polity job add backup --at '0 3 * * *' -- run-backup
      polity service add nginx
      polity status
    """
