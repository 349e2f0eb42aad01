"""A pause under `--fence watchdog`. It may damage the disk, so this trial has no data to lose."""

from tests.real.machines.trial import MachineScenario

_WARNING = "pausing this virtual machine"
_ERROR = "may be damaged"


class Unreserved(MachineScenario):
    role, unit, work = "files", "srv.mount", "disk"

    def set_up(self) -> None:
        self.site.machines[0].do("mkfs.ext4 -qF /dev/vdb 16M")
        add = f"polity service add srv.mount --role {self.role} --fence watchdog --lease {self.lease_s}"
        for machine in self.site.machines:
            machine.do("echo '/dev/vdb /srv ext4 noauto 0 0' >>/etc/fstab; systemctl daemon-reload")
            assert _WARNING in machine.do(f"{add} --timeout 30 --dry-run || true")
            machine.do(f"{add} --timeout 30 --never-paused")
        self.settle()

    def finish(self) -> str:
        super().finish()
        self.site.on_both(lambda machine: machine.do("sed -i /srv/d /etc/fstab; systemctl daemon-reload"))
        return "the double mount was reported"


def pause(trial: Unreserved) -> None:
    site = trial.site
    assert _WARNING in trial.standby.do("polity doctor || true")
    trial.holder.pause()
    trial.expect_take_over()
    with trial.overlapping():
        trial.holder.resume()
        trial.expect_stop()
    trial.expect_status(_ERROR)
    trial.holder.do("systemctl restart polity")
    trial.expect_status(_ERROR)
    assert site.try_polity("status").returncode
    trial.settle()
    site.polity(f"clear {trial.role}")
    assert _ERROR not in trial.status()


EVENTS = {Unreserved: (pause,)}
