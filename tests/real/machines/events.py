"""What happens to the machines, and what must follow. Any reset that an event does not expect is an error."""

from tests.real.hosts import recipe_pages
from tests.real.machines.trial import LVM, Docker, MachineScenario, Podman, PostgreSQL


def pin_mount(trial: MachineScenario) -> None:
    """A loop device keeps the mount busy, and has no process that polity could kill."""
    trial.holder.do("cd /var/lib/postgresql; truncate --size=1M pin; losetup --find pin")
    trial.start_clock()


def _freeze_checkpointer(trial: MachineScenario) -> str:
    checkpointer = trial.holder.do("pgrep --uid postgres --full checkpointer").strip()
    trial.holder.do(f"kill -STOP {checkpointer}")
    return checkpointer


def _signal(trial: MachineScenario, name: str, unit: str) -> None:
    trial.holder.do(f"systemctl kill --kill-whom=main --signal={name} {unit}")


def transfer(trial: MachineScenario) -> None:
    trial.transfer()
    trial.expect_stop()
    trial.expect_take_over()


def slow_stop(trial: MachineScenario) -> None:
    """With a quorum, the last checkpoint may take longer than a lease, and than pg_ctl's 60 s."""
    checkpointer = _freeze_checkpointer(trial)
    trial.transfer()
    trial.watch(max(70, 1.5 * trial.lease_s))
    trial.holder.do(f"kill -CONT {checkpointer}")  # fails if the process was killed
    trial.expect_stop()
    trial.expect_take_over()


def process_in_mount(trial: MachineScenario) -> None:
    trial.holder.do("systemd-run --collect sh -c 'cd /var/lib/postgresql && exec sleep infinity'")
    transfer(trial)


def busy_mount(trial: MachineScenario) -> None:
    pin_mount(trial)
    trial.transfer()
    trial.watch(1.5 * trial.lease_s)
    assert trial.has_work(trial.holder), "the mount was not busy"
    status = trial.site.try_polity("status")
    assert status.returncode != 0, status.stdout
    assert any("blocked" in line and trial.holder.name in line for line in status.stdout.splitlines())
    trial.holder.do("losetup --detach-all")
    trial.start_clock()
    trial.expect_take_over()


def cut(trial: MachineScenario) -> None:
    trial.holder.cut_cable()
    trial.expect_stop()
    trial.expect_take_over()


def cut_slow_stop(trial: MachineScenario) -> None:
    """Without a quorum, PostgreSQL is killed in time for the unmount."""
    _freeze_checkpointer(trial)
    cut(trial)


def cut_busy_mount(trial: MachineScenario) -> None:
    pin_mount(trial)
    trial.holder.cut_cable()
    trial.expect_reset()
    trial.expect_take_over()


def softdog(trial: MachineScenario) -> None:
    trial.standby.do("modprobe --remove i6300esb")
    trial.follow("Without a watchdog device", trial.standby)
    trial.standby.do("systemctl disable watchdog-driver@softdog; sync")  # the next boot has the card again
    trial.settle()
    trial.transfer()
    trial.wait(lambda: trial.has_work(trial.standby), "the move to softdog")
    trial.settle()
    assert trial.armed_devices(trial.holder) == ["Software Watchdog"]
    cut_busy_mount(trial)


def pulled_plug(trial: MachineScenario) -> None:
    trial.holder.pull_plug()
    trial.expect_take_over()


def killed_supervisor(trial: MachineScenario) -> None:
    _signal(trial, "KILL", f"polity-service@{trial.unit}")
    trial.expect_stop()
    trial.watch(6)  # until the lookout has seen the stop too
    trial.expect_start()


def frozen_supervisor(trial: MachineScenario) -> None:
    """systemd replaces the supervisor late in the lease. A slow machine may not check the stop in time."""
    trial.may_be_reset = True
    _signal(trial, "STOP", f"polity-service@{trial.unit}")
    _expect_work_to_go_on(trial)


def killed_watchdog_owner(trial: MachineScenario) -> None:
    trial.may_be_reset = True
    _signal(trial, "KILL", "polity-watchdog")
    _expect_work_to_go_on(trial)


