"""Makes sure that cron restarts a detached agent as the same voter, although it lacks the shell's variables.

The state directory is recorded, and becomes the default (`core/config/agent_records.py`). Where a default is
not enough, the start is refused, because agents without their votes would bootstrap a second cluster.
"""

import os
import pwd
from collections.abc import Callable
from contextlib import suppress

from polity_cli.core.config.agent_records import (
    INSTALLED,
    REDIRECT,
    STATE_DIR,
    has_ledger,
    read_record,
    record_path,
    recorded_state_dir,
    rpc_port,
)
from polity_cli.core.config.environment import standard_state_dir
from polity_cli.core.config.paths import escaped
from polity_cli.core.config.settings import Settings
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.system import files
from polity_cli.system.shell import shell_line


def record_state_dir(settings: Settings, state_dir: str) -> None:
    """Make this directory the default for the agent's namespace and Serf port. Raises OSError."""
    _write(record_path(STATE_DIR, settings.namespace, settings.rpc_addr), os.path.abspath(state_dir))
    if os.geteuid() and state_dir == standard_state_dir({}):
        with suppress(KeyError):  # the shell's HOME has selected the directory, and cron may have another
            home = pwd.getpwuid(os.geteuid()).pw_dir
            if os.access(home, os.W_OK):
                _write(record_path(STATE_DIR, settings.namespace, settings.rpc_addr, home), state_dir)


def record_installation(settings: Settings, command: str) -> None:
    """Record the command that has installed the agent, or "" once it is uninstalled. Raises OSError."""
    _write(record_path(INSTALLED, settings.namespace, settings.rpc_addr), command)


def record_redirect(settings: Settings, load_settings: Callable[..., Settings]) -> None:
    """Record it if only variables select this namespace or Serf agent. Raises OSError."""
    with suppress(BadConfiguration, BadInput):  # then cron starts no agent at all
        in_cron = load_settings(environ={})
        for rpc_addr in (in_cron.rpc_addr, settings.rpc_addr):  # the crontab may supply only the address
            if (in_cron.namespace, rpc_port(rpc_addr)) != (settings.namespace, rpc_port(settings.rpc_addr)):
                _write(
                    record_path(REDIRECT, in_cron.namespace, rpc_addr),
                    f"{settings.namespace} {settings.rpc_addr}",
                )


def redirect_of(namespace: str, rpc_addr: str) -> tuple[str, str]:
    """Return the namespace and address that the user's shell meant instead, or two empty strings.

    A redirect no longer applies once this agent has run.
    """
    if recorded_state_dir(namespace, rpc_addr):
        return "", ""
    meant_namespace, _, meant_addr = read_record(record_path(REDIRECT, namespace, rpc_addr)).partition(" ")
    return meant_namespace, meant_addr


def check_not_redirected(settings: Settings) -> None:
    """Raise BadConfiguration if the user's shell meant another agent, and this one has never run."""
    namespace, rpc_addr = redirect_of(settings.namespace, settings.rpc_addr)
    if namespace:
        path = record_path(REDIRECT, settings.namespace, settings.rpc_addr)
        options = ["--namespace", namespace, "--rpc-addr", rpc_addr]
        raise BadConfiguration(
            f"started no agent in the namespace {settings.namespace} for Serf at {settings.rpc_addr}, "
            f"because it could bootstrap a second cluster: your shell's variables selected "
            f"{namespace} at {rpc_addr}",
            hint=f"run `polity agent --install {shell_line(options)}`. If you want both agents, "
            f"delete {path} instead",
        )


def check_keeps_votes(settings: Settings, previous: str) -> None:
    """Raise BadConfiguration if the agent would start without the ledger in its `previous` directory."""
    if not has_ledger(previous, settings.namespace) or has_ledger(settings.state_dir, settings.namespace):
        return
    ledgers = os.path.join(previous, f"{escaped(settings.namespace)}@*")
    raise BadConfiguration(
        f"started no agent in {settings.state_dir}, because this node's votes are in {previous}",
        hint=f"run `polity agent --install {shell_line(['--state-dir', previous])}`. To change the "
        f"directory instead, stop the agent, move {ledgers} there, and repeat this command",
    )


def _write(path: str, line: str) -> None:
    if read_record(path) != line:
        files.make_private_folder(os.path.dirname(path))
        files.replace(path, os.fsencode(f"{line}\n"), 0o600)
