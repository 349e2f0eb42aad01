"""Warns if a detached agent would restart with other settings.

An agent in another state directory has none of the node's votes. If all nodes restart that way, they
bootstrap a second cluster, which repeats the terms of the first.
"""

import json
import os
from collections.abc import Callable, Iterator
from contextlib import suppress

from polity_cli.core.config.agent_target import target_at
from polity_cli.core.config.environment import own_config_path
from polity_cli.core.config.paths import is_in_use
from polity_cli.core.config.settings import Settings
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.serf.listener import account_name

_CONFIG_VARIABLES = "POLITY_CONFIG", "XDG_CONFIG_HOME"


def state_dir_warning(settings: Settings, agent_log: str | None, uid: int | None) -> BadConfiguration | None:
    """Warn if the agent with this log file and user has another state directory than these settings."""
    if agent_log is None:
        return None
    running = os.path.dirname(agent_log)
    if _is_same_directory(running, settings.state_dir):
        return None
    if uid is not None and uid != os.geteuid():
        # Saving that directory would not help: this user cannot write to it, or would leave root's files.
        owner, me = (account_name(user) or f"user {user}" for user in (uid, os.geteuid()))
        return BadConfiguration(
            f"the agent runs as {owner} and has its votes in {running}, but this command would restart it as "
            f"{me}, without them",
            hint=f"start the agent only as {owner}, also from cron. To run it as {me} instead, repeat this "
            "command without --detach, which shows how to move the votes",
        )
    hint = _save_hint("state_dir", running, settings)
    if is_in_use(settings.state_dir):  # the user may be going back to it, as `cron_warnings` suggests
        hint = (
            f"{settings.state_dir} already has votes. If the agent was started in {running} by mistake, "
            f"just restart it in {settings.state_dir}. Otherwise, {hint}"
        )
    return BadConfiguration(
        f"the agent's state directory is {running}, but this command would restart it in "
        f"{settings.state_dir}, without its votes",
        hint=f"{hint}. Always start the agent as the same user, and without a different --state-dir or "
        "POLITY_STATE_DIR",
    )


def cron_warnings(settings: Settings, load_settings: Callable[..., Settings]) -> Iterator[BadConfiguration]:
    """Warn about the settings that `load_settings` takes from variables, which cron does not inherit."""
    try:
        in_cron = load_settings(environ={})
        cron_target = target_at(settings.namespace, in_cron.rpc_addr)
    except (BadConfiguration, BadInput) as error:
        yield BadConfiguration(
            f"without your shell's variables, cron cannot start the agent: {error}", hint=error.hint
        )
        return

    if not _is_same_directory(settings.state_dir, in_cron.state_dir):
        hint = _save_hint("state_dir", os.path.abspath(settings.state_dir), in_cron)
        if is_in_use(in_cron.state_dir):
            hint = (
                f"{in_cron.state_dir} already has votes. If the agent ran there before, stop it now, and "
                f"start it without the variable. Otherwise, {hint}"
            )
        effect = f"in {in_cron.state_dir}, without its votes"
        yield _warning(effect, hint, "POLITY_STATE_DIR", "XDG_STATE_HOME")
    if cron_target != target_at(settings.namespace, settings.rpc_addr):
        hint = _save_hint("rpc_addr", settings.rpc_addr, in_cron)
        yield _warning(f"for Serf at {in_cron.rpc_addr}", hint, "SERF_RPC_ADDR")
    if in_cron.namespace != settings.namespace:
        # The setting would also redirect the cron lines of another cluster on this node.
        hint = (
            f"add --namespace {settings.namespace} to this command and to its cron lines. Or, if this user "
            f"needs no other namespace, {_save_hint('namespace', settings.namespace, in_cron)}"
        )
        yield _warning(f"in the namespace {in_cron.namespace}", hint, "POLITY_NAMESPACE")
    if settings.rpc_auth and in_cron.rpc_auth != settings.rpc_auth:
        hint = f"save the token in a private file, and {_save_hint('rpc_auth_file', 'FILE', in_cron)}"
        yield _warning("without Serf's RPC token", hint, "SERF_RPC_AUTH", "POLITY_RPC_AUTH_FILE")


def _warning(effect: str, hint: str, *variables: str) -> BadConfiguration:
    names = " or ".join(filter(os.environ.get, (*variables, *_CONFIG_VARIABLES)))
    return BadConfiguration(f"cron does not inherit {names}, so it would start the agent {effect}", hint=hint)


def _save_hint(key: str, value: str, settings: Settings) -> str:
    line = f"`{key} = {json.dumps(value, ensure_ascii=False)}`"
    path = settings.sources.get(key) or own_config_path(settings.config_files, {})
    if not os.path.exists(path):
        return f"add the line {line} at the top of ~/.config/polity/polity.toml (create it if necessary)"
    as_root = "" if os.access(path, os.W_OK) else "as root, "
    if key in settings.sources:  # a second line with that key would make the file invalid
        return f"{as_root}change the line for {key} to {line} in {path}"
    return f"{as_root}add the line {line} at the top of {path}"


def _is_same_directory(first: str, second: str) -> bool:
    # Equal names need no access to the disk. If that hangs, cron's commands would pile up.
    if os.path.abspath(first) == os.path.abspath(second):
        return True
    with suppress(OSError):
        return os.path.samefile(first, second)
    return False
