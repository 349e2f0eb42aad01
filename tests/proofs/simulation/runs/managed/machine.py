"""A node with a tie: the model of systemd with the shipped units, and work that outlives processes."""

import os
import shutil
from collections import defaultdict
from functools import partial
from math import inf
from pathlib import Path
from signal import SIGKILL

from polity_cli.roles.run.spec import Bounds, RunSpec, ServiceSpec
from polity_cli.services.units.definition import Definition, is_mount
from polity_cli.services.units.dropins import unit_texts
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.resources.starts import CANCEL
from polity_cli.services.units.supervisor.record import Record
from tests.proofs.simulation.runs.managed.checker import ResourceChecker
from tests.proofs.simulation.runs.managed.disk_job import DiskJob
from tests.proofs.simulation.runs.managed.outside import Docker, Logind
from tests.proofs.simulation.runs.managed.program import Program
from tests.proofs.simulation.runs.managed.units import REQUIRED, STACK, TEXTS, WITH_SESSION, is_present
from tests.proofs.simulation.runs.managed.watchdog import Watchdog
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulator.systemd import External, Systemd
from tests.proofs.simulator.voter_lists import ROLE

_UMOUNT_WAITS_S = 7.0
"""`umount` waits this long for a busy disk. That bridges the pauses of a stop, which then ends on time."""
_STOP_PAUSE_S = 0.2
"""Between two looks of a stop."""
_POLL_S = 0.05
"""How soon a caller of `systemctl` sees that its jobs have ended."""


class _Service(ManagedService):
    runtime_folder = ""
    """A real folder, and another one for each node."""


