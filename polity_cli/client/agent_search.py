"""Finds an agent without the presence socket: one of 0.6.0, or one that uses another address of Serf."""

import os
import pwd
from contextlib import suppress
from pathlib import Path

from polity_cli.client.connect import connect_to_serf
from polity_cli.client.local import node_name
from polity_cli.config.agent_target import target_at, target_of_command
from polity_cli.config.settings import Settings
from polity_cli.errors import SerfError
from polity_cli.serf.process import user_of
from polity_cli.system import reload_socket
from polity_cli.transport.agent_lock import lock_holder
from polity_cli.transport.agent_socket import RunningAgent

_SERF_LIMIT_S = 1.0
"""Serf answers within milliseconds. If it does not, the list of processes has to do."""


def search_agent(settings: Settings) -> RunningAgent | None:
    """Return the holder of the node's lock, or else an agent that is waiting for this node's Serf."""
    holder = None
    with suppress(SerfError), connect_to_serf(settings, _SERF_LIMIT_S) as serf:
        holder = lock_holder(serf, settings.namespace, node_name(serf))
    if holder is not None and holder.pid is not None:
        return holder
    return _search_processes(settings) or holder


def _search_processes(settings: Settings) -> RunningAgent | None:
    target = target_at(settings.namespace, settings.rpc_addr)
    for pid in reload_socket.listeners():
        process = Path("/proc", str(pid))
        with suppress(OSError):  # it has exited, or is hidden from this user
            uid = user_of(process)
            words = _read_words(process / "cmdline")
            if target_of_command(words, _environment(process, uid), f"{process}/cwd") == target:
                return RunningAgent(pid, uid)
    return None


def _environment(process: Path, uid: int) -> dict[str, str]:
    """Return the environment of a process. Of another user's, only the home directory is known."""
    environ = {}
    with suppress(KeyError):
        environ["HOME"] = pwd.getpwuid(uid).pw_dir
    with suppress(PermissionError):
        for entry in _read_words(process / "environ"):
            name, _, value = entry.partition("=")
            environ[name] = value
    return environ


def _read_words(path: Path) -> list[str]:
    return os.fsdecode(path.read_bytes()).split("\0")
