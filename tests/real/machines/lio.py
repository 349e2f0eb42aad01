"""Tests `--fence disk` on LIO, the iSCSI target of the Linux kernel, as Debian's targetcli sets it up."""

import re

from polity_cli.services.units.storage.interface import Storage
from tests.real.machines import san_events
from tests.real.machines.san import SAN, Multipath
from tests.real.machines.target import LioTarget


class LIO(SAN):
    """PostgreSQL on an LIO disk with one path."""

    target: LioTarget
    device = f"/dev/disk/by-id/scsi-{LioTarget.WWID}"

    def create_target(self) -> LioTarget:
        return LioTarget(self.site)


class ALUA(LIO, Multipath):
    """PostgreSQL on an LIO disk with two paths, each in its own portal group and ALUA port group."""

    device = f"/dev/mapper/{LioTarget.WWID}"


def missing_directory(trial: LIO) -> None:
    """On a stock target, `add` reports the cause and leaves the database running. Its hint fixes that."""
    before = trial.server()
    trial.standby.do(f"polity service remove {trial.role}")
    trial.holder.do(f"polity service remove {trial.role} --keep-running")
    trial.target.server.do(f"rm -r {LioTarget.RESERVATIONS}")

    refusal = trial.holder.do(f"! {trial.add_command()}")
    trial.holder.do(f"test ! -e /etc/systemd/system/polity-service@{trial.unit}.service")
    assert not trial.keys(trial.standby), "the check left a key on the disk"
    trial.client.wait_for_commits()

    (repair,) = re.findall(r"`(mkdir .+?)`", refusal)
    trial.target.server.do(repair)
    trial.add(trial.holder)
    trial.add(trial.standby)
    assert trial.server() == before, "the database was restarted"


def lost_directory(trial: LIO) -> None:
    """If the directory disappears after `add`, status reports why the next start fails."""
    trial.site.polity(f"pause {trial.role} --timeout 300")
    trial.target.server.do(f"rm -r {LioTarget.RESERVATIONS}")
    trial.site.polity(f"resume {trial.role}")
    trial.expect_status(LioTarget.RESERVATIONS)
    trial.target.server.do(f"mkdir {LioTarget.RESERVATIONS}")
    trial.site.polity(f"clear {trial.role}")


def idle_holder(trial: LIO) -> None:
    """The periodic checks neither rewrite the reservation file nor fill the target's log."""
    snapshot = f"stat --format=%y {LioTarget.RESERVATIONS}/*; dmesg | tail -n 1"
    before = trial.target.server.do(snapshot)
    trial.watch(4 * Storage.check_s)
    assert trial.target.server.do(snapshot) == before, "the checks write to the storage server's disk"


def standby_path(trial: ALUA) -> None:
    """A path in the ALUA standby state rejects every WRITE, whether it is fenced or not."""
    trial.target.set_second_path(is_standby=True)
    try:
        answer = trial.standby.do("polity service test-fence")
        assert re.search(r"refuses writes from db., over /dev/sd., /dev/sd.", answer), answer
        san_events.transfer(trial)
        trial.client.wait_for_commits()
        assert "ghost" in trial.standby.do("multipathd show paths"), "the path has left the standby state"
    finally:
        trial.target.set_second_path(is_standby=False)


def new_login(trial: LIO) -> None:
    """The holder logs in again and succeeds itself, so it has to remove the keys of its own old sessions."""
    trial.site.polity(f"drain {trial.standby.name} --force --timeout 300")
    trial.site.polity(f"pause {trial.role} --timeout 300")
    trial.detach(trial.holder)
    trial.attach(trial.holder)
    trial.site.polity(f"resume {trial.role}")
    trial.wait(lambda: len(trial.keys(trial.standby)) == 1 and trial.has_work(trial.holder), "the start", 5)
    trial.check_fence()
    trial.site.polity(f"undrain {trial.standby.name}")


_ON_ANY_PATHS = (
    missing_directory,
    san_events.transfer,
    san_events.fence_trial,
    idle_holder,
    new_login,
    lost_directory,
)
EVENTS = {
    LIO: (*_ON_ANY_PATHS, san_events.pause),
    ALUA: (*_ON_ANY_PATHS, standby_path, san_events.lost_path_at_take_over),
}
