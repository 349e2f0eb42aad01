"""`polity-hook`: the event handler that a Serf agent starts for each query, user event and member event.

Serf writes the payload to stdin and sends everything from stdout *and* stderr as the answer. So the hook
points both at /dev/null before anything else can fail, and writes its answer once, at the end, to a copy of
the original descriptor. After an error it sends no answer, which is no vote, and writes to the log.

Serf runs its handlers one after the other, so the hook never talks to the cluster and waits for nothing but
the ledger. It starts separate processes for longer work: one that gives back roles whose `polity run` on this
node was killed and keeps the electorate in line with the cluster, and one that manages failover when nodes
come or go, or a role becomes vacant.
"""

import os

from polity_cli.consensus.messages import Message
from polity_cli.voter.ledger import Ledger

_NAME_BYTES = 128
_RECONCILE_EVERY_S = 60.0
"""How often commands in the cluster may start the process that checks the electorate."""


def main() -> None:
    """Answer the event that Serf describes in the environment; ends the process."""
    answer_fd = os.dup(1)
    devnull = os.open(os.devnull, os.O_RDWR)
    os.dup2(devnull, 1)
    os.dup2(devnull, 2)
    code = 0
    try:
        import gc

        gc.disable()  # searching what the imports create takes as long as the answer
        reply = _handle_event()
        if reply is not None:
            os.write(answer_fd, reply)
        _give_back_orphans()
    except BaseException as error:  # noqa: BLE001 - nothing else may be printed
        from polity_cli.voter.hook_log import log

        log(f"{type(error).__name__}: {error}")
        code = 1
    # Not sys.exit: closing the ledger would checkpoint SQLite's log, which is safe on the disk as it is.
    os._exit(code)


def _handle_event() -> bytes | None:
    """Return the voter's answer, if the event is a query that it answers."""
    from polity_cli.config.settings import has_roles, load_for_voter

    state_dir, namespace = load_for_voter()
    kind = os.environ.get("SERF_EVENT", "")
    name = os.environ.get({"query": "SERF_QUERY_NAME", "user": "SERF_USER_EVENT"}.get(kind, ""), "")
    node = os.environ.get("SERF_SELF_NAME", "")
    if kind.startswith("member-"):
        import sys

        from polity_cli.voter.departures import Departures

        try:
            if has_roles():
                _start_failover(state_dir, namespace, kind)
        finally:  # a bad configuration file must not hide that a node is back
            Departures(state_dir, namespace, node).note(kind, sys.stdin.buffer)
        return None
    if name != namespace or not node:
        if not kind:
            raise RuntimeError("this is an event handler for serf agent; see `polity serf-config`")
        from polity_cli.voter.departures import Departures, query_name

        if kind == "query" and name == query_name(namespace):
            return Departures(state_dir, namespace, node).answer(_read_stdin(_NAME_BYTES))
        return None
    from polity_cli.voter.handler import respond
    from polity_cli.voter.ledger import Ledger, ledger_path
    from polity_cli.wire import codec

    message, serial_entries = codec.decode_with_serials(_read_stdin(2 * codec.QUERY_BYTES))
    ledger = Ledger.open(ledger_path(state_dir, namespace, node), node)
    reply = respond(ledger, message, serial_entries)
    if kind == "user" and _announces_vacancy(message, ledger):
        _start_failover(state_dir, namespace, kind)
    if kind == "query" and _starts_check(message, serial_entries):
        _start_reconciling(state_dir, namespace, node)
    return reply


def _starts_check(message: Message, serial_entries: bytes) -> bool:
    """Return whether a query starts a check of the electorate.

    Commands that change the electorate, and the check itself, prevent that by sending NO_CHECK. Their long
    messages may have no room for it, so those never start a check.
    """
    from polity_cli.consensus.messages import AcceptMany, Delta, Offer, PrepareMany
    from polity_cli.consensus.rollback import NO_CHECK

    return NO_CHECK not in serial_entries and not isinstance(
        message, Offer | Delta | PrepareMany | AcceptMany
    )


