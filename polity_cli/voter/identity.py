"""Detects that a node's disk was cloned to another machine, which must not act as that node.

A file next to the ledger records the machine's identifiers. No single one proves a clone: hosts are renamed,
containers get new machine IDs, and disks move to new hardware. The file is updated after each such change. A
machine counts as a clone only if it has a different host name *and* either a different machine ID or
different network interfaces.
"""

import hashlib
import os
from contextlib import suppress
from typing import NamedTuple

from polity_cli.config.paths import file_of
from polity_cli.consensus.shell import shell_option
from polity_cli.errors import Unfit
from polity_cli.system import files

KIND = "machine"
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


class Identity:
    """The record of one node's machine."""

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self.node = node
        self.path = file_of(state_dir, namespace, node, KIND)

    def copy_error(self, join: str = "") -> Unfit | None:
        """Return an error if this machine is a copy of the node's machine. `join` is as for `hint`."""
        old = self._read()
        if old is None or not self._is_other_host(old.host):
            return None
        if old.machine_id and _machine_id() not in ("", old.machine_id):
            other = "a different machine ID"
        elif _has_other_interfaces(old):
            other = "different network interfaces"
        else:
            return None
        text = f"this machine is a copy of {self.node}: it is called {_host()}, and has {other}"
        return Unfit(text, hint=self.hint(join))

    def refuse_copy(self) -> None:
        """Raise Unfit if this machine is a copy."""
        if error := self.copy_error():
            raise error

    def follow(self) -> None:
        """Raise Unfit if this machine is a copy, and otherwise update the record. The voter calls this."""
        self.refuse_copy()
        old = self._read()
        now = _read_identifiers()
        new = now
        if old is not None:  # a network interface may be missing early in a boot
            new = Marks(*(identifier or kept for identifier, kept in zip(now, old, strict=True)))
            new = new._replace(first_host=old.first_host)
        if new != old:
            with suppress(OSError):  # a vote must not depend on it
                self._write(new)

    def claim(self) -> None:
        """Record that this machine is the node's. Creates no state directory. Raises OSError."""
        if os.path.isdir(os.path.dirname(self.path)) and self._read() != (identifiers := _read_identifiers()):
            self._write(identifiers)

    def doubt(self) -> str:
        """Describe a change that could mean either a clone or a moved machine, or return "" if none."""
        old = self._read() or Marks(first_host=self.node)
        if self._is_other_host(old.first_host):
            return f"is called {_host()}"
        return "has different network interfaces" if _has_other_interfaces(old) else ""

    def is_this_machine(self) -> bool | None:
        """Return whether the node last ran on this machine, or None if that is unknown."""
        if self.is_named_like_host:
            return True
        recorded, host = (self._read() or Marks()).host, _host()
        return _is_same_host_name(recorded, host) if recorded and host else None

    @property
    def is_named_like_host(self) -> bool:
        return _is_same_host_name(os.uname().nodename, self.node)

    def hint(self, join: str = "") -> str:
        """Return a hint with the two possible fixes.

        `join` is `polity join` with the address of another node, if known.
        """
        command = f"{join or 'polity join ADDRESS'} --new-node"
        if self.is_named_like_host:
            command += " --name NAME"
        return (
            f"if this machine is the only {self.node}, run `polity join` with "
            f"{shell_option('--name', self.node)}. If it is a copy, run `{command}` to add it as a new node"
        )

    def _is_other_host(self, recorded: str) -> bool:
        """Return whether the host name differs from the recorded one.

        This is False for a machine that has the node's name, because it may have received the disk of a dead
        machine.
        """
        host = _host()
        return (
            bool(host and recorded) and not _is_same_host_name(host, recorded) and not self.is_named_like_host
        )

    def _read(self) -> Marks | None:
        fields = dict(line.partition("=")[::2] for line in _read_text(self.path).splitlines())
        return Marks(*map(fields.__getitem__, Marks._fields)) if fields.keys() >= set(Marks._fields) else None

    def _write(self, identifiers: Marks) -> None:
        text = "".join(f"{name}={identifier}\n" for name, identifier in identifiers._asdict().items())
        files.replace(self.path, os.fsencode(text), 0o644)


def _read_identifiers() -> Marks:
    host = _host()
    return Marks(host, _machine_id(), " ".join(_mac_addresses()), host)


def _host() -> str:
    """Return the host name, or "" if /etc/hostname is a mount point.

    Container runtimes mount that file, and may generate a new name at each start.
    """
    return "" if _is_mounted(_HOST_NAME_FILE) else os.uname().nodename.strip()


def _machine_id() -> str:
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


def _has_other_interfaces(old: Marks) -> bool:
    mac_addresses = _mac_addresses()
    return bool(old.cards and mac_addresses) and set(old.cards.split()).isdisjoint(mac_addresses)


def _is_mounted(path: str) -> bool:
    """Return whether `path` is a mount point. `os.path.ismount` is wrong for files on an overlay."""
    return f" {path} " in _read_text(_MOUNTS)


def _is_same_host_name(one: str, other: str) -> bool:
    """Return whether two names are equal, or one is the other with a domain."""
    short, long = sorted((f"{one.lower()}.", f"{other.lower()}."), key=len)
    return long.startswith(short)


def _read_text(path: str) -> str:
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read()).strip()
    return ""
