"""Records where a user's agent keeps its votes, in a place that cron's commands find too.

Cron lacks the variables of the user's shell. If it restarted all agents in an empty directory after a power
cut, they would bootstrap a second cluster. A setting would not prevent that, because the shell may read
another configuration file than cron.

A record is a file with one line, named after the namespace, Serf's RPC port and the host. Serf's address has
several spellings, and hosts may share a home directory.
"""

import os
from contextlib import suppress

from polity_cli.core.config.paths import escaped, expand_home
from polity_cli.system.host_port import split_port

with suppress(ImportError):  # `polity_cli.testing` runs on any system
    import pwd

STATE_DIR = "state-dir"
"""The kind of record that has the agent's state directory."""
REDIRECT = "redirect"
"""The kind of record that has what only the shell's variables selected. See `agent/restart.py`."""
INSTALLED = "installed"
"""The kind of record that has the command with which the user has installed the agent."""
_DEFAULT_PORT = "7373"


def record_path(kind: str, namespace: str, rpc_addr: str, home: str = "") -> str:
    """Return the path of this host's record, by default in this process's home directory."""
    return f"{_folder(home)}/{escaped(namespace)}@{rpc_port(rpc_addr)}@{escaped(os.uname().nodename)}.{kind}"


def read_record(path: str) -> str:
    """Return the line of a record, or "" if there is none."""
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read()).removesuffix("\n")
    return ""


def recorded_state_dir(namespace: str, rpc_addr: str) -> str:
    """Return the state directory of this user's latest agent, or "" if it is unknown."""
    return read_record(record_path(STATE_DIR, namespace, rpc_addr))


def all_recorded_state_dirs(namespace: str) -> list[str]:
    """Return the directories for any host and port, in case the host's name or Serf's port has changed."""
    with suppress(OSError):
        prefix = f"{escaped(namespace)}@"
        names = [
            name for name in os.listdir(_folder()) if name.startswith(prefix) and name.endswith(STATE_DIR)
        ]
        return [read_record(f"{_folder()}/{name}") for name in sorted(names)]
    return []


def has_ledger(state_dir: str, namespace: str) -> bool:
    """Return whether a directory has a ledger of this namespace."""
    with suppress(OSError, ValueError):
        prefix = f"{escaped(namespace)}@"
        return any(name.startswith(prefix) and name.endswith(".ledger") for name in os.listdir(state_dir))
    return False


def rpc_port(rpc_addr: str) -> str:
    """Return the port of an RPC address, which identifies a Serf agent on its machine."""
    port = split_port(rpc_addr.strip())[1]
    return port if port.isdecimal() else _DEFAULT_PORT


def _folder(home: str = "") -> str:
    return f"{home or own_home()}/.config/polity/agents"


def own_home() -> str:
    """Return the home directory. Under sudo, HOME may be another user's, whose records do not apply."""
    home = expand_home("~")
    with suppress(OSError, KeyError):
        if os.stat(home).st_uid != os.getuid():
            return pwd.getpwuid(os.getuid()).pw_dir
    return home if os.path.isabs(home) else "/nonexistent"