def _start_reconciling(state_dir: str, namespace: str, node: str) -> None:
    """Start the process that does what an agent does for the electorate, unless it was started just now.

    Errors are only logged, because the answer to the query must not depend on this.
    """
    if os.environ.get("POLITY_TEND") == "0":
        return
    from time import time

    from polity_cli.config.paths import file_of

    path = file_of(state_dir, namespace, node, "reconciled")
    try:
        if abs(time() - os.stat(path).st_mtime) < _RECONCILE_EVERY_S:  # the clock may have been set back
            return
    except OSError:
        pass  # there is none yet
    from polity_cli.system.locks import is_locked

    if is_locked(path):
        return
    try:
        os.close(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600))
        os.utime(path)
        _start_polity("voters", "tend", "--state-dir", state_dir, "--namespace", namespace)
    except OSError as error:
        from polity_cli.voter.hook_log import log

        log(f"cannot check the electorate: {error}")


def _announces_vacancy(message: Message, ledger: Ledger) -> bool:
    """Return whether a role that this node stands for has become vacant.

    The ledger tells whether the announcement is the newest one, and of this polity.
    """
    from polity_cli.config.settings import is_candidate
    from polity_cli.consensus.messages import Announce

    return (
        isinstance(message, Announce)
        and message.tenure.is_vacant
        and ledger.register(message.role).confirmed == message.tenure
        and is_candidate(message.role)
    )


def _start_failover(state_dir: str, namespace: str, event: str) -> None:
    """Start the process that takes roles over where that is due."""
    import sys

    # That process ends if there is no state directory, because the node was removed then.
    os.makedirs(state_dir, mode=0o700, exist_ok=True)
    command = [sys.executable, "-P", "-m", "polity_cli.failover.hook_process", state_dir, namespace, event]
    _spawn(command, os.devnull)  # it writes to the hook's log by itself


def _give_back_orphans() -> None:
    """Start a process that gives roles back whose `polity run` on this node was killed, if there are any."""
    from polity_cli.config.settings import load_for_voter

    state_dir, namespace = load_for_voter()
    with os.scandir(state_dir) as entries:
        if not any(entry.name.endswith(".run") and entry.stat().st_size for entry in entries):
            return  # the usual case, without further imports
    from polity_cli.voter.run_locks import is_left_behind, paths

    node = os.environ.get("SERF_SELF_NAME", "")
    if any(map(is_left_behind, paths(state_dir, namespace, node))):
        _start_polity("voters", "tend", "--state-dir", state_dir, "--namespace", namespace)


def _start_polity(*arguments: str) -> None:
    """Start a `polity` command that outlives this process and writes to its log."""
    import sys

    command = [sys.executable, "-P", "-m", "polity_cli", *arguments]
    path = os.environ.get("POLITY_HOOK_LOG")
    if not path:
        command = ["/bin/sh", "-c", '"$@" 2>&1 | logger -t polity-hook', "polity-hook", *command]
    try:
        _spawn(command, path or os.devnull)
    except OSError:  # the log cannot be written
        _spawn(command, os.devnull)


def _spawn(command: list[str], output: str) -> None:
    """Start a process in its own session; importing `subprocess` would take as long as the hook itself."""
    files = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, output, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644),
        (os.POSIX_SPAWN_DUP2, 1, 2),
    ]
    try:
        os.posix_spawn(command[0], command, os.environ, file_actions=files, setsid=True)
    except NotImplementedError:  # in some builds of Python, like conda's
        import subprocess

        with open(output, "ab") as log:
            subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )


def _read_stdin(limit: int) -> bytes:
    """Return at most `limit` + 1 bytes, so that a longer payload is recognized as too long."""
    data = b""
    while len(data) <= limit:
        chunk = os.read(0, limit + 1 - len(data))
        if not chunk:
            break
        data += chunk
    return data


if __name__ == "__main__":
    main()
