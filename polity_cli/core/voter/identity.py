"""Detects that a node's disk was cloned to another machine, which must not act as that node.

A file next to the ledger records the machine's identifiers. No single one proves a clone: hosts are renamed,
containers get new machine IDs, and disks move to new hardware. The file is updated after each such change. A
machine counts as a clone only if it has a different host name *and* either a different machine ID or
different network interfaces.
"""

import os
from contextlib import suppress

from polity_cli.core.config.paths import file_of
from polity_cli.core.voter.machine_marks import (
    Marks,
    current_marks,
    has_other_interfaces,
    host_name,
    is_same_host_name,
    machine_id,
    read_marks,
)
from polity_cli.errors import Unfit
from polity_cli.system import files
from polity_cli.system.shell import shell_option

KIND = "machine"


class Identity:
    """The record of one node's machine."""

    def __init__(self, state_dir: str, namespace: str, node: str) -> None:
        self.node = node
        self.path = file_of(state_dir, namespace, node, KIND)

    def copy_error(self, join: str = "") -> Unfit | None:
        """Return an error if this machine is a copy of the node's machine. `join` is as for `hint`."""
        old = read_marks(self.path)
        if old is None or not self._is_other_host(old.host):
            return None
        if old.machine_id and machine_id() not in ("", old.machine_id):
            other = "a different machine ID"
        elif has_other_interfaces(old):
            other = "different network interfaces"
        else:
            return None
        text = f"this machine is a copy of {self.node}: it is called {host_name()}, and has {other}"
        return Unfit(text, hint=self.hint(join))

    def refuse_copy(self) -> None:
        """Raise Unfit if this machine is a copy."""
        if error := self.copy_error():
            raise error

    def follow(self) -> None:
        """Raise Unfit if this machine is a copy, and otherwise update the record. The voter calls this."""
        self.refuse_copy()
        old = read_marks(self.path)
        now = current_marks()
        new = now
        if old is not None:  # a network interface may be missing early in a boot
            new = Marks(*(identifier or kept for identifier, kept in zip(now, old, strict=True)))
            new = new._replace(first_host=old.first_host)
        if new != old:
            with suppress(OSError):  # a vote must not depend on it
                self._write(new)

    def claim(self) -> None:
        """Record that this machine is the node's. Creates no state directory. Raises OSError."""
        if os.path.isdir(os.path.dirname(self.path)) and read_marks(self.path) != (
            identifiers := current_marks()
        ):
            self._write(identifiers)

    def doubt(self) -> str:
        """Describe a change that could mean either a clone or a moved machine, or return "" if none."""
        old = read_marks(self.path) or Marks(first_host=self.node)
        if self._is_other_host(old.first_host):
            return f"is called {host_name()}"
        return "has different network interfaces" if has_other_interfaces(old) else ""

    def is_this_machine(self) -> bool | None:
        """Return whether the node last ran on this machine, or None if that is unknown."""
        if self.is_named_like_host:
            return True
        recorded, host = (read_marks(self.path) or Marks()).host, host_name()
        return is_same_host_name(recorded, host) if recorded and host else None

    @property
    def is_named_like_host(self) -> bool:
        return is_same_host_name(os.uname().nodename, self.node)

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
        host = host_name()
        return (
            bool(host and recorded) and not is_same_host_name(host, recorded) and not self.is_named_like_host
        )

    def _write(self, identifiers: Marks) -> None:
        text = "".join(f"{name}={identifier}\n" for name, identifier in identifiers._asdict().items())
        files.replace(self.path, os.fsencode(text), 0o644)