class Machine:
    """`world` hears of starts, stops and resets, and says how long the disks stay busy in each stop."""

    def __init__(self, world, node, fence):
        script = world.script
        self.node = node
        self.definition = Definition(ROLE, script.units, fence=fence, restarts=script.restarts)
        self.stored_units = script.units
        """Those of the stored line, which the next program reads."""
        bounds = Bounds.of_lease(script.lease_s)
        service = ServiceSpec("db.service")
        self.spec = RunSpec(
            ROLE, service, bounds, wait=True, takes_over=True, health=script.health, is_service=True
        )
        self.service = _Service("db.service")
        self.service.runtime_folder = f"{world.environment.folder}/run-{node}/db"
        self.change = None
        """The `PendingChange` that the next program reads."""
        self.rollback_s = 0.0
        self.is_add_waiting = False
        self.record = Record(None)
        self.may_run_unmanaged = False
        """Whether an operator has asked for that since the latest `add`, or has been warned of it."""
        self.is_managed = False
        self.has_work = False
        """Whether a member is here. A disk that a person has mounted on a standby does not count."""
        self.has_failed = False
        """Whether the supervisor was killed or frozen since the device was last disarmed."""
        self.was_restarted = False
        """Whether the supervisor has ended, or was killed, since it last took up the work."""
        self.watchdog = Watchdog(world, self)
        self.program = Program(world, self)
        self._world = world
        self._net = world.environment.net
        self._is_stopping = False
        self._busy_until_s = 0.0
        self._gone_s = -inf
        self._revives_container = False
        self.boot(is_managed=False)

    @property
    def fence(self):
        return self.definition.fence

    @property
    def resources(self):
        return [self.systemd.units[name] for name in self.definition.units]

    @property
    def services(self):
        return [self.systemd.units[name] for name in self.definition.services]

    @property
    def has_permit(self):
        return os.path.exists(self.service.permit)

    @property
    def is_at_work(self):
        return self.has_work and not self._is_stopping

    @property
    def seems_to_have_work(self):
        """Whether the work is here, or has gone too recently for a stop to have seen that."""
        look_s = _STOP_PAUSE_S + 2 * self._world.script.systemctl_s
        return self.has_work or self._net.now_s < self._gone_s + look_s

    # Boots and ties

    def boot(self, *, is_managed):
        def call_at(at_s, act):
            self._net.call_at(at_s, lambda _: act(), node=self.node)

        self.systemd = Systemd(self._net.clock, call_at, os.path.exists, self._wait_until)
        for name, text in TEXTS.items():
            add = self.systemd.add_mount if is_mount(name) else self.systemd.add_service
            add(name, text)
        self.supervisor = self.systemd.add_service(self.service.supervisor)
        self.supervisor.external = External(self._spawn_supervisor, self.program.send_signal)
        self.supervisor.stop_post = self._last_resort
        self.checker = ResourceChecker(self._world, self)
        self.disk_job = DiskJob(self._world, self)
        self.logind = Logind(self.systemd, self._on_change)
        self.docker = Docker(self.systemd, self._on_change)
        self.systemd.on_change += [self._on_change, self.checker.on_change]
        if self._revives_container:
            # Only a manual lock has outlasted the boot. Otherwise the container is a stray.
            self.has_work = self.fence == "manual"
            self.docker.start_container()
        if is_managed:
            self.add_service(adopts=False)

    def lose_power(self):
        self._revives_container = bool(self.docker.pid)
        self.has_failed = True
        self.has_work = False
        self.was_restarted = True
        self.disk_job.stop(self.disk_job.pids, "loses power")
        self.systemd.power_off()
        self.program.kill()
        self.program.on_answer()
        self.watchdog.lose_power()
        shutil.rmtree(os.path.dirname(self.service.runtime_folder), ignore_errors=True)

    def start_unmanaged(self):
        self.has_work = True
        for turn, name in enumerate(self.stored_units):
            self.systemd.call_later(turn * _POLL_S, partial(self.systemd.submit, "start", name))

    def add_service(self, *, adopts):
        self.is_managed = True
        self.may_run_unmanaged = False
        if self._net.is_up(self.node):
            self.reset_habits()
            self.write_units()
            self.program.shall_adopt = adopts
            self.systemd.submit("start", self.service.supervisor)

    def remove_service(self):
        self.is_managed = False
        self.systemd.reload({name: [text] for name, text in TEXTS.items()})
        self.systemd.submit("stop", self.service.supervisor)

    def write_units(self):
        definition = self.definition._replace(units=self.stored_units)
        command = SupervisorCommand.for_add(["polity"], self.spec, definition, {}).command
        texts = {self.service.supervisor: [unit_texts.supervisor(self.service, command, [])]}
        for name in definition.units:
            state = defaultdict(str, self.systemd.units[name].properties())
            texts[name] = [TEXTS[name], unit_texts.resource_drop_in(self.service, definition, name, state)]
        self.systemd.reload(texts)

    def reset_habits(self):
        """Have each unit start and stop as the script says, and be healthy."""
        for name in TEXTS.keys() - {REQUIRED}:
            self._world.script.habits.apply_to(self.systemd.units[name])

    # What the supervisor's threads call

    def run(self, *words):
        """Run `systemctl` or `docker`. Request and answer each take time, in which the units may change."""
        way_s = self._world.script.systemctl_s / 2
        self._sleep_until(self._net.now_s + way_s)
        is_cancellation = words[1:3] == CANCEL and self.systemd.units[words[-1]].is_down
        if words[1] == "stop" and not is_cancellation:
            self._note_stop()
        elif words[1] == "start":
            self.checker.on_start_by_supervisor(self.systemd.units[words[-1]])
        answer = self.docker.run(*words[1:]) if words[0] == "docker" else self.systemd.run(*words)
        self._sleep_until(self._net.now_s + way_s)
        return answer

    def lose_processor(self):
        self._sleep_until(self._net.now_s + self._world.script.preempted_s)

    def processes_in(self, groups):
        mains = {service.main_pid for service in self.services if service.control_group in groups} - {0}
        return mains | self.logind.processes_in(groups)

    def signal_all(self, pids, number):
        self.logind.signal_all(pids, number)
        self.disk_job.stop(pids, "is killed")
        for service in self.services:
            if service.main_pid in pids:
                service.kill(number)

    def evict(self, mount):
        self._note_stop()
        if self._busy_until_s < self._net.now_s + _UMOUNT_WAITS_S:
            self._sleep_until(self._busy_until_s)
        mount.unmount_by_hand()

    def on_lock_release(self):
        self._world.on_lock_release(self)

    def on_permit(self):
        if not self.has_permit:
            self.checker.on_permit()
        if self.has_work:
            self._world.on_carry_on(self)
        self.was_restarted = False

    def _sleep_until(self, at_s):
        while self._net.now_s < at_s:
            current().sleep_until(at_s)

    def _wait_until(self, is_done):
        while not is_done():
            current().sleep(_POLL_S)

    # The work

    def _on_change(self, unit):
        self._world.environment.log_event(self.node, f"{unit.name} is {unit.sub_state}")
        if unit.name not in self.stored_units:
            return
        is_here = any(map(self._is_present, self.resources))
        if self.has_work and not is_here:
            self.has_work = False
            self._gone_s = self._net.now_s
            self._world.environment.log_event(self.node, "the work is gone")
        elif is_present(unit) and not self.has_work and unit not in self.checker.strays:
            self.has_work = True
            self._is_stopping = False
            self._world.environment.log_event(self.node, "the work starts")
            self._world.on_start(self)

    def _is_present(self, unit):
        outside = {WITH_SESSION: self.logind.workers, STACK: self.docker.pid}
        return is_present(unit) or bool(outside.get(unit.name))

    def _note_stop(self):
        """Make the disks busy. So only a supervisor that keeps trying ends the work, and no KILL does."""
        if not self.is_at_work:
            return
        self._is_stopping = True
        self._world.on_stop(self)
        busy_s = self._world.next_stop_s()
        self._busy_until_s = self._net.now_s + busy_s
        for mount in self.systemd.mounts:
            mount.is_busy = mount.is_mounted
            self.systemd.call_later(busy_s, partial(setattr, mount, "is_busy", False))

    # The supervisor's unit

    def _spawn_supervisor(self):
        os.makedirs(self.service.runtime_folder, exist_ok=True)
        self.program.spawn()

    def _last_resort(self, on_done):
        """Do what `last_resort.sh` does, and then remove the RuntimeDirectory=."""
        self.was_restarted = True
        self.program.on_answer()
        listing = Path(self.service.resources_file)
        names = listing.read_text().split() if listing.exists() else []
        kill_at_s = self._net.now_s + self.spec.bounds.kill_grace_s
        jobs = []

        def finish():
            if self._net.now_s < kill_at_s and not all(job.result for job in jobs):
                self.systemd.call_later(_POLL_S, finish)
                return
            for name in names:
                self.systemd.units[name].kill(SIGKILL)
            if WITH_SESSION in names:
                self.logind.signal_all(set(self.logind.workers), SIGKILL)
            self.systemd.submit("stop", "--job-mode=ignore-dependencies", *names)
            shutil.rmtree(self.service.runtime_folder)
            on_done()

        if names and self.has_permit:
            os.unlink(self.service.permit)
            jobs += self.systemd.submit("stop", *names)
        finish()
