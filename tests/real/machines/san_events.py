"""What happens to machines with `--fence disk`. After each event, only the holder can write."""

import hashlib
import re

from tests.real.hosts.machine import ROOT
from tests.real.machines import events
from tests.real.machines.san import SAN, Layers, Multipath
from tests.real.machines.target import PATHS


def _expect_commits_elsewhere(trial: SAN) -> None:
    trial.expect_take_over()
    trial.client.wait_for_commits()


def _expect_reservation(trial: SAN) -> None:
    def is_reserved() -> bool:
        return "Key=" in trial.persist(trial.standby, "--read-reservation")

    trial.expect("reserved again", is_reserved)


def _expect_refused_commit(trial: SAN) -> None:
    trial.holder.do("grep /var/lib/postgresql /proc/mounts")
    trial.holder.do("cd /; ! runuser -u postgres -- psql -Xc 'INSERT INTO orders DEFAULT VALUES'")
    assert not trial.writable_paths(trial.holder), "the deposed node can write"


def _depose_at_work(trial: SAN) -> None:
    """A pinned holder keeps working without its cable, and a person takes it for dead."""
    trial.site.polity(f"pin {trial.role} --timeout 200")
    trial.holder.cut_cable()
    unblock = f"service unblock {trial.role} --yes"
    trial.wait(lambda: "no longer waits" in trial.site.try_polity(unblock).stdout, "the unblock", every_s=10)
    _expect_commits_elsewhere(trial)


# Faults


def transfer(trial: SAN) -> None:
    events.transfer(trial)
    journal = trial.standby.do(f"journalctl -b -o short-unix -n 50 -u polity-service@{trial.unit}")
    began_s = float(re.findall(r"^(\S+) .* and starts ", journal, re.MULTILINE)[-1])
    ended_s = float(re.findall(r"^(\S+) .* has reserved ", journal, re.MULTILINE)[-1])
    trial.report(f"{ended_s - began_s:.2f} s of that for the fence")


def pause(trial: SAN) -> None:
    trial.holder.do("dmesg --clear")
    with trial.overlapping():
        trial.holder.pause()
        _expect_commits_elsewhere(trial)
        trial.holder.resume()
        trial.expect_stop()
    assert "reservation conflict" in trial.holder.do("dmesg"), "the woken machine has tried no write"
    assert "may be damaged" not in trial.status()


def wrong_unblock(trial: SAN) -> None:
    with trial.overlapping():
        _depose_at_work(trial)
        _expect_refused_commit(trial)
        trial.holder.mend_cable()
        trial.expect_stop()


def mount_on_standby(trial: SAN) -> None:
    before = trial.server()
    with trial.overlapping():
        trial.standby.do(f"dmesg --clear; ! mount {trial.device} /mnt")
    assert "reservation conflict" in trial.standby.do("dmesg")
    assert trial.server() == before, "the holder was disturbed"


def fsck_on_standby(trial: SAN) -> None:
    before = trial.server()
    trial.standby.do(f"dmesg --clear; ! e2fsck -fy {trial.device}")
    assert "reservation conflict" in trial.standby.do("dmesg")
    assert trial.server() == before, "the holder was disturbed"


def target_restart(trial: SAN) -> None:
    before = trial.server()
    trial.target.kill()
    trial.target.start()
    trial.client.wait_for_commits()
    trial.watch(15)  # for the standby's login
    _expect_reservation(trial)
    trial.client.wait_for_commits()
    assert trial.server() == before, "the work has stopped"


def lost_session(trial: SAN) -> None:
    """tgt gives a new session no key, so the holder's own writes fail until it has registered again."""
    trial.holder.cut_cable(PATHS[0])
    trial.wait(lambda: "LOGGED_IN" not in trial.holder.do("cat /sys/class/iscsi_session/*/state"), "the loss")
    trial.holder.mend_cable(PATHS[0])
    trial.client.wait_for_commits()
    trial.site.polity(f"clear {trial.role}")  # a restart on the read-only mount leaves the node unfit


def unfit_standby(trial: SAN) -> None:
    for interface in trial.interfaces:
        trial.standby.cut_cable(interface)
    trial.expect_status("unfit")
    for interface in trial.interfaces:
        trial.standby.mend_cable(interface)
    trial.wait(lambda: "unfit" not in trial.status(), "a fit standby", every_s=5)


def lost_path(trial: Multipath) -> None:
    before = trial.server()
    for interface in PATHS:
        trial.holder.cut_cable(interface)
        trial.wait_for_paths(trial.holder, 1)
        trial.client.wait_for_commits()
        trial.holder.mend_cable(interface)
        trial.wait_for_paths(trial.holder, 2)
        trial.client.wait_for_commits()
    assert trial.server() == before, "the work has stopped"


