"""Debian's tgt as the site's storage. The machines reach it with open-iscsi, over one path or over two."""

from __future__ import annotations

from collections.abc import Sequence

from tests.hosts.package import run
from tests.machines import image
from tests.machines.site import Machine, Site, until

PATHS = (2, 3)
"""The network cards that lead to the target."""
_NAME = "iqn.2026-01.test:san"
_SETTINGS = "-n node.startup -v automatic -n 'node.conn[0].timeo.noop_out_timeout' -v 20"
"""With the usual 5 s, a slow machine drops healthy sessions."""


def wwid(lun: int) -> str:
    """Returns the name that tgt gives a disk."""
    return f"360000000000000000e0000000001{lun:04x}"


def path_to(lun: int, card: int) -> str:
    return f"/dev/disk/by-path/ip-{image.address(card, 3)}:3260-iscsi-{_NAME}-lun-{lun}"


class Target:
    def __init__(self, site: Site, luns: Sequence[int]) -> None:
        self._site = site
        self.disks = {lun: site.folder / f"lun{lun}" for lun in luns}
        self._socket = site.folder / "tgt.0"
        self._env = ("env", f"TGT_IPC_SOCKET={site.folder}/tgt")
        for disk in self.disks.values():
            disk.unlink(missing_ok=True)
            run("truncate", "--size=600M", disk)
        self.start()

    def start(self) -> None:
        """The portals open last: an initiator that is told of no such target gives up."""
        self._socket.unlink(missing_ok=True)
        self._process = self._site.spawn("tgtd", *self._env, "tgtd", "-f", "--iscsi", "portal=127.0.0.1:3260")
        until(self._socket.exists, "tgtd")
        self._admin(f"--mode target --op new --tid 1 --targetname {_NAME}")
        for lun, disk in self.disks.items():
            self._admin(f"--mode logicalunit --op new --tid 1 --lun {lun} --backing-store {disk}")
        self._admin("--mode target --op bind --tid 1 --initiator-address ALL")
        for card in PATHS:
            self._admin(f"--mode portal --op new --param portal={image.address(card, 3)}:3260")

    def kill(self) -> None:
        """tgt forgets all keys and reservations with this, and no data."""
        self._site.children.end(self._process)

    def attach(self, machine: Machine, cards: Sequence[int]) -> None:
        """Logs a machine in, now and at each boot."""
        name = f"iqn.2026-01.test:{machine.name}"
        machine.do(f"echo InitiatorName={name} >/etc/iscsi/initiatorname.iscsi")
        for card in cards:
            node = f"iscsiadm --mode node --targetname {_NAME} --portal {image.address(card, 3)}:3260,1"
            machine.do(f"{node} --op new; {node} --op update {_SETTINGS}")
            machine.do(f"{node} --login")
        machine.do("systemctl add-wants --no-reload sysinit.target open-iscsi; udevadm settle; sync")

    def detach(self, machine: Machine) -> None:
        machine.do("iscsiadm --mode node --logout; iscsiadm --mode node --op delete; udevadm settle; sync")

    def _admin(self, words: str) -> None:
        run(*self._env, "tgtadm", "--lld", "iscsi", *words.split())
