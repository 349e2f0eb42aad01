"""Reads settings from environment variables, and provides their defaults.

The hook imports this module for every Serf query, so it avoids importing the configuration file parsers.
"""

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress

from polity_cli.core.config.agent_records import all_recorded_state_dirs, has_ledger, recorded_state_dir
from polity_cli.core.config.paths import expand_home, expanded
from polity_cli.errors import BadInput
from polity_cli.system.shell import unquoted
lazy from polity_cli.core.config.merge import NODE_KEYS, merge_files

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import pwd

DEFAULT_NAMESPACE = "polity"
SYSTEM_CONFIG = "/etc/polity/polity.toml"
_IN_HOME = ".config/polity/polity.toml"
_NO_HOME = "/nonexistent"
"""The home directory that Debian gives to system users who have no home."""


def load_for_voter(environ: Mapping[str, str] = os.environ) -> tuple[str, str]:
    """Return the state directory and the namespace, the only settings that a voter needs.

    Reads the configuration files only if the environment lacks either setting.
    """
    state_dir = variable(environ, "POLITY_STATE_DIR")
    namespace = variable(environ, "POLITY_NAMESPACE")
    if not state_dir or not namespace:
        # The handler that `polity serf-config` prints sets both variables, so the hook rarely needs tomllib.
        from_file = merge_files(config_paths(None, environ)).values
        namespace = namespace or from_file.get("namespace") or DEFAULT_NAMESPACE
        rpc_addr = variable(environ, "SERF_RPC_ADDR") or from_file.get("rpc_addr")
        state_dir = state_dir or from_file.get("state_dir") or default_state_dir(environ, namespace, rpc_addr)
    return expanded(state_dir), check_namespace(namespace)


def check_namespace(name: str) -> str:
    """Return a valid namespace unchanged. The namespace names polity's Serf queries, user events and tag."""
    if not re.fullmatch(r"[A-Za-z0-9_.-]{1,32}", name):
        raise BadInput(
            f"the namespace {name!r} cannot be used",
            hint="use 1 to 32 letters, digits, '-', '_' or '.', and the same name on every node",
        )
    return name


def variable(environ: Mapping[str, str], name: str) -> str:
    """Return the value of an environment variable, or "" if the variable is unset.

    Environment files may leave quotes and Windows line endings in a value. They are stripped, except from a
    namespace and from the name of an existing file or directory.
    """
    value = environ.get(name, "")
    is_exact = value == unquoted(value) or name == "POLITY_NAMESPACE" or os.path.exists(value)
    return value if is_exact else unquoted(value)


def default_state_dir(environ: Mapping[str, str], namespace: str | None, rpc_addr: str | None) -> str:
    """Return the state directory for a command that selects none. The other arguments may be unset too.

    A shell and cron must find the same ledger, even if only one of them has XDG_STATE_HOME. So the directory
    of the latest agent comes first, and a directory with a ledger outranks one without.
    """
    namespace = namespace or DEFAULT_NAMESPACE
    recorded = recorded_state_dir(namespace, rpc_addr or "")
    standard = standard_state_dir(environ), standard_state_dir({})
    folders = [recorded, *standard] if recorded else [*standard, *all_recorded_state_dirs(namespace)]
    if len(set(folders)) == 1:  # the usual case must not wait for a disk that hangs
        return folders[0]
    return next((folder for folder in folders if has_ledger(folder, namespace)), folders[0])


def standard_state_dir(environ: Mapping[str, str]) -> str:
    """Return the state directory of a user who has never run an agent."""
    if os.geteuid() == 0:
        return "/var/lib/polity"
    home = environ.get("XDG_STATE_HOME") or expand_home("~/.local/state")
    if home.startswith("~"):
        # A user without a home directory can still query the cluster. But a relative path would create a new
        # ledger, and thus another voter, in every directory in which the user runs a command.
        home = _NO_HOME
    return os.path.normpath(os.path.join(home, "polity"))


def config_paths(option: str | None, environ: Mapping[str, str], home: str = "") -> tuple[str, ...]:
    """Return the configuration files to read, with the system's before the user's.

    `option` is `--config`. `home` is the home directory, for the command of another user.
    """
    if named := option or variable(environ, "POLITY_CONFIG"):
        return (expanded(named),)
    own = user_config_path(environ, home)
    if not os.path.exists(SYSTEM_CONFIG):
        return (own,) if os.path.exists(own) else ()
    if not os.path.exists(own) or os.path.samefile(own, SYSTEM_CONFIG):
        return (SYSTEM_CONFIG,)
    return SYSTEM_CONFIG, own


def own_config_path(paths: Sequence[str], environ: Mapping[str, str]) -> str:
    """Return the file to which a user who reads `paths` adds settings. It may not exist yet.

    Raises BadConfiguration.
    """
    is_root = os.geteuid() == 0
    if is_root and SYSTEM_CONFIG in paths and merge_files([SYSTEM_CONFIG]).values.keys() & NODE_KEYS:
        return SYSTEM_CONFIG  # root's own file could not change those keys
    is_named = variable(environ, "POLITY_CONFIG")
    if paths and (paths[-1] != SYSTEM_CONFIG or is_named or is_root):
        return paths[-1]
    return user_config_path(environ)


def root_config_path() -> str:
    """Return the file that root adds to the system's.

    It depends on no variable. Under `sudo -E` they are another user's, whose `only_if` must not run as root,
    and root's commands must agree with its units.
    """
    return os.path.join(_root_home(), _IN_HOME)


def _root_home() -> str:
    with suppress(KeyError):  # a container may have no user database
        return pwd.getpwuid(0).pw_dir or "/root"
    return "/root"


def user_config_path(environ: Mapping[str, str], home: str = "") -> str:
    """Return the path of the user's own configuration file.

    Unless XDG_CONFIG_HOME has such a file, the shell reads the same one as cron, which lacks that variable.
    """
    is_root = home in ("/root", _root_home()) if home else os.geteuid() == 0
    if is_root and os.path.exists(SYSTEM_CONFIG):
        return root_config_path()
    standard = expand_home(f"{home or '~'}/{_IN_HOME}")
    if not environ.get("XDG_CONFIG_HOME"):
        return standard
    path = os.path.join(environ["XDG_CONFIG_HOME"], "polity", "polity.toml")
    return standard if os.path.exists(standard) and not os.path.exists(path) else path
