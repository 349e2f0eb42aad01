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
"""The `addr_assign_type` of a MAC address that the card has brought along."""


class Marks(NamedTuple):
    """A mark that is unknown is empty. `first_host` is the host name when the node was last set up."""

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
        """Raise Unfit if this machine is a copy, and else keep the record up to date. For the voter."""
        self.refuse_copy()
        old = self._read()
        now = _marks()
        new = now
        if old is not None:  # a card may be missing early in a boot
            new = Marks(*(mark or kept for mark, kept in zip(now, old, strict=True)))
            new = new._replace(first_host=old.first_host)
        if new != old:
            with suppress(OSError):  # a vote must not depend on it
                self._write(new)

    def claim(self) -> None:
        """Record that this machine is the node's. Creates no state directory. Raises OSError."""
        if os.path.isdir(os.path.dirname(self.path)) and self._read() != (marks := _marks()):
            self._write(marks)

    def doubt(self) -> str:
        """Return the one change that a copy and a machine that has moved would both show; "" if none."""
        old = self._read() or Marks(first_host=self.node)
        if self._is_other_host(old.first_host):
            return f"is called {_host()}"
        return "has different network interfaces" if _has_other_interfaces(old) else ""

    @property
    def is_named_like_host(self) -> bool:
        return _is_alike(os.uname().nodename, self.node)

    def hint(self, join: str = "") -> str:
        """Return the two ways out. `join` is `polity join` with the address of another node, if known."""
        command = f"{join or 'polity join ADDRESS'} --new-node"
        if self.is_named_like_host:
            command += " --name NAME"
        return (
            f"if this machine is the only {self.node}, run `polity join` with "
            f"{shell_option('--name', self.node)}. If it is a copy, run `{command}` to add it as a new node"
        )

    def _is_other_host(self, recorded: str) -> bool:
        """A machine that is called like the node is never another: it may have the disk of a dead machine."""
        host = _host()
        return bool(host and recorded) and not _is_alike(host, recorded) and not self.is_named_like_host

    def _read(self) -> Marks | None:
        fields = dict(line.partition("=")[::2] for line in _text(self.path).splitlines())
        return Marks(*map(fields.__getitem__, Marks._fields)) if fields.keys() >= set(Marks._fields) else None

    def _write(self, marks: Marks) -> None:
        text = "".join(f"{name}={mark}\n" for name, mark in marks._asdict().items())
        files.replace(self.path, os.fsencode(text), 0o644)


def _marks() -> Marks:
    host = _host()
    return Marks(host, _machine_id(), " ".join(_mac_addresses()), host)


def _host() -> str:
    """A container's runtime mounts the file, and may invent a new name for each start."""
    return "" if _is_mounted(_HOST_NAME_FILE) else os.uname().nodename.strip()


def _machine_id() -> str:
    """systemd mounts an id that lasts for one boot. machine-id(5) asks programs to store only a hash."""
    text = "" if _is_mounted(_MACHINE_ID_FILE) else _text(_MACHINE_ID_FILE)
    if text in ("", "uninitialized"):
        return ""
    return hashlib.sha256(b"polity " + os.fsencode(text)).hexdigest()[:32]


def _mac_addresses() -> list[str]:
    """Return the MAC addresses of real and emulated cards, which a hypervisor changes for a clone."""
    with suppress(OSError):
        return sorted(
            _text(f"{_INTERFACES}/{name}/address")
            for name in os.listdir(_INTERFACES)
            if os.path.exists(f"{_INTERFACES}/{name}/device")
            and _text(f"{_INTERFACES}/{name}/addr_assign_type") == _PERMANENT
        )
    return []


def _has_other_interfaces(old: Marks) -> bool:
    mac_addresses = _mac_addresses()
    return bool(old.cards and mac_addresses) and set(old.cards.split()).isdisjoint(mac_addresses)


def _is_mounted(path: str) -> bool:
    """Not `os.path.ismount`, which takes the files of an overlay for mount points."""
    return f" {path} " in _text(_MOUNTS)


def _is_alike(one: str, other: str) -> bool:
    """Whether two names are equal, or one is the other with a domain."""
    short, long = sorted((f"{one.lower()}.", f"{other.lower()}."), key=len)
    return long.startswith(short)


def _text(path: str) -> str:
    with suppress(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read()).strip()
    return ""
