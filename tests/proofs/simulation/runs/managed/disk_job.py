"""A simulated `--with` job that writes to the disks of its service.

J1  the supervisor unmounts no disk while such a job is running
"""

from contextlib import ExitStack

from polity_cli.services.units.resources import disk_jobs

_POLL_S = 0.5


class DiskJob:
    """The job of one machine during one boot. `pids` is empty unless it is running."""

    def __init__(self, world, machine):
        self.pids = []
        self._world = world
        self._machine = machine
        self._systemd = machine.systemd
        self._registration = ExitStack()
        self._systemd.on_change.append(self._check_mount)

    def start(self, stop_s):
        """Run until the permit is gone, and then for another `stop_s` seconds."""
        machine = self._machine
        if self.pids or not machine.has_permit or not all(unit.is_active for unit in machine.resources):
            return
        self._registration.enter_context(disk_jobs.registered(machine.service, "import", ()))
        self.pids = [self._systemd.new_pid()]
        self._watch_permit(self.pids, float(stop_s))

    def stop(self, pids, how):
        if set(self.pids).intersection(pids):
            self.pids = []
            self._registration.close()
            self._world.environment.log_event(self._machine.node, f"the job {how}")

    def _watch_permit(self, pids, stop_s):
        if self._machine.has_permit:
            self._systemd.call_later(_POLL_S, lambda: self._watch_permit(pids, stop_s))
        else:
            self._systemd.call_later(stop_s, lambda: self.stop(pids, "exits"))

    def _check_mount(self, unit):
        if self.pids and unit.name in self._machine.definition.mounts and not unit.is_mounted:
            self._world.accuse(f"J1: on {self._machine.node}, {unit.name} is unmounted below a job")
