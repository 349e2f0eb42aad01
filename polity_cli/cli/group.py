"""The commands of `polity`; each is imported when it is asked for."""

from importlib import import_module

import click

from polity_cli.cli.terminal import write_answer
from polity_cli.version import __version__

# In the order of `polity --help`: the module and the name of each command.
COMMANDS = {
    "found": ("polity_cli.cli.found", "found"),
    "elect": ("polity_cli.cli.elect", "elect"),
    "recall": ("polity_cli.cli.recall", "recall"),
    "resign": ("polity_cli.cli.resign", "resign"),
    "transfer": ("polity_cli.cli.transfer", "transfer"),
    "run": ("polity_cli.cli.run", "run"),
    "who": ("polity_cli.cli.who", "who"),
    "roles": ("polity_cli.cli.roles", "roles"),
    "forget": ("polity_cli.cli.forget", "forget"),
    "log": ("polity_cli.cli.log", "log"),
    "slots": ("polity_cli.cli.slots", "slots"),
    "watch": ("polity_cli.cli.watch", "watch"),
    "voters": ("polity_cli.cli.voters", "voters"),
    "metrics": ("polity_cli.cli.metrics", "metrics"),
    "guard": ("polity_cli.cli.guard", "guard"),
    "dissolve": ("polity_cli.cli.dissolve", "dissolve"),
    "agent": ("polity_cli.cli.agent", "agent"),
    "succeed": ("polity_cli.cli.succeed", "succeed"),
    "serf-config": ("polity_cli.cli.serf_config", "serf_config"),
    "doctor": ("polity_cli.cli.doctor", "doctor"),
    "demo": ("polity_cli.cli.demo", "demo"),
}


class LazyGroup(click.Group):
    """A group that imports a command when it is asked for."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, name: str) -> click.Command | None:
        if name not in COMMANDS:
            return None

        module, attribute = COMMANDS[name]
        command: click.Command = getattr(import_module(module), attribute)
        return command


def _print_version(ctx: click.Context, _: click.Parameter, wanted: bool) -> None:
    if wanted:
        ctx.exit(0 if write_answer(f"polity {__version__}") else 1)


@click.group(
    cls=LazyGroup,
    commands=[click.Command(name) for name in COMMANDS],  # of which click suggests one for a misspelt name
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
