"""Disk maintenance below a running mirror: replacing, growing and verifying disks, and taking DRBD down."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.real.machines import mirror
from tests.real.machines.mirror import DATA, LINK, Mirror
from tests.real.machines.site import Machine

_SECTOR = 512
_SEVERAL_CHECKS_S = 20
"""Long enough for a supervisor to inspect its mirror repeatedly, and to act on the result."""


class Volumes(Mirror):
    """The mirror recipe on logical volumes, which can grow and be replaced under another name."""

    def make_replica(self, machine: Machine, prompt: str) -> None:
        machine.do("vgcreate vg /dev/vdc; lvcreate --yes --size 160M --name r0 vg")
        super().make_replica(machine, prompt)

    def adapted(self, line: str) -> str:
        if line.startswith("apt-get"):  # the image has the packages, and apt is slow to find that out
            return "true"
        return line.replace("/dev/disk/by-id/virtio-own", "/dev/vg/r0")

    def volume(self, machine: Machine) -> str:
        return machine.do("echo /dev/vg/*").strip()

    def backing_file(self, machine: Machine) -> Path:
        _, length, _, _, start = machine.do("dmsetup table /dev/vg/*").split()
        copy = machine.own_disk.with_suffix(".volume")
        with machine.own_disk.open("rb") as disk:
            disk.seek(int(start) * _SECTOR)
            copy.write_bytes(disk.read(int(length) * _SECTOR))
        return copy

    def release_disk(self, machine: Machine) -> None:
        machine.do("drbdadm down r0; vgremove --yes vg")
        super().release_disk(machine)

    def steps(self, heading: str) -> list[tuple[Machine, str]]:
        """Returns the commands of a procedure. In the recipe, db1 is the holder and db2 the standby."""
        machines = {"db1": self.holder, "db2": self.standby}
        found = re.findall(r"^(db\S+) # (.+)$", self.section(heading), re.MULTILINE)
        assert found, f"{self.page} has no commands under {heading!r}"
        return [(machines[name], command) for prompt, command in found for name in prompt.split(",")]

    def reload(self, *machines: Machine) -> None:
        """Reloads supervisors as a package upgrade does, so that they forget what they have cached."""
        for machine in machines:
            machine.do("polity service reload")
        self.watch(_SEVERAL_CHECKS_S)

    def expect_healthy(self) -> None:
        self.settle()
        self.wait(lambda: not self.mirror_problems(), "a status without mirror problems", every_s=3)

    def mirror_problems(self) -> list[str]:
        return [problem["text"] for problem in self.verdict()["problems"] if "r0" in problem["text"]]

    @contextmanager
    def without_restart(self) -> Iterator[None]:
        before = self.holder, self.server()
        yield
        self.expect_healthy()
        assert (self.holder, self.server()) == before, "the database was restarted"


def _is_up(machine: Machine) -> bool:
    return " ro:" in machine.do("test ! -e /proc/drbd || cat /proc/drbd")


def _file_system_size(machine: Machine) -> int:
    return int(machine.do(f"stat --file-system --format=%b {DATA}"))


def taken_down(trial: Volumes) -> None:
    """On a drained node, `drbdadm down` lasts through a reload, until the undrain."""
    node = trial.standby
    with trial.without_restart():
        trial.site.polity(f"drain {node.name} --timeout 200")
        node.do("drbdadm down r0")
        trial.watch(_SEVERAL_CHECKS_S)
        assert not _is_up(node), "polity brought DRBD up on a drained node"
        trial.reload(node)
        assert not _is_up(node), "the reload brought DRBD up on a drained node"
        trial.client.wait_for_commits()
        trial.site.polity(f"undrain {node.name}")


def taken_down_until_reboot(trial: Volumes) -> None:
    node = trial.standby
    with trial.without_restart():
        trial.site.polity(f"drain {node.name} --timeout 200")
        node.do("drbdadm down r0; sync")
        node.switch_on()
        trial.wait(lambda: _is_up(node), "DRBD to come up after the reboot", every_s=3)
        trial.site.polity(f"undrain {node.name}")


def grown_disks(trial: Volumes) -> None:
    """The supervisors are reloaded between `lvextend` and `drbdadm resize`."""
    size = _file_system_size(trial.holder)
    with trial.without_restart():
        for machine, command in trial.steps("Grow the disks"):
            if command.startswith("drbdadm resize"):
                trial.reload(*trial.site.machines)
                trial.settle()
            machine.do(command.replace("+10G vg/r0", f"+16M {trial.volume(machine)}"))
    assert _file_system_size(trial.holder) > size, "the file system has not grown"


def reboot_with_grown_disk(trial: Volumes) -> None:
    """DRBD has to move its metadata when it attaches the disk.

    Only one disk grows. With both, the kernel can deadlock when it reconnects, as the recipe warns.
    """
    with trial.without_restart():
        trial.standby.do(f"lvextend --size +16M {trial.volume(trial.standby)}; sync")
        trial.standby.switch_on()


def differing_copies(trial: Volumes) -> None:
    """Status reports the blocks that `drbdadm verify` finds, and the repair restores the holder's data."""
    *verification, (repairing_node, repair) = trial.steps("Verify the copies")
    trial.holder.do(f"dd if=/dev/zero of={DATA}/zeros bs=4k count=1 conv=fsync; sync")
    sector = re.findall(
        r"^ +0:.*?: +(\d+)", trial.holder.do(f"filefrag -e -b512 {DATA}/zeros"), re.MULTILINE
    )[0]
    with trial.without_restart():
        volume = trial.volume(trial.standby)
        trial.standby.do(f"dd if=/dev/urandom of={volume} seek={sector} count=1 oflag=direct")
        for machine, command in verification:
            machine.do(command)
        trial.expect_problem("out of sync")
        repairing_node.do(repair)
        trial.wait(lambda: not trial.mirror_problems(), "the repair", every_s=3)
    trial.holder.do(f"dd if={DATA}/zeros bs=4k iflag=direct | cmp --bytes=4096 - /dev/zero")


