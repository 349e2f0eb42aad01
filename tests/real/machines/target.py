"""The iSCSI targets tgt and LIO. The machines reach them with open-iscsi, over one path or two."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path

from tests.real.hosts.package import run
from tests.real.machines import image
from tests.real.machines.site import Machine, Site, until

PATHS = (2, 3)
"""The network cards that lead to the target."""
_NAME = "iqn.2026-01.test.polity:san"
_SETTINGS = "-n node.startup -v automatic -n 'node.conn[0].timeo.noop_out_timeout' -v 20"
"""With the usual 5 s, a slow machine drops healthy sessions."""


def wwid(lun: int) -> str:
    """Returns the name that tgt gives a disk."""
    return f"360000000000000000e0000000001{lun:04x}"


def _initiator_name(machine: Machine) -> str:
    return f"iqn.2026-01.test.polity:{machine.name}"


class Target(ABC):
    """An iSCSI target with one portal on each storage network."""

    host_number: int
    disks: dict[int, Path]
    """The file behind each LUN."""

    @abstractmethod
    def start(self) -> None: ...

    @abstractmethod
    def kill(self) -> None: ...

    def portal_group(self, interface: int) -> int:
        return 1

    def path_to(self, lun: int, interface: int) -> str:
        return f"/dev/disk/by-path/ip-{self._portal(interface)}-iscsi-{_NAME}-lun-{lun}"

    def attach(self, machine: Machine, interfaces: Sequence[int]) -> None:
        """Logs a machine in, now and at each boot."""
        machine.do(f"echo InitiatorName={_initiator_name(machine)} >/etc/iscsi/initiatorname.iscsi")
        for interface in interfaces:
            portal = f"{self._portal(interface)},{self.portal_group(interface)}"
            node = f"iscsiadm --mode node --targetname {_NAME} --portal {portal}"
            machine.do(f"{node} --op new; {node} --op update {_SETTINGS}")
            machine.do(f"{node} --login")
        machine.do("systemctl add-wants --no-reload sysinit.target open-iscsi; udevadm settle; sync")

    def detach(self, machine: Machine) -> None:
        machine.do("iscsiadm --mode node --logout; iscsiadm --mode node --op delete; udevadm settle; sync")

    def _portal(self, interface: int) -> str:
        return f"{image.address(interface, self.host_number)}:3260"


class TgtTarget(Target):
    """Debian's tgt, which runs next to the witness without emulation."""

    host_number = 3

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
        for interface in PATHS:
            self._admin(f"--mode portal --op new --param portal={self._portal(interface)}")

    def kill(self) -> None:
        """tgt forgets all keys and reservations with this, and no data."""
        self._site.children.end(self._process)

    def _admin(self, words: str) -> None:
        run(*self._env, "tgtadm", "--lld", "iscsi", *words.split())


class LioTarget(Target):
    """The kernel's target on the storage server, with one LUN, and a portal group for each network."""

    host_number = image.STORAGE_SERVER
    _SERIAL = "1" * 25
    WWID = f"36001405{_SERIAL}"
    RESERVATIONS = "/etc/rtslib-fb-target/pr"

    def __init__(self, site: Site) -> None:
        self.server = site.storage_server
        self.disks = {1: self.server.own_disk}
        self.server.pull_plug()
        self.server.erase_system()
        self.server.switch_on()
        commands = [
            "set global auto_add_default_portal=false",
            f"/backstores/block create san /dev/vdc wwn={self._SERIAL}",
            "/backstores/block/san/alua create second 2",
            # Implicit ALUA only, or an initiator would activate the standby path again.
            "/backstores/block/san/alua/second set alua alua_access_type=1",
            f"/iscsi create {_NAME}",
            f"/iscsi/{_NAME} create 2",
        ]
        for interface in PATHS:
            commands += [
                f"cd /iscsi/{_NAME}/tpg{self.portal_group(interface)}",
                "luns/ create /backstores/block/san 1",
                f"portals/ create {image.address(interface, self.host_number)}",
            ]
            commands += [f"acls/ create {_initiator_name(machine)}" for machine in site.machines]
        commands += ["luns/lun1 set alua alua_tg_pt_gp_name=second", "exit"]
        self.server.write("commands", "\n".join(commands).encode())
        self.server.do(f"wipefs --all /dev/vdc; targetcli <commands; mkdir {self.RESERVATIONS}; sync")

    def portal_group(self, interface: int) -> int:
        return PATHS.index(interface) + 1

    def start(self) -> None:
        self.server.switch_on()
        self.server.do("targetctl restore")

    def kill(self) -> None:
        self.server.do("sync")  # LIO does not flush its reservation file
        self.server.pull_plug()

    def set_second_path(self, *, is_standby: bool) -> None:
        """Sets the ALUA state of the second portal group."""
        state = 2 if is_standby else 0
        self.server.do(f"echo {state} >/sys/kernel/config/target/core/*/san/alua/second/alua_access_state")
