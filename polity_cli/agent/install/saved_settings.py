"""Saves the settings that cron lacks, in the configuration file that the user's own cron entries read."""

import json
import os
import re
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from polity_cli.agent.install.command import AgentCommand
from polity_cli.core.config.agent_target import target_at
from polity_cli.core.config.environment import SYSTEM_CONFIG, user_config_path
from polity_cli.core.config.file import read_text
from polity_cli.core.config.settings import VARIABLES, Settings
from polity_cli.errors import BadConfiguration, Unfit
from polity_cli.system import files


class SettingsChange(NamedTuple):
    """The keys to set in the file at `path`, and the token to write to `token_file` unless that is ""."""

    path: str
    values: dict[str, str]
    token_file: str = ""
    token: str = ""


def lacking(command: AgentCommand, wanted: Settings, token_file: str) -> dict[str, str]:
    """Return the settings that the command needs in order to reach the same Serf agent and ledger."""
    values = {}
    if target_at("", command.rpc_addr) != target_at("", wanted.rpc_addr):
        values["rpc_addr"] = wanted.rpc_addr
    if wanted.rpc_auth and _token_of(command) != wanted.rpc_auth:
        values["rpc_auth_file"] = token_file
    # Otherwise the agent's record supplies the directory.
    state_dir = command.explicit("state_dir")
    if state_dir and os.path.realpath(state_dir) != os.path.realpath(wanted.state_dir):
        values["state_dir"] = wanted.state_dir
    return values


def token_file_for(wanted: Settings, in_cron: AgentCommand) -> tuple[str, bool]:
    """Return the file for the RPC token, and whether it still has to be written."""
    is_roots_file = in_cron.own_file == SYSTEM_CONFIG and os.geteuid() == 0
    folder = os.path.dirname(SYSTEM_CONFIG if is_roots_file else user_config_path({}))
    own = os.path.join(folder, f"{wanted.namespace}.rpc-token")
    for path in filter(None, (wanted.rpc_auth_file, in_cron.explicit("rpc_auth_file"), own)):
        is_lasting = os.path.isfile(path) and not path.startswith(("/dev/", "/proc/"))  # not `<(COMMAND)`
        if is_lasting and _token_of(AgentCommand({"rpc_auth_file": path}, {})) == wanted.rpc_auth:
            return os.path.abspath(path), False
    return own, True


def plan_change(in_cron: AgentCommand, values: Mapping[str, str]) -> SettingsChange:
    """Return the change with which cron's commands get these values. Raises BadConfiguration."""
    path, sources = in_cron.own_file, in_cron.saved().sources
    for key in values:
        names = {VARIABLES[key], "SERF_RPC_AUTH"} if key == "rpc_auth_file" else {VARIABLES[key]}
        for name in sorted(names & in_cron.environ.keys()):
            raise BadConfiguration(
                f"nothing was changed, because your crontab sets {name} to another value",
                hint="run `crontab -e` to delete that line, and repeat this command",
            )
        if path != SYSTEM_CONFIG and sources.get(key, path) != path:  # the system's file wins
            raise BadConfiguration(
                f"nothing was changed, because {sources[key]} sets {key} to another value",
                hint=f"have root correct that line. Or, to use only your own file, create {path}, put the "
                f"line POLITY_CONFIG={path} at the top of your crontab, export that variable in your shell, "
                "and repeat this command",
            )
    if values and os.path.exists(path):
        real = os.path.realpath(path)
        if not (os.access(real, os.W_OK) and os.access(os.path.dirname(real), os.W_OK)):
            raise BadConfiguration(
                f"nothing was changed: cron needs {', '.join(values)}, but you cannot write to {path}",
                hint="make that file writable, and repeat this command",
            )
        _edited(path, values)
    return SettingsChange(path, dict(values))


def apply_change(change: SettingsChange) -> None:
    """Write the token, and then the settings that refer to it. Raises Unfit."""
    try:
        if change.token_file:
            files.make_private_folder(os.path.dirname(change.token_file))
            with suppress(FileNotFoundError):
                os.chmod(change.token_file, 0o600)  # the new file inherits the mode
            files.replace(change.token_file, os.fsencode(f"{change.token}\n"), 0o600)
        if change.values:
            path = os.path.realpath(change.path)
            files.make_private_folder(os.path.dirname(path))
            files.replace(path, _edited(path, change.values).encode(), 0o644)
    except OSError as error:
        raise cannot_save(error) from None


def cannot_save(error: OSError) -> Unfit:
    return Unfit(
        f"the agent was not installed, because {error.filename or 'its settings'} cannot be written: "
        f"{error.strerror}",
        hint="check the permissions and the free space (`df -h`), and repeat this command",
    )


def _token_of(command: AgentCommand) -> str | None:
    with suppress(BadConfiguration):
        return command.settings().rpc_auth
    return None


def _line(key: str, value: str) -> str:
    return f"{key} = {json.dumps(value, ensure_ascii=False)}"


def _edited(path: str, values: Mapping[str, str]) -> str:
    """Return the file's text with these top-level keys, and all else as it was. Raises BadConfiguration."""
    old = read_text(path) if os.path.exists(path) else ""
    document = tomllib.loads(old)
    lines = old.split("\n")
    for key, value in reversed(list(values.items())):
        assignments = [n for n, line in enumerate(lines) if re.match(rf"""\s*["']?{key}["']?\s*=""", line)]
        if key in document and assignments:
            lines[assignments[0]] = _line(key, value)
        else:
            lines.insert(0, _line(key, value))  # further down, it could belong to a table
    new = "\n".join(lines)
    with suppress(ValueError):
        if tomllib.loads(new.encode().decode()) == document | dict(values):
            return new
    raise BadConfiguration(
        f"nothing was changed, because polity cannot set {', '.join(values)} in {path}",
        hint="write each setting on one line, and repeat this command",
    )