def lost_path_at_take_over(trial: Multipath) -> None:
    """Each node lacks a path while the role moves. multipathd must register only that of the new holder."""
    for machine in trial.site.machines:
        machine.cut_cable(PATHS[1])
    for machine in trial.site.machines:
        trial.wait_for_paths(machine, 1)
    with trial.overlapping():
        _depose_at_work(trial)
        for machine in trial.site.machines:
            machine.mend_cable(PATHS[1])
            trial.wait_for_paths(machine, 2)
        _expect_refused_commit(trial)
        trial.holder.mend_cable()
        trial.expect_stop()


# An operator's work


def fence_trial(trial: SAN) -> None:
    assert "refuses writes" in trial.standby.do("polity service test-fence")
    assert "the fence was not tested" in trial.holder.do("! polity service test-fence")


def broken_fence_trial(trial: SAN) -> None:
    """The standby gets a key while the role is paused, so that no holder removes it, or changes the disk."""
    disk = trial.target.disks[1]
    trial.site.polity(f"pause {trial.role} --timeout 300")
    trial.persist(trial.standby, "--out --register-ignore --param-sark=1")
    before = hashlib.sha256(disk.read_bytes()).digest()
    assert "still accepts writes from" in trial.standby.do("! polity service test-fence")
    assert hashlib.sha256(disk.read_bytes()).digest() == before, "the trial has changed the disk"
    trial.site.polity(f"resume {trial.role}")


def freed_by_hand(trial: SAN) -> None:
    section = (ROOT / "docs/guides/disk-fence.md").read_text().partition("## Freeing a disk")[2]
    section = section.replace("/dev/sda", trial.target.path_to(1, PATHS[0]))
    lines = re.findall(r"^# (sg_.+)", section, re.MULTILINE)
    trial.site.polity(f"pause {trial.role} --timeout 300")
    trial.standby.do("\n".join(["set +e", *lines]))
    assert not trial.keys(trial.standby), "keys are left"
    assert trial.can_write(trial.standby), "the disk is not free"
    trial.site.polity(f"resume {trial.role}")


def unsuitable_disks(trial: SAN) -> None:
    machine = trial.standby
    machine.do("modprobe scsi_debug; udevadm settle")
    without_reservations = machine.do("ls /dev/disk/by-id/scsi-333333*").strip()
    refusals = {
        "/dev/vdc": "not a SCSI disk",
        without_reservations: "does not support SCSI persistent reservations",
    }
    for device, words in refusals.items():
        machine.write("/run/systemd/system/opt.mount", f"[Mount]\nWhat={device}\nWhere=/opt\n".encode())
        answer = machine.do(
            "systemctl daemon-reload; ! polity service add opt.mount --fence disk --timeout 99"
        )
        assert words in answer
        assert "--fence manual" in answer
    machine.do("rm /run/systemd/system/opt.mount; modprobe --remove scsi_debug")


def export(trial: SAN) -> None:
    assert re.search(r"service add .*--fence[= ]disk", trial.holder.do("polity export"))


def adoption(trial: SAN) -> None:
    before = trial.server()
    trial.standby.do(f"polity service remove {trial.role}")
    assert not trial.writable_paths(trial.standby), "the first removal has freed the disk"
    trial.holder.do(f"polity service remove {trial.role} --keep-running")
    assert not trial.keys(trial.standby), "the last removal has left keys"
    trial.add(trial.holder)
    trial.add(trial.standby)
    assert trial.server() == before, "the work has stopped"


def other_fence(trial: SAN) -> None:
    trial.add(trial.standby, "manual")
    assert not trial.writable_paths(trial.standby), "the first change has freed the disk"
    trial.add(trial.holder, "manual")
    assert trial.can_write(trial.standby), "the last change has not freed the disk"
    trial.client.wait_for_commits()
    trial.add(trial.standby)
    trial.add(trial.holder)


EVENTS = {
    SAN: (
        transfer,
        pause,
        events.pulled_plug,
        events.cut,
        mount_on_standby,
        fsck_on_standby,
        wrong_unblock,
        target_restart,
        lost_session,
        unfit_standby,
        fence_trial,
        unsuitable_disks,
        other_fence,
        events.pinned_cut,
        events.upgrade,
    ),
    Multipath: (
        transfer,
        fence_trial,
        lost_path,
        lost_path_at_take_over,
        pause,
        target_restart,
        export,
        adoption,
        broken_fence_trial,
        freed_by_hand,
    ),
    Layers: (transfer, fence_trial, pause),
}
