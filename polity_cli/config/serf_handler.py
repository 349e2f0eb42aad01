"""The shell command with which Serf starts `polity-hook` as its event handler."""

import os
import shlex
import shutil
import sys

from polity_cli.config.settings import DEFAULT_RPC_ADDR, Settings
from polity_cli.errors import BadConfiguration


def hook_path() -> str | None:
    """The absolute path of polity-hook: beside this interpreter, else the first in the PATH, else None."""
    beside = os.path.join(os.path.dirname(os.path.abspath(sys.executable)), "polity-hook")
    found = beside if os.access(beside, os.X_OK) else shutil.which("polity-hook")
    return None if found is None else os.path.abspath(found)


def handler_command(settings: Settings) -> str:
    """The handler's shell command, with the settings that it cannot take from its environment.

    State directory and namespace are always included: the default directory depends on the user, and with
    both the hook need not read the configuration file for each query. The others are for the processes that
    the hook starts, which talk to the agent. Raises BadConfiguration if polity-hook is not installed.
    """
    path = hook_path()
    if path is None:
        raise BadConfiguration(
            "polity-hook is not installed beside this program, nor in the PATH",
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
    words = [f"{name}={shlex.quote(value)}" for name, value in variables.items()]
    return " ".join([*words, shlex.quote(path)])
