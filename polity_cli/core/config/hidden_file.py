"""Reports a user's configuration file that is ignored because the system's file exists.

Root can create that file at any time, and the Debian package does, without the user's knowledge.
"""

import os
from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.core.config.environment import SYSTEM_CONFIG, user_config_path, variable
from polity_cli.core.config.file import read_config
from polity_cli.core.consensus.shell import shell_word
from polity_cli.errors import BadConfiguration, NoQuorum, PolityError, SerfError, Unfit
from polity_cli.hints import LOCATION_VARIABLES

# By exit code, because the error of a detached agent reaches the command without its class.
_POSSIBLE_CAUSES = {
    SerfError.exit_code: {"rpc_addr", "rpc_auth_file", "rpc_user"},
    NoQuorum.exit_code: {"rpc_addr", "namespace", "[direct]"},
    Unfit.exit_code: {"rpc_addr", "namespace", "state_dir"},
}


class HiddenFile(NamedTuple):
    """An ignored file. `settings` are its keys and tables that the system's file lacks or sets otherwise."""

    path: str
    settings: tuple[str, ...]

    @property
    def text(self) -> str:
        settings = f", which sets {', '.join(self.settings)}" if self.settings else ""
        return f"because {SYSTEM_CONFIG} exists, polity ignores {self.path}{settings}"

    @property
    def hint(self) -> str:
        # Moving the settings the other way would break relative paths, and give root this user's state_dir.
        return (
            f"to use your file, set POLITY_CONFIG={shell_word(self.path)} in your shell and crontab. Or, if "
            f"no other user needs {SYSTEM_CONFIG}, move its settings to your file and have root delete it"
        )


def find_hidden_file(config: str | None = None) -> HiddenFile | None:
    """Return this user's file if it is ignored, and that makes a difference. `config` is `--config`."""
    if config or variable(os.environ, "POLITY_CONFIG") or not os.path.exists(SYSTEM_CONFIG):
        return None
    path = user_config_path(os.environ)
    if not os.path.isfile(path) or os.path.realpath(path) == os.path.realpath(SYSTEM_CONFIG):
        return None
    own = _settings_in(path)
    if own is None:
        return HiddenFile(path, ())
    in_use = _settings_in(SYSTEM_CONFIG) or {}
    ignored = tuple(name for name, value in own.items() if in_use.get(name) != value)
    return HiddenFile(path, ignored) if ignored else None


def note_hidden_file(error: BaseException | None, **options: str | None) -> None:
    """Add a note to an error that an ignored setting may have caused. `options` are those of `load`."""
    if not isinstance(error, PolityError) or error.exit_code not in _POSSIBLE_CAUSES:
        return
    hidden = find_hidden_file(options.get("config"))
    if hidden is None:
        return
    causes = _POSSIBLE_CAUSES[error.exit_code].intersection(hidden.settings) - _overridden(options)
    note = f"{hidden.text}; {hidden.hint}"
    if (causes or isinstance(error, BadConfiguration)) and note not in getattr(error, "__notes__", ()):
        error.add_note(note)


def _overridden(options: Mapping[str, str | None]) -> set[str]:
    return {key for key, name in LOCATION_VARIABLES.items() if options.get(key) or variable(os.environ, name)}


def _settings_in(path: str) -> dict[str, object] | None:
    """Return the keys and tables of a file, or None if it is invalid or unreadable."""
    try:
        values, tables = read_config(path)
    except BadConfiguration:
        return None
    tables_by_header: dict[str, object] = {
        f"[roles.{role}]": table for role, table in tables.pop("roles", {}).items()
    }
    tables_by_header |= {f"[{name}]": table for name, table in tables.items()}
    return {**values, **tables_by_header}