def broken_other_resource(trial: Volumes) -> None:
    """A syntax error in another resource's file prevents neither a failover nor the old holder's return."""
    draft = "/etc/drbd.d/r1.res"
    trial.site.on_both(lambda machine: machine.do(f"echo 'resource r1 {{ disk' >{draft}; sync"))
    trial.expect_problem("r1.res")
    trial.watch(_SEVERAL_CHECKS_S)
    trial.start_clock()
    mirror.holder_loses_power(trial)
    trial.holder.switch_on()
    trial.settle()
    trial.site.on_both(lambda machine: machine.do(f"rm {draft}; sync"))


def replaced_disk(trial: Volumes) -> None:
    """The standby gets a disk with a new name, and later has the only up-to-date copy on it.

    Its supervisor is reloaded, and the old holder reaches it over DRBD's link before it reaches the voters.
    """
    old_holder, node = trial.holder, trial.standby
    old = trial.volume(node)
    new = f"{old}x"
    with trial.without_restart():
        (_, detach), (_, attach) = trial.steps("Replace a disk")
        node.do(detach)
        trial.expect_problem(f"has lost its disk on {node.name}")
        node.do(
            f"""size=$(blockdev --getsize64 {old}); blkdiscard --force --zeroout {old}; lvremove --yes {old}
            lvcreate --yes --size ${{size}}b --name {Path(new).name} vg
            sed -i s,{old},{new}, /etc/drbd.d/r0.res; {attach}; sync"""
        )

    trial.start_clock()
    old_holder.cut_cable()
    old_holder.cut_cable(LINK)
    mirror.outlast_old_holder(trial, lambda: None)
    old_holder.do("sync")
    old_holder.pull_plug()
    node.do("dmesg --clear")
    trial.reload(node)
    trial.client.wait_for_commits()

    old_holder.mend_cable(LINK)
    old_holder.switch_on()
    trial.watch(2 * _SEVERAL_CHECKS_S)
    old_holder.mend_cable()
    trial.settle()
    assert "SyncTarget" not in node.do("dmesg"), "the up-to-date copy was overwritten"


EVENTS = {
    Volumes: (
        taken_down,
        taken_down_until_reboot,
        grown_disks,
        reboot_with_grown_disk,
        differing_copies,
        broken_other_resource,
        replaced_disk,
    )
}
