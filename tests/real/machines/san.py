"""The recipe for PostgreSQL with `--fence disk`, on iSCSI: a whole disk, multipath, and layers.

The tests with LIO do not restart the storage server.
"""

import re

from tests.real.hosts import recipe_pages
from tests.real.machines.checkers import check_file_system
from tests.real.machines.site import Machine
from tests.real.machines.target import PATHS, Target, TgtTarget, wwid
from tests.real.machines.trial import PostgreSQL

_MULTIPATH_CONF = b"""defaults {
    reservation_key file
    find_multipaths greedy
    path_grouping_policy multibus
    no_path_retry queue
    uxsock_timeout 30000
}
blacklist {
    devnode "^vd"
}
"""
# The exit codes of sg3_utils(8).
_UNIT_ATTENTION = 6
_CONFLICT = 24


def _accepts_write(machine: Machine, path: str) -> bool:
    """Sends WRITE for sector 1 past the kernel's cache, whose earlier errors would hide the answer."""
    write = f"sg_raw --readonly --send=512 --infile=/dev/zero {path} 2a 00 00 00 00 01 00 00 01 00"
    code = _UNIT_ATTENTION
    while code == _UNIT_ATTENTION:
        code = int(machine.do(f"set +e; {write} &>/dev/null; echo $?"))
    assert code in (0, _CONFLICT), f"sg_raw exits with {code} for {path} on {machine.name}"
    return code == 0


class SAN(PostgreSQL):
    starts_at_boot = False
    interfaces: tuple[int, ...] = PATHS[:1]
    luns: tuple[int, ...] = (1,)
    device = f"/dev/disk/by-id/scsi-{wwid(1)}"
    first_members = ""

    def set_up(self) -> None:
        self.target = self.create_target()
        self.site.on_both(self.attach)
        self.prepare_disks()
        super().set_up()

    def create_target(self) -> Target:
        return TgtTarget(self.site, self.luns)

    def attach(self, machine: Machine) -> None:
        self.target.attach(machine, self.interfaces)

    def detach(self, machine: Machine) -> None:
        self.target.detach(machine)

    def prepare_disks(self) -> None:
        pass

    def adapted(self, line: str) -> str:
        if line.startswith("apt-get"):  # the image has the packages, and apt is slow to find that out
            return "true"
        line = line.replace("/dev/disk/by-id/virtio-shared", self.device)
        line = line.replace("virtio-shared", "_netdev")
        line = line.replace(" noauto ", " noauto,_netdev ")
        line = line.replace(" add ", f" add {self.first_members} ")
        return line.replace("--fence watchdog", "--fence disk")

    def add_command(self, fence: str = "disk") -> str:
        """Returns the recipe's `service add` command, with this fence."""
        line = self.adapted(recipe_pages.commands(self.page, "Set it up")[-1])
        line = line.replace("--fence disk", f"--fence {fence}")
        return f"{line} --lease {self.lease_s} --timeout 60 --never-paused"

    def add(self, machine: Machine, fence: str = "disk") -> str:
        return machine.do(f"{self.add_command(fence)}; sync")

    # What the disks say, past polity

    def writable_paths(self, machine: Machine) -> int:
        """Counts the paths that accept a write. It goes to a sector that no layer uses."""
        paths = [self.target.path_to(lun, interface) for lun in self.luns for interface in self.interfaces]
        return sum(_accepts_write(machine, path) for path in paths)

    def can_write(self, machine: Machine) -> bool:
        return self.writable_paths(machine) == len(self.luns) * len(self.interfaces)

    def keys(self, machine: Machine) -> set[str]:
        output = self.persist(machine, "--read-keys")
        return set(re.findall(r"^ +(0x\w+)$", output, re.MULTILINE))

    def persist(self, machine: Machine, options: str) -> str:
        """Runs sg_persist on the first path, again after each unit attention."""
        command = f"sg_persist --no-inquiry {options} {self.target.path_to(1, self.interfaces[0])}"
        return machine.do(f"until {command}; do test $? = {_UNIT_ATTENTION}; done")

    def check_fence(self) -> None:
        assert self.can_write(self.holder), "the disk refuses a path of the holder"
        assert not self.writable_paths(self.standby), "the standby can write"

    # The end

    def finish(self) -> str:
        verdict = super().finish()
        self.site.on_both(self.detach)
        self.target.kill()
        return verdict.replace("never on both machines", "no reset")

    def check_disk(self) -> None:
        assert all(map(self.can_write, self.site.machines)), "the last removal has not freed the disk"
        self.check_file_systems()

    def check_file_systems(self) -> None:
        check_file_system(self.target.disks[1])


class Multipath(SAN):
    interfaces = PATHS
    device = f"/dev/mapper/{wwid(1)}"

    def attach(self, machine: Machine) -> None:
        machine.write("/etc/multipath.conf", _MULTIPATH_CONF)
        machine.do("systemctl add-wants --no-reload sysinit.target multipathd; systemctl start multipathd")
        super().attach(machine)
        self.wait_for_paths(machine, 2)

    def detach(self, machine: Machine) -> None:
        machine.do("udevadm settle; multipath -F; systemctl stop multipathd.socket multipathd")
        machine.do("rm -r /etc/multipath* /etc/systemd/system/sysinit.target.wants/multipathd.service")
        super().detach(machine)

    def wait_for_paths(self, machine: Machine, count: int) -> None:
        def active() -> int:
            return len(re.findall(r" \d+:\d+ A ", machine.do("dmsetup status --target multipath")))

        self.wait(lambda: active() == count, f"{count} active paths on {machine.name}", every_s=3)


class Layers(SAN):
    """The database is on LVM in a partition, and a second disk has LUKS."""

    luns = (1, 2)
    device = "/dev/san/data"
    first_members = "luks-volume@vault volume-group@san srv.mount"
    _KEY = "/etc/cryptsetup-keys.d/vault.key"

    @property
    def _open_vault(self) -> str:
        return f"cryptsetup open --key-file {self._KEY} {self.target.path_to(2, PATHS[0])} vault"

    def prepare_disks(self) -> None:
        db1, db2 = self.site.machines
        first, second = (self.target.path_to(lun, PATHS[0]) for lun in self.luns)
        for machine in self.site.machines:
            machine.do(
                f"""cd /usr/share/polity/docs/samples
                cp {{luks-volume,volume-group}}@.service /etc/systemd/system
                mkdir -p /etc/cryptsetup-keys.d; echo trial >{self._KEY}
                echo '/dev/mapper/vault /srv ext4 noauto,_netdev 0 2' >>/etc/fstab"""
            )
        db1.do(
            f"""echo type=8e | sfdisk --lock {first}; udevadm settle
            vgcreate --setautoactivation n san {first}-part1
            lvcreate --yes --extents 100%FREE --name data san
            cryptsetup luksFormat -q --label vault --pbkdf pbkdf2 --pbkdf-force-iterations 1000 \\
                --luks2-keyslots-size 1M {second} {self._KEY}
            {self._open_vault}; mkfs.ext4 -q /dev/mapper/vault 16M; udevadm settle; cryptsetup close vault"""
        )
        db2.do(f"blockdev --rereadpt {first}; udevadm settle")

    def check_file_systems(self) -> None:
        self.holder.do(f"vgchange --activate y san; e2fsck -fn {self.device}; vgchange --activate n san")
        self.holder.do(f"{self._open_vault}; e2fsck -fn /dev/mapper/vault; cryptsetup close vault")
