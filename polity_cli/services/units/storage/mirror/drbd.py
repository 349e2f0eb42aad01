"""Reads the state of DRBD 8.4 from the kernel, and runs the programs of drbd-utils."""

import re

from polity_cli.errors import Unfit
from polity_cli.services.units.storage.devices import program
from polity_cli.services.units.storage.mirror.rules import DiskState, MirrorLink, ReplicaState
from polity_cli.system import systemd

_STATUS = "/proc/drbd"
_ANSWER_S = 60.0
"""A promotion waits for DRBD's timeout, and then for the handler."""
_CONNECTED = re.compile(r"Connected|.*Sync.*|WFBitMap.|Verify.|Ahead|Behind")
_DEVICE = re.compile(
    r"cs:(?P<link>\w+) ro:(?P<role>\w+)/(?P<peer>\w+) ds:(?P<disk>\w+)/(?P<peer_disk>\w+) . (?P<io>[rs])"
)


def status() -> str:
    """Return the text of /proc/drbd, or "" if the module is not loaded. Raises Unfit if the state is unknown.

    This starts no process, and waits for no lock that a promotion holds.
    """
    try:
        with open(_STATUS) as file:
            return file.read()
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise Unfit(f"the state of DRBD cannot be read: {error}", hint="see `journalctl -k`") from None


def run(name: str, *args: str, timeout_s: float = _ANSWER_S) -> str:
    """Run a program, and return its output. Raises Unfit."""
    package = "kmod" if name == "modprobe" else "drbd-utils"
    return systemd.run(program(name, package), *args, timeout_s=timeout_s)


def version() -> str:
    """Return the version of the kernel's module, which this loads if need be. Raises Unfit."""
    if not status():
        run("modprobe", "drbd")
    return status().removeprefix("version: ").partition(" ")[0]


def has_primary() -> bool:
    """Return whether any device is primary on this node."""
    return " ro:Primary/" in status()


def observe(minor: int) -> ReplicaState:
    """Return the state of a device."""
    blocks = re.split(r"(?m)^ *(?=\d+: cs:)", status())
    block = next((block for block in blocks if block.startswith(f"{minor}: ")), "")
    match = _DEVICE.search(block)
    if match is None:
        return ReplicaState()
    progress = re.search(r"sync'ed: *(\d+)", block)
    # While a copy is behind, the same counter only shows what the next resync will send.
    differing = re.search(r"oos:(\d+)", block) if "ds:UpToDate/UpToDate" in block else None
    return ReplicaState(
        link=_link(match["link"]),
        disk=_disk_state(match["disk"]),
        peer_disk=_disk_state(match["peer_disk"]),
        is_primary=match["role"] == "Primary",
        is_peer_primary=match["peer"] == "Primary",
        is_frozen=match["io"] == "s",
        synced_percent=int(progress[1]) if progress else 0,
        out_of_sync_kib=int(differing[1]) if differing else 0,
        is_sending_bitmap=match["link"] == "WFBitMapS",
    )


def _link(state: str) -> MirrorLink:
    if state == "StandAlone":
        return MirrorLink.STANDALONE
    return MirrorLink.CONNECTED if _CONNECTED.fullmatch(state) else MirrorLink.CONNECTING


def _disk_state(state: str) -> DiskState:
    """Parse a disk state. A disk that is attaching, negotiating or failed counts as absent."""
    return DiskState(state) if state in list(DiskState) else DiskState.DISKLESS
