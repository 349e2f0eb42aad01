"""The shell command with which Serf starts `polity-hook` as its event handler."""

import os
import shlex
import shutil
import sys

from polity_cli.config.settings import DEFAULT_RPC_ADDR, Settings
from polity_cli.errors import BadConfiguration


def hook_path() -> str | None:
    """Return the absolute path of polity-hook: next to this interpreter, else in the PATH, else None."""
    beside = os.path.join(os.path.dirname(os.path.abspath(sys.executable)), "polity-hook")
    found = beside if os.access(beside, os.X_OK) else shutil.which("polity-hook")
    return None if found is None else os.path.abspath(found)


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
