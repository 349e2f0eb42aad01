"""Finds the ledgers in a state directory, which several nodes may share.

SQLite's locks and shared memory do not reach across machines. A process that merely opens and closes another
machine's ledger takes itself for the last user, and deletes the log with that voter's latest votes. A search
must therefore go by file names.
"""

import os
import re
import sqlite3
from contextlib import closing

from polity_cli.core.config.paths import escaped
from polity_cli.core.voter.identity import Identity
from polity_cli.core.voter.schema import FAULTS, ledger_error, ledger_path
from polity_cli.errors import Unfit
from polity_cli.system.disks import is_on_network

_SUFFIX = ".ledger"


def ledgers_in(state_dir: str, namespace: str) -> dict[str, str]:
    """Return the paths of a namespace's ledgers by node, without opening them. Raises LedgerError.

    A very long node name is abbreviated, as it is in the file name.
    """
    try:
        names = sorted(os.listdir(state_dir))
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise ledger_error(error, state_dir) from error
    prefix = f"{escaped(namespace)}@"
    return {
        _unescaped(name.removeprefix(prefix).removesuffix(_SUFFIX)): os.path.join(state_dir, name)
        for name in names
        if name.startswith(prefix) and name.endswith(_SUFFIX)
    }


def _unescaped(name: str) -> str:
    """Reverse `escaped`. Importing urllib for this would slow down every election."""
    raw = re.sub(rb"%([0-9a-f]{2})", lambda match: bytes([int(match[1], 16)]), os.fsencode(name))
    return raw.decode(errors="replace")


def check_not_remote(state_dir: str, namespace: str, node: str) -> None:
    """Raise Unfit if another machine may have this node's ledger open.

    Call this before opening a ledger whose node name does not come from the local Serf agent.
    """
    is_own = Identity(state_dir, namespace, node).is_this_machine()
    is_shared = len(ledgers_in(state_dir, namespace)) > 1
    if is_on_network(state_dir):
        is_remote = is_shared if is_own is None else not is_own
    else:  # this machine may be the file server; SQLite removes the -shm file when it closes a ledger
        is_open = os.path.exists(f"{ledger_path(state_dir, namespace, node)}-shm")
        is_remote = is_shared and is_open and is_own is False
    if not is_remote:
        return
    raise Unfit(
        f"cannot open the ledger of {node}: the state directory is shared, and another machine may be "
        "using it",
        hint=f"run this command on {node}. Otherwise make sure that {node} is stopped, move the files "
        f"{ledger_path(state_dir, namespace, node)}* to a new local directory, and pass that as --state-dir",
    )


def stored_node_name(path: str) -> str:
    """Open a ledger that `check_not_remote` allows, and return its full node name. Raises LedgerError."""
    try:
        with closing(sqlite3.connect(path)) as db:
            (node,) = db.execute("SELECT node FROM self").fetchone()
    except (*FAULTS, TypeError) as error:
        raise ledger_error(error, path) from error
    return str(node)
