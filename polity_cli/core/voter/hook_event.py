"""Handles one Serf event for `polity-hook`.

Serf runs its handlers one at a time, so the hook never contacts the cluster, and waits only for the ledger.
It starts separate processes for longer tasks:

- `polity voters tend` updates the voter list, and releases roles whose local `polity run` was killed.
- `roles/failover/hook_process.py` manages failover when nodes join or leave, or a role becomes vacant.
- `membership/hook_process.py` reconnects to missing voters, after such events and before each check of the
  voter list.

Serf starts the hook for every query, so modules that an ordinary query does not need are imported lazily.
"""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
lazy import subprocess

from polity_cli.core.config.environment import load_for_voter
from polity_cli.core.config.paths import file_of
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.rollback import NO_CHECK
from polity_cli.core.voter import handler, non_voter
from polity_cli.core.voter.address_book import AddressBook
from polity_cli.core.voter.departures import ASKS_ADDRESS, Departures, query_name
from polity_cli.core.voter.identity import Identity
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.core.wire import codec
from polity_cli.errors import LedgerError
from polity_cli.system.clock import SYSTEM
from polity_cli.system.files import make_private_folder
from polity_cli.system.locks import is_locked
lazy from polity_cli.core.config.settings import has_roles, is_candidate
lazy from polity_cli.core.voter.hook_log import log_error
lazy from polity_cli.system.programs import python_command

_NAME_VARIABLES = {"query": "SERF_QUERY_NAME", "user": "SERF_USER_EVENT"}
"""The environment variable that has the event's name, by kind of event."""
_NODE_NAME_BYTES = 128
_RECONCILE_EVERY_S = 60.0
"""Queries start the process that checks the voter list at most this often."""


def handle(answer_fd: int, has_orphaned_roles: Callable[[str, str, str], bool]) -> None:
    """Handle the event that Serf describes in the environment, and write any answer to `answer_fd`.

    `has_orphaned_roles` gets the state directory, the namespace and the node, if any run file names a role.
    """
    state_dir, namespace = load_for_voter()
    node = os.environ.get("SERF_SELF_NAME", "")
    reply = _handle_event(state_dir, namespace, node)
    if reply is not None:
        os.write(answer_fd, reply)
    if _has_run_records(state_dir) and has_orphaned_roles(state_dir, namespace, node):
        _start_reconciling(state_dir, namespace)


def _handle_event(state_dir: str, namespace: str, node: str) -> bytes | None:
    """Return the voter's answer, or None if the event needs none."""
    kind = os.environ.get("SERF_EVENT", "")
    if not kind:
        raise RuntimeError(
            "polity-hook is an event handler and must be started by the Serf agent; see `polity serf-config`"
        )
    if kind.startswith("member-"):
        try:
            if has_roles():
                _start_failover(state_dir, namespace, kind)
        finally:  # a bad configuration file must not hide that a node is back
            Departures(state_dir, namespace, node).note(kind, sys.stdin.buffer)
            _start_rejoining(state_dir, namespace, node)
            _age_leases(state_dir, namespace, node)
        return None
    name = os.environ.get(_NAME_VARIABLES.get(kind, ""), "")
    if kind == "query" and name == query_name(namespace):
        return Departures(state_dir, namespace, node).answer(
            _read_stdin(len(ASKS_ADDRESS) + _NODE_NAME_BYTES)
        )
    if name != namespace or not node:
        return None

    message, serial_entries = codec.decode_with_serials(_read_stdin(2 * codec.QUERY_BYTES))
    ledger = Ledger.open(ledger_path(state_dir, namespace, node), node)
    Identity(state_dir, namespace, node).follow()
    votes = os.environ.get(_tag_variable(namespace)) == "voter" or non_voter.is_listed(ledger)
    respond = handler.respond if votes else non_voter.respond
    reply = respond(ledger, message, serial_entries)
    ledger.age_leases()
    if kind == "user" and _announces_vacancy(message, ledger):
        _start_failover(state_dir, namespace, kind)
    if kind == "query" and _triggers_reconciling(message, serial_entries):
        _reconcile_if_due(state_dir, namespace, node)
    return reply


def _tag_variable(name: str) -> str:
    """Return the environment variable in which Serf passes the value of this node's tag."""
    return "SERF_TAG_" + "".join(c if c.isascii() and c.isalnum() else "_" for c in name.upper())


