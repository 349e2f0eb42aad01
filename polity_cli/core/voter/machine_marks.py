"""Reads the identifiers of this machine, and those that `identity.py` has recorded next to a ledger."""

import hashlib
import os
from contextlib import suppress
from typing import NamedTuple

_HOST_NAME_FILE = "/etc/hostname"
_MACHINE_ID_FILE = "/etc/machine-id"
_INTERFACES = "/sys/class/net"
_MOUNTS = "/proc/self/mounts"
_PERMANENT = "0"
"""The `addr_assign_type` of a network interface's permanent MAC address."""


class Marks(NamedTuple):
    """The identifiers of a machine. Unknown values are empty.

    `cards` has the MAC addresses. `first_host` is the host name when the node was last set up.
    """

    host: str = ""
    machine_id: str = ""
    cards: str = ""
    first_host: str = ""


def read_marks(path: str) -> Marks | None:
    """Return the recorded identifiers, or None if the file is missing or damaged."""
    fields = dict(line.partition("=")[::2] for line in _read_text(path).splitlines())
    return Marks(*map(fields.__getitem__, Marks._fields)) if fields.keys() >= set(Marks._fields) else None


def current_marks() -> Marks:
    host = host_name()
    return Marks(host, machine_id(), " ".join(_mac_addresses()), host)


def host_name() -> str:
    """Return the host name, or "" if /etc/hostname is a mount point.

    Container runtimes mount that file, and may generate a new name at each start.
    """
    return "" if _is_mounted(_HOST_NAME_FILE) else os.uname().nodename.strip()


def machine_id() -> str:
    """Return a hash of the machine ID, or "" if there is no permanent one.

    If the file is a mount point, systemd has generated an ID for this boot only. machine-id(5) asks programs
    to store only a hash.
    """
    text = "" if _is_mounted(_MACHINE_ID_FILE) else _read_text(_MACHINE_ID_FILE)
    if text in ("", "uninitialized"):
        return ""
    return hashlib.sha256(b"polity " + os.fsencode(text)).hexdigest()[:32]


def _mac_addresses() -> list[str]:
    """Return the MAC addresses of physical and emulated interfaces. A hypervisor changes them for a clone."""
    with suppress(OSError):
        return sorted(
            _read_text(f"{_INTERFACES}/{name}/address")
            for name in os.listdir(_INTERFACES)
            if os.path.exists(f"{_INTERFACES}/{name}/device")
            and _read_text(f"{_INTERFACES}/{name}/addr_assign_type") == _PERMANENT
        )
    return []


def has_other_interfaces(old: Marks) -> bool:
    mac_addresses = _mac_addresses()
    return bool(old.cards and mac_addresses) and set(old.cards.split()).isdisjoint(mac_addresses)


def _is_mounted(path: str) -> bool:
    """Return whether `path` is a mount point. `os.path.ismount` is wrong for files on an overlay."""
    return f" {path} " in _read_text(_MOUNTS)


def is_same_host_name(one: str, other: str) -> bool:
    """Return whether two names are equal, or one is the other with a domain."""
    short, long = sorted((f"{one.lower()}.", f"{other.lower()}."), key=len)
    return long.startswith(short)


def _read_text(path: str) -> str:
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read()).strip()
    return ""