def _expect_work_to_go_on(trial: MachineScenario) -> None:
    trial.watch(trial.lease_s)
    outcome = "a reset" if trial.holder.was_reset else "no reset"
    trial.expect(f"{outcome}, at work", lambda: any(map(trial.has_work, trial.site.machines)))


def no_quorum(trial: MachineScenario) -> None:
    trial.site.kill_voter()
    trial.expect_stop()
    trial.watch(0.75 * trial.lease_s)
    assert not any(map(trial.has_work, trial.site.machines)), "work without a quorum"
    trial.site.start_voter()
    trial.start_clock()
    trial.expect_start()


def upgrade(trial: MachineScenario) -> None:
    before = trial.server()
    trial.site.on_both(lambda machine: machine.do("dpkg -i polity.deb; sync"))
    trial.watch(trial.lease_s)
    assert trial.server() == before, "the upgrade has stopped the work"


def replacement(trial: MachineScenario) -> None:
    before = trial.server()
    trial.holder.do(f"systemctl reload polity-service@{trial.unit}")
    trial.watch(trial.lease_s)
    assert trial.server() == before, "the replacement has stopped the work"


def pinned_cut(trial: MachineScenario) -> None:
    before = trial.server()
    trial.site.polity(f"pin {trial.role}")
    trial.holder.cut_cable()
    trial.watch(1.5 * trial.lease_s)
    trial.holder.mend_cable()
    trial.site.polity(f"unpin {trial.role} --timeout 200")
    assert trial.server() == before, "the pinned work has stopped"


def fence_trial(trial: MachineScenario) -> None:
    """On the q35 machine. Its chipset's device is good enough only for a tie that exists, with a warning."""
    db1 = trial.site.machines[0]
    drain, test = recipe_pages.commands(trial.page, "Try the fence")
    assert "is not drained" in db1.do(f"! {test} --yes")
    db1.do(f"{drain}; modprobe --remove i6300esb")
    assert "(iTCO_wdt) did not reset the machine" in db1.do(f"! {test} --yes")
    assert "may not work as a fence" in db1.do("! polity service add --ip 10.0.0.101/24 --fence watchdog")
    db1.do("systemctl daemon-reload")
    trial.wait(lambda: "may not work as a fence" in trial.site.try_polity("status").stdout, "the warning")
    trial.holder = db1
    trial.start_clock()
    db1.do(f"modprobe i6300esb; systemd-run {test} --yes")
    trial.expect_reset()
    trial.site.polity("undrain db1")


def server_upgrade(trial: MachineScenario) -> None:
    """Runs the scripts of PostgreSQL's package, which stop and start the server as at an upgrade."""
    for machine in (trial.standby, trial.holder):
        machine.do("dpkg-reconfigure --frontend=noninteractive postgresql-15; sync")


def shutdown(trial: MachineScenario) -> None:
    trial.holder.do("systemctl start --no-block --job-mode=replace-irreversibly poweroff.target")
    trial.expect_take_over()
    trial.wait(lambda: not trial.holder.is_on, "the end of the shutdown")


def killed_client(trial: MachineScenario) -> None:
    """Docker's container survives the `run` command that started it."""
    _signal(trial, "KILL", trial.unit)
    trial.expect_stop()
    trial.expect_take_over()


def cut_frozen_daemon(trial: MachineScenario) -> None:
    _signal(trial, "STOP", "docker")
    trial.holder.cut_cable()
    trial.expect_reset()
    trial.expect_take_over()


EVENTS = {
    PostgreSQL: (
        transfer,
        slow_stop,
        process_in_mount,
        busy_mount,
        cut,
        cut_slow_stop,
        cut_busy_mount,
        softdog,
        pulled_plug,
        killed_supervisor,
        frozen_supervisor,
        killed_watchdog_owner,
        no_quorum,
        upgrade,
        replacement,
        pinned_cut,
        fence_trial,
        server_upgrade,
        shutdown,
    ),
    LVM: (transfer, cut, pulled_plug),
    Podman: (transfer, killed_client, cut),
    Docker: (transfer, killed_client, cut, cut_frozen_daemon),
}