def _age_leases(state_dir: str, namespace: str, node: str) -> None:
    """Let the leases resume when the node joins after a boot, since the first query may come days later."""
    with suppress(LedgerError):  # the next query reports the error
        if ledger := Ledger.open_existing(ledger_path(state_dir, namespace, node), node):
            ledger.age_leases()


def _read_stdin(limit: int) -> bytes:
    """Return at most `limit` + 1 bytes, so that a longer payload is recognized as too long."""
    return sys.stdin.buffer.read(limit + 1)


def _announces_vacancy(message: m.Message, ledger: Ledger) -> bool:
    """Return whether the message announces a vacancy in a role for which this node is a candidate.

    The ledger shows whether the announcement is the newest one, and belongs to this cluster.
    """
    if not isinstance(message, m.Announce) or not message.tenure.is_vacant:
        return False
    return ledger.register(message.role).confirmed == message.tenure and is_candidate(message.role)


def _triggers_reconciling(message: m.Message, serial_entries: bytes) -> bool:
    """Return whether a query may start a check of the voter list.

    Commands that change the voter list, and the check itself, prevent that by sending NO_CHECK. Their long
    messages may have no room for NO_CHECK, so these kinds of message never start a check.
    """
    is_long = isinstance(message, m.Offer | m.Delta | m.PrepareMany | m.AcceptMany | m.RenewMany)
    return not is_long and NO_CHECK not in serial_entries


def _reconcile_if_due(state_dir: str, namespace: str, node: str) -> None:
    """Start a check of the voter list, unless a check is running or was started recently.

    Errors are only logged, because the answer to the query must not depend on the check.
    """
    if os.environ.get("POLITY_TEND") == "0":
        return
    path = file_of(state_dir, namespace, node, "reconciled")
    with suppress(OSError):  # the file does not exist before the first check
        if abs(SYSTEM.time() - os.stat(path).st_mtime) < _RECONCILE_EVERY_S:  # clocks can be set back
            return
    if is_locked(path):
        return
    try:
        os.close(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600))
        os.utime(path)
        _start_rejoining(state_dir, namespace, node)
        _start_reconciling(state_dir, namespace)
    except OSError as error:
        log_error("cannot check the voter list: %s", error)


def _has_run_records(state_dir: str) -> bool:
    """Return whether any run file lists a role. This is much cheaper than checking its process."""
    with os.scandir(state_dir) as entries:
        return any(entry.name.endswith(".run") and _has_content(entry) for entry in entries)


def _has_content(entry: os.DirEntry[str]) -> bool:
    try:
        return entry.stat().st_size > 0
    except FileNotFoundError:  # another process has removed an unused file
        return False


def _start_failover(state_dir: str, namespace: str, event: str) -> None:
    """Start the failover process, which takes over any roles that are due."""
    # Without a state directory the process would conclude that this node was removed, and exit.
    make_private_folder(state_dir)
    command = [*python_command("polity_cli.roles.failover.hook_process"), state_dir, namespace, event]
    _spawn(command, os.devnull)  # the process opens the hook's log by itself


def _start_rejoining(state_dir: str, namespace: str, node: str) -> None:
    """Start the process that reconnects to absent voters, unless that process or the agent is running."""
    if os.environ.get("POLITY_TEND") != "0" and not is_locked(
        AddressBook(state_dir, namespace, node).lock_path
    ):
        command = [*python_command("polity_cli.core.membership.hook_process"), state_dir, namespace]
        _spawn(command, os.devnull)  # the process opens the hook's log by itself


def _start_reconciling(state_dir: str, namespace: str) -> None:
    _start_polity("voters", "tend", "--state-dir", state_dir, "--namespace", namespace)


def _start_polity(*arguments: str) -> None:
    """Start a `polity` command that outlives the hook, and whose output goes to the hook's log."""
    command = [*python_command(), *arguments]
    path = os.environ.get("POLITY_HOOK_LOG")
    if not path:
        command = ["/bin/sh", "-c", '"$@" 2>&1 | logger -t polity-hook', "polity-hook", *command]
    try:
        _spawn(command, path or os.devnull)
    except OSError:  # the log cannot be written
        _spawn(command, os.devnull)


def _spawn(command: list[str], output: str) -> None:
    """Start a process in its own session, and append what it prints to the file `output`."""
    with open(output, "ab") as file:
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True)
