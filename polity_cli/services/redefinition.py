"""Compares the definition that a repeated `add` would store with the current one, for services and jobs.

`add` stores a whole definition, but someone who changes one thing may type only that. An option that the
command omits therefore must not change, unless --replace says that the command is complete.
"""

from collections.abc import Container, Iterator, Mapping
from typing import NamedTuple, override

from polity_cli.core.config.settings import load
from polity_cli.errors import BadInput, PolityError
from polity_cli.system.shell import shell_line

_LOCATION_SETTINGS = frozendict(
    rpc_addr="rpc_addr",
    rpc_auth_file="rpc_auth_file",
    state_dir="state_dir",
    namespace="namespace",
    config="config_files",
)
"""For each option that selects the cluster, the field of `Settings` that shows its effect."""


class StoredOption(NamedTuple):
    """One option of a definition.

    `shown` is the option's value as text that anybody may see, and is empty for a flag. `effect` is equal for
    two values that have the same effect, and is None for one that has the same effect as no option.
    """

    name: str
    shown: str
    effect: object

    @staticmethod
    def of(name: str, *values: str, effect: object) -> StoredOption:
        return StoredOption(name, shell_line(values), effect)

    @override
    def __str__(self) -> str:
        if not self.shown:
            return self.name
        return f"{self.name}{'=' if self.shown.startswith('-') else ' '}{self.shown}"


class StoredOptions(NamedTuple):
    """The options of a definition, in the form in which they are compared.

    `single` has the options by name. `items` has those of which each value counts separately, by the option's
    name and what identifies the value. `arguments` is the text of the units or the command. `location` has
    the options that select the cluster, whose defaults come from this machine's configuration.
    """

    single: Mapping[str, StoredOption]
    items: Mapping[tuple[str, str], StoredOption]
    arguments: StoredOption
    location: Mapping[str, str]


def omitted_options(old: StoredOptions, new: StoredOptions, given: Container[str]) -> list[StoredOption]:
    """Return the old options whose effect would change only because the command does not have them.

    `given` has the names of the options that the command sets.
    """
    omitted = [option for key, option in old.items.items() if key not in new.items]
    for name, option in old.single.items():
        new_effect = new.single[name].effect if name in new.single else None
        if name not in given and option.effect != new_effect:
            omitted.append(option)
    for key, option in _location_options(old).items():
        if key not in new.location and _setting(old, key) != _setting(new, key):
            omitted.append(option)
    return omitted


def omission_error(
    role: str, omitted: list[StoredOption], complete_command: str, cause: str = ""
) -> BadInput:
    """Return the refusal of a command that has these `omitted_options`. `cause` ends its message."""
    them = "it" if len(omitted) == 1 else "them"
    return BadInput(
        f"nothing was changed, because this command omits {', '.join(map(str, omitted))}, which {role} has "
        f"on this node{cause}",
        hint=f"to keep {them}, run {complete_command}. To drop {them}, repeat your command with --replace",
    )


def differences(old: StoredOptions, new: StoredOptions) -> list[str]:
    """Return a line for each difference between two definitions, without the values of variables."""
    lines = []
    if old.arguments != new.arguments:
        lines.append(_change(old.arguments, new.arguments))
    lines += _differences(old.single, new.single)
    lines += _differences(old.items, new.items)
    lines += [f"changed the order of {name}" for name in _reordered_options(old, new)]
    lines += _differences(_location_options(old), _location_options(new))
    return lines


def _differences[K](old: Mapping[K, StoredOption], new: Mapping[K, StoredOption]) -> Iterator[str]:
    for key, option in old.items():
        if key not in new:
            yield f"removed {option}"
        elif new[key] != option:
            yield _change(option, new[key])
    for key, option in new.items():
        if key not in old:
            yield f"added {option}"


def _reordered_options(old: StoredOptions, new: StoredOptions) -> Iterator[str]:
    """Yield the options whose common values are in another order, which pairs --ip with --interface."""
    for name in dict.fromkeys(name for name, _ in old.items):
        before = [key for key in old.items if key[0] == name and key in new.items]
        if before != [key for key in new.items if key in before]:
            yield name


def _change(old: StoredOption, new: StoredOption) -> str:
    if old.shown == new.shown:
        return f"changed the value of {new}"
    return f"changed {new.name} from {old.shown or 'none'} to {new.shown or 'none'}"


def _location_options(options: StoredOptions) -> dict[str, StoredOption]:
    return {
        key: StoredOption.of(f"--{key.replace('_', '-')}", value, effect=value)
        for key, value in options.location.items()
    }


def _setting(options: StoredOptions, key: str) -> object:
    """Return the effective value of a location option, for a process without the shell's variables."""
    try:
        settings = load(**options.location, environ={})
    except PolityError:  # a file that the option names may be gone
        return options.location.get(key)
    return getattr(settings, _LOCATION_SETTINGS[key])
