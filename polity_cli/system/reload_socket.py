"""Asks a local process to reload and waits for the result, which a signal could not return."""

import os
import signal
import socket
from collections.abc import Callable
from contextlib import suppress

from polity_cli.errors import Unfit
from polity_cli.system.log import logger
from polity_cli.system.peers import credentials_of
from polity_cli.system.threads import start_thread

_OK = "ok"
_TIMEOUT_S = 60.0
"""How long to wait for the result. It is shorter than systemd's timeout for a reload."""


def listen(reload: Callable[[], str]) -> None:
    """Serve reload requests from users who could also signal this process.

    `reload` returns an error message, or "" on success.
    """
    try:
        listener = socket.create_server(_socket_name(os.getpid()), family=socket.AF_UNIX)
    except OSError as error:
        logger.debug("cannot listen for reload requests: %s", error)
        return
    start_thread("reloads", _serve, listener, reload)


def _serve(listener: socket.socket, reload: Callable[[], str]) -> None:
    while True:
        caller, _ = listener.accept()
        with caller, suppress(OSError):
            _, uid = _peer_of(caller)
            error = (
                reload() if uid in (0, os.geteuid()) else "only root and the user it runs as may reload it"
            )
            caller.sendall((error or _OK).encode(errors="replace"))


def request(pid: int, *, may_signal: bool = True, log: str = "`journalctl -u polity`") -> None:
    """Ask a process to reload, and wait for it. Raises Unfit, with a hint that points to `log`.

    With `may_signal`, a process that does not listen, such as an agent that is restarting, is sent SIGHUP.
    """
    try:
        with socket.socket(socket.AF_UNIX) as channel:
            channel.settimeout(_TIMEOUT_S)
            if channel.connect_ex(_socket_name(pid)) or _peer_of(channel)[0] != pid:
                if not may_signal:
                    raise Unfit(f"process {pid} does not accept reload requests", hint="restart it instead")
                os.kill(pid, signal.SIGHUP)
                return
            answer = channel.recv(4096).decode(errors="replace") or "it has exited"
    except OSError as error:
        answer = str(error)
    if answer != _OK:
        raise Unfit(f"cannot reload process {pid}: {answer}", hint=f"see {log} for details")


def _socket_name(pid: int) -> str:
    return f"\0polity-reload {pid}"


def _peer_of(connection: socket.socket) -> tuple[int, int]:
    """Return the PID and UID of the peer."""
    pid, uid = credentials_of(connection)
    return pid, uid
