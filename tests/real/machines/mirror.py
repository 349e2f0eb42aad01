"""The recipe for a mirrored disk, and its events. Both machines become voters, so these tests come last.

The machines run DRBD 8.4.11 and drbd-utils 9.22 from Debian 12. Pinning, and losing the link at the last
packet of a resynchronization, are tested only in simulation.
"""

import json
import re
import time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any

from tests.real.hosts import recipe_pages
from tests.real.hosts.package import run
from tests.real.machines import events, image, nfs
from tests.real.machines.checkers import Lookout
from tests.real.machines.monitoring import Monitoring
from tests.real.machines.site import Machine, Site, until
from tests.real.machines.trial import PostgreSQL

LINK = 2
"""The network card of DRBD."""
DATA = "/var/lib/postgresql"
_DRIVER = "/sys/bus/virtio/drivers/virtio_blk"


class Mirror(PostgreSQL):
    page = "mirror"

    def __init__(self, site: Site, lookout: Lookout, lease_s: int) -> None:
        super().__init__(site, lookout, lease_s // 2)  # no stop races with a reset

    def set_up(self) -> None:
        self.site.on_both(lambda machine: machine.do("polity join 10.0.0.3 --vote --timeout 500"))
        self.site.polity("voters sync --timeout 100")
        self.site.on_both(lambda machine: self.make_replica(machine, machine.name))
        for machine in self.site.machines:
            self.follow("Set it up", machine)
        self.start_client()

    def make_replica(self, machine: Machine, prompt: str) -> None:
        section = self.section("Make the mirror")
        machine.do(f"test ! -d {DATA}-15.old || mv {DATA}-15.old {DATA}/15")
        resource = section.partition("```text\n")[2].partition("```")[0]
        machine.write("/etc/drbd.d/r0.res", self.adapted(resource).encode())
        for line in re.findall(rf"^\S*{prompt}\S* # (.+)$", section, re.MULTILINE):
            machine.do(self.adapted(line))

    def check_fence(self) -> None:
        """Checks that the mirror has healed, and compares the disks from outside."""
        self.wait(lambda: self.mirror().get("state") == "in_sync", "a whole mirror", every_s=3)
        sectors = int(self.holder.do(f"fsfreeze --freeze {DATA}; cat /sys/block/drbd0/size"))
        try:
            run("cmp", f"--bytes={512 * sectors}", *map(self.backing_file, self.site.machines))
        finally:
            self.holder.do(f"fsfreeze --unfreeze {DATA}")

    def backing_file(self, machine: Machine) -> Path:
        """Returns a file with the contents of the disk below DRBD."""
        return machine.own_disk

    def release_disk(self, machine: Machine) -> None:
        machine.do("drbdadm down r0; rm -f /var/lib/drbd/*.lkbd")
        _erase(machine)

    def finish(self) -> str:
        verdict = super().finish()
        self.site.on_both(self.release_disk)
        return verdict.replace("never on both machines", "no reset, equal copies")

    def check_disk(self) -> None:
        for machine in self.site.machines:
            run("e2fsck", "-fn", self.backing_file(machine))

    def verdict(self) -> dict[str, Any]:
        answer = json.loads(self.site.try_polity("status --json").stdout)
        return answer.get("work") or {"services": [], "problems": []}

    def mirror(self) -> dict[str, Any]:
        return next((row["mirror"] for row in self.verdict()["services"] if row["mirror"]), {})

    def expect_problem(self, words: str) -> None:
        def is_shown() -> bool:
            return any(words in problem["text"] for problem in self.verdict()["problems"])

        self.wait(is_shown, f"status to say {words!r}", every_s=3)

    def expect_block(self) -> None:
        self.expect_problem("db is blocked")
        self.watch(15)
        assert not self.has_work(self.standby), "the stale copy has started"
        assert self.site.try_polity("status").returncode != 0

    def ride_out(self, fault: Callable[[], object], words: str) -> None:
        """Checks that a fault restarts nothing and shows in status."""
        server = self.server()
        self.measure_wait(fault)
        self.expect_problem(words)
        assert self.server() == server, "the server was restarted"

    def measure_wait(self, fault: Callable[[], object]) -> None:
        """Notes how long the writes wait after a fault."""
        self.holder.do("dmesg --clear")
        fault()
        commits = {len(self.client.confirmed()): time.monotonic()}
        while len(commits) < 12:
            commits.setdefault(len(self.client.confirmed()), time.monotonic())
            assert time.monotonic() < max(commits.values()) + 120, "the writes do not go on"
            time.sleep(0.1)
        gap_s = max(later - earlier for earlier, later in pairwise(commits.values()))
        self.report(f"at most {gap_s:.1f} s between commits")
        if times := re.findall(r"([\d.]+)\].*susp\(", self.holder.do("dmesg")):
            self.report(f"{float(times[1]) - float(times[0]):.1f} s of them for the handler")

    def lose_disk(self, machine: Machine) -> None:
        """Makes each access fail. The disk returns with its data at the next boot."""
        device = "$(dirname $(grep -lx own /sys/block/*/serial))/device"
        unbind = f"basename $(realpath {device}) | tee unbound >{_DRIVER}/unbind"
        self.ride_out(lambda: machine.do(unbind), f"has lost its disk on {machine.name}")

    def lose_link(self) -> None:
        self.ride_out(lambda: self.holder.cut_cable(LINK), f"only up-to-date copy is on {self.holder.name}")

    def expect_no_drain(self, machine: Machine) -> None:
        assert "only up-to-date copy" in self.site.try_polity(f"drain {machine.name} --timeout 8").stderr


def standby_loses_power(trial: Mirror) -> None:
    trial.ride_out(trial.standby.pull_plug, "is degraded")


def witness_loses_power(trial: Mirror) -> None:
    server = trial.server()
    trial.measure_wait(trial.site.pull_voters_plug)
    trial.watch(1.2 * trial.lease_s)
    trial.client.wait_for_commits()
    trial.site.switch_voter_on()
    assert trial.server() == server, "the server was restarted"


def all_lose_power(trial: Mirror) -> None:
    trial.site.on_both(Machine.pull_plug)
    trial.site.pull_voters_plug()
    trial.site.switch_voter_on()
    trial.site.on_both(Machine.switch_on)
    trial.expect_start()


def link(trial: Mirror) -> None:
    trial.lose_link()
    trial.expect_no_drain(trial.holder)
    trial.standby.do("! drbdadm primary r0")
    trial.holder.mend_cable(LINK)


def link_then_holder(trial: Mirror) -> None:
    trial.lose_link()
    trial.holder.pull_plug()
    trial.expect_block()
    trial.holder.switch_on()
    trial.client.wait_for_commits()  # it needs no peer
    trial.holder.mend_cable(LINK)


def isolated_holder(trial: Mirror) -> None:
    """Its writes freeze, and it must stop without any answer."""
    trial.holder.cut_cable()
    trial.holder.cut_cable(LINK)
    outlast_old_holder(trial, lambda: None)
    trial.holder.mend_cable(LINK)


def paused_holder(trial: Mirror) -> None:
    trial.holder.pause()
    outlast_old_holder(trial, trial.holder.resume)


def outlast_old_holder(trial: Mirror, wake: Callable[[], object]) -> None:
    """Both have a mount for a while, each of its own copy."""
    with trial.overlapping():
        trial.expect_take_over()
        trial.client.wait_for_commits()
        wake()
        trial.expect_stop()


def stuck_holder(trial: Mirror) -> None:
    """It cannot unmount, and its kernel keeps the link, so the standby has to cut it."""
    events.pin_mount(trial)
    trial.holder.cut_cable()
    outlast_old_holder(trial, lambda: trial.holder.do("losetup --detach-all"))


def holder_loses_power(trial: Mirror) -> None:
    """On a direct cable, the standby also loses the carrier, and with it the address."""
    trial.holder.pull_plug()
    trial.standby.do(f"ip link set eth{LINK} down; ip address flush eth{LINK}")
    trial.expect_take_over()
    trial.client.wait_for_commits()
    trial.standby.do(f"ip link set eth{LINK} up")


def holder_loses_disk(trial: Mirror) -> None:
    trial.lose_disk(trial.holder)
    trial.expect_no_drain(trial.standby)
    _erase(trial.holder)
    trial.holder.do(f"cat unbound >{_DRIVER}/bind; udevadm settle")
    for line in recipe_pages.commands(trial.page, "Replace a disk"):
        trial.holder.do(line)


def standby_loses_disk(trial: Mirror) -> None:
    """The disk returns after a boot, with metadata that knows of no fault."""
    trial.lose_disk(trial.standby)
    trial.site.on_both(Machine.pull_plug)
    trial.standby.switch_on()
    trial.expect_block()


def _begin_slow_resync(trial: Mirror) -> None:
    trial.holder.do(f"dd if=/dev/urandom of={DATA}/ballast bs=1M count=20 conv=fsync")
    for machine in trial.site.machines:  # they swap their rates when they connect
        machine.do("drbdsetup disk-options 0 --c-max-rate=250k")
    trial.holder.mend_cable(LINK)
    trial.expect_problem("is resyncing")
    trial.wait(lambda: trial.mirror()["percent"] > 5, "some progress")
    trial.standby.do("grep SyncTarget /proc/drbd")


def page_metrics_and_messages(trial: Mirror) -> None:
    monitoring = Monitoring(trial.site)
    trial.wait(lambda: monitoring.synced_ratio() == 1, "the metric of a whole mirror")
    trial.lose_link()
    trial.wait(lambda: monitoring.synced_ratio() == 0, "the metric of a broken mirror")
    monitoring.expect_on_page(f"is degraded.*only up-to-date copy is on {trial.holder.name}", "broken.png")
    monitoring.expect_message("WARN.* mirror r0 of db is degraded")
    _begin_slow_resync(trial)
    trial.wait(lambda: 0.05 < monitoring.synced_ratio() < 0.99, "the metric of a resync")
    monitoring.expect_on_page("is resyncing to db.: \\d+% done", "resync.png")
    trial.site.on_both(lambda machine: machine.do("drbdadm adjust r0"))
    monitoring.expect_message("OK.* mirror r0 of db")
    trial.wait(lambda: monitoring.synced_ratio() == 1, "the metric of a whole mirror")


def nfs_through_own_address(trial: Mirror) -> None:
    """The client still reaches the deposed holder, whose kernel must not confirm the frozen write."""
    add = recipe_pages.commands(trial.page, "Set it up")[-1].replace(" --ip", " nfs-server --ip")
    export = f"echo '{DATA}/files *(rw,sync,no_subtree_check,fsid=0)' >/etc/exports"
    trial.holder.do(f"install -d -o nobody {DATA}/files")
    trial.site.polity("pause db --timeout 200")
    trial.site.on_both(lambda machine: machine.do(f"{export}; {add} --lease {trial.lease_s} --timeout 200"))
    trial.site.polity("resume db")
    trial.settle()
    client = trial.standby
    trial.holder.do("systemctl is-active nfs-server")
    client.write("writer.py", nfs.WRITER.encode())
    own_address = image.address(1, trial.holder.number)
    client.do(f"mount -t nfs4 {own_address}:/ /mnt; {nfs.START_WRITER}")
    trial.wait(lambda: len(client.do("cat /run/synced").split()) > 3, "writes by NFS", every_s=3)
    trial.start_clock()
    isolated_holder(trial)
    synced = client.do("cat /run/synced; systemctl kill --signal=KILL writer; umount -fl /mnt").split()
    lost = set(synced) - set(client.do(f"tr -d ' \\0' <{DATA}/files/orders").split())
    assert not lost, f"{len(lost)} of {len(synced)} synced writes are lost"
    trial.report(f"none of {len(synced)} synced writes lost")


def death_during_resync(trial: Mirror) -> None:
    trial.lose_link()
    _begin_slow_resync(trial)
    trial.holder.pull_plug()
    trial.expect_block()
    assert "no complete copy" in trial.standby.do("! polity service accept-loss db --yes")
    trial.standby.do("drbdadm adjust r0")


def rolling_reboot(trial: Mirror) -> None:
    for machine in (trial.standby, trial.holder):
        trial.site.polity(f"drain {machine.name} --timeout 400")
        machine.do("systemctl start --no-block --job-mode=replace-irreversibly poweroff.target")
        until(lambda machine=machine: not machine.is_on, "the shutdown")
        machine.switch_on()
        trial.site.polity(f"undrain {machine.name}")


def accepted_loss(trial: Mirror) -> None:
    """Only the commits since the cut may be lost. The other copy returns, and is overwritten."""
    mirrored = trial.client.confirmed()
    trial.lose_link()
    (accept,) = recipe_pages.commands(trial.page, "Accept a loss")
    assert "may still be running" in trial.standby.do(f"! {accept} --yes")
    trial.holder.pull_plug()
    trial.standby.do("drbdadm outdate r0")  # as after a shutdown
    trial.expect_block()
    trial.client.given_up |= trial.client.confirmed() - mirrored
    assert f"all data that {trial.holder.name} has written" in trial.standby.do(f"! {accept}")
    trial.standby.do(f"{accept} --yes")
    trial.expect_take_over()
    trial.holder.mend_cable(LINK)


def wrong_settings(trial: Mirror) -> None:
    machine = trial.standby
    assert "refuses writes" in machine.do("polity service test-fence")
    machine.do("drbdsetup disk-options 0 --fencing=dont-care")
    trial.expect_status("runs r0 without `disk { fencing resource-and-stonith; }`")
    add = f"{recipe_pages.commands(trial.page, 'Set it up')[-1]} --lease {trial.lease_s} --timeout 60"
    assert "neither fencing nor a quorum" in machine.do("! " + add.replace("--fence disk", "--fence manual"))
    assert "drbdadm adjust r0" in machine.do("polity doctor || true")
    machine.do(f"drbdadm adjust r0; {add}; sync")


def new_server(trial: Mirror) -> None:
    server = trial.server()
    new = trial.standby
    new.pull_plug()
    new.erase_system()
    _erase(new)
    new.switch_on()
    new.install(trial.site.folder / "current.deb")
    new.make_serf_patient()
    new.do(f"echo {trial.site.key} | polity join 10.0.0.3 --timeout 500")
    trial.make_replica(new, "db2")
    trial.follow("Set it up", new)
    assert trial.server() == server, "the server was restarted"


def _erase(machine: Machine) -> None:
    run("fallocate", "--punch-hole", f"--length={machine.own_disk.stat().st_size}", machine.own_disk)


EVENTS = {
    Mirror: (
        events.transfer,
        link,
        paused_holder,
        holder_loses_power,
        standby_loses_power,
        witness_loses_power,
        all_lose_power,
        link_then_holder,
        isolated_holder,
        stuck_holder,
        page_metrics_and_messages,
        holder_loses_disk,
        standby_loses_disk,
        death_during_resync,
        events.replacement,
        rolling_reboot,
        accepted_loss,
        new_server,
        wrong_settings,
        nfs_through_own_address,  # it changes the line
    )
}
