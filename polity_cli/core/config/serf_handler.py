"""Builds the shell command with which Serf starts `polity-hook` as its event handler."""

import os
import shlex
import shutil
import stat
from pathlib import Path

from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, Settings
from polity_cli.errors import BadConfiguration
from polity_cli.serf.listener import account_name
from polity_cli.system.programs import script_folder


def hook_path() -> str | None:
    """Return the absolute path of polity-hook: that of this installation, else from the PATH, or None."""
    beside = os.path.join(script_folder(), "polity-hook")
    path = beside if os.access(beside, os.X_OK) else shutil.which("polity-hook")
    return None if path is None else os.path.abspath(path)


def handler_command(settings: Settings) -> str:
    """Return the handler's shell command, with the settings that the hook cannot inherit from Serf.

    The state directory and the namespace are always included: the default directory depends on the user, and
    with both variables the hook need not read the configuration file for each query. The RPC settings are for
    the processes that the hook starts, which connect to the Serf agent. Raises BadConfiguration if
    polity-hook is not installed.
    """
    path = hook_path()
    if path is None:
        raise BadConfiguration(
            "polity-hook is not installed next to this program or in the PATH",
            hint="install the package with pip or pipx, which install polity-hook too",
        )
    variables = {
        "POLITY_STATE_DIR": os.path.abspath(settings.state_dir),
        "POLITY_NAMESPACE": settings.namespace,
    }
    if settings.rpc_addr != DEFAULT_RPC_ADDR:
        variables["SERF_RPC_ADDR"] = settings.rpc_addr
    if settings.rpc_auth_file:
        variables["POLITY_RPC_AUTH_FILE"] = os.path.abspath(settings.rpc_auth_file)
    assignments = [f"{name}={shlex.quote(value)}" for name, value in variables.items()]
    return " ".join([*assignments, shlex.quote(path)])


def state_dir_obstacle(settings: Settings, serf_uid: int | None) -> str:
    """Return why a hook that runs as this user cannot write the state directory, and the fix; or ""."""
    folder = Path(os.path.abspath(settings.state_dir))
    info = next(path for path in (folder, *folder.parents) if os.path.exists(path)).stat()
    if not serf_uid or info.st_uid == serf_uid or info.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        return ""
    user = account_name(serf_uid) or str(serf_uid)
    fix = shlex.join(["install", "-d", "-o", user, str(folder)])
    return f"polity-hook runs as Serf's user {user}, who cannot write to {folder}: as root, run `{fix}`"
