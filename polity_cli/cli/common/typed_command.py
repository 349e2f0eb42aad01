"""Rebuilds the command that the user has typed, so that a hint can offer it with more options."""

from collections.abc import Sequence
from typing import NamedTuple, override

import click
from click.core import ParameterSource

from polity_cli.system.shell import shell_line


class TypedOption(NamedTuple):
    """An option of the command line. `value` is None for a flag."""

    name: str
    value: str | None = None

    @override
    def __str__(self) -> str:
        if self.value is None:
            return self.name
        return f"{self.name}{'=' if self.value.startswith('-') else ' '}{shell_line([self.value])}"


def typed_options() -> list[TypedOption]:
    """Return the options of the running command, with one entry for each value of a repeated one."""
    context = click.get_current_context()
    options = []
    for param in context.command.params:
        if not isinstance(param, click.Option) or param.name not in context.params:
            continue
        if context.get_parameter_source(param.name) is not ParameterSource.COMMANDLINE:
            continue
        value = context.params[param.name]
        name = max(param.opts, key=len)
        if param.is_flag:
            options.append(TypedOption(name if value else param.secondary_opts[0]))
        else:
            options += [TypedOption(name, _text_of(each)) for each in (value if param.multiple else [value])]
    return options


def command_line(command: str, names: Sequence[str], options: Sequence[str], argv: Sequence[str] = ()) -> str:
    """Return a `polity` command for a shell. `options` are already quoted."""
    if any(name.startswith("-") for name in names):
        names, argv = (), [*names, *argv]
    parts = ["polity", command, shell_line(names), *options, shell_line(["--", *argv] if argv else [])]
    return " ".join(filter(None, parts))


def _text_of(value: object) -> str:
    return f"{value:.10g}" if isinstance(value, float) else str(value)
