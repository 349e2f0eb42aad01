"""Prevents the kernel's NFS server from acknowledging writes that DRBD will discard.

The server has no process to kill. Removing the virtual IP is not enough either, because it also listens on
the node's own addresses.
"""

from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.storage.devices import program
from polity_cli.system import systemd

_UNITS = frozenset({"nfs-server.service", "nfs-kernel-server.service"})
_PORT = 2049
_STATES = ("listening", "syn-recv", "established", "close-wait")
"""In all other TCP states, a socket cannot send another reply."""


def is_member(definition: Definition) -> bool:
    return not _UNITS.isdisjoint(definition.units)


def close_sockets() -> None:
    """Close the server's connections and listeners. Its next start opens new ones. Raises Unfit."""
    _list_sockets("--kill")
    if _list_sockets():
        raise Unfit(
            "the NFS server still has sockets open, so it could acknowledge writes that DRBD will discard",
            hint="polity keeps the writes suspended while it retries. "
            f"If `ss -tln sport = :{_PORT}` still lists a socket, "
            "reboot this node: its kernel may be built without "
            "CONFIG_INET_DIAG_DESTROY",
        )


def _list_sockets(*options: str) -> str:
    args = [*options, "--tcp", "--numeric", "--no-header"]
    for state in _STATES:
        args += ["state", state]
    return systemd.run(program("ss", "iproute2"), *args, f"sport = :{_PORT}").strip()
