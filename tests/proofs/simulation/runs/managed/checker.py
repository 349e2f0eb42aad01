"""Judges the members of one node during one boot, by what systemd, the agent and the voters can see.

M1  no service runs without the mounts before it, also under a pin, and nothing is mounted over a service
M2  each start of a member gets the start period
M3  "up" is reported only while every member is up
M4  each order is answered soon, in every state
M5  systemd's watchdog for the supervisor matches the current deadline
M6  a person's start or stop is never lost
M7  a container that runs without the role is stopped soon

Time counts against a supervisor only while it is *awake*: not while it stalls, or Python starts.
"""

from collections import Counter
from math import inf

from polity_cli.core.wire.report import Phase, WorkReport
from polity_cli.services.units.definition import is_mount
from polity_cli.services.units.supervisor.orders import Replace

_TICK_S = 0.25
"""Several ticks fit into the shortest of the limits below."""
_LOOK_S = 1.0
"""Enough for the few calls of `systemctl` after a signal."""
_REACTION_S = 5.0
"""Enough for what systemd does not announce, which a supervisor looks for every two seconds."""
_ORDER_S = 17.0
"""15 s by the slowest clock, and a tick."""
_PROLONGED_S = 30.0
"""A replacement adds less than this to a simulated lease, apart from the growth of that lease."""


class ResourceChecker:
    def __init__(self, world, machine):
        self.strays = set()
        """The disks that a person has mounted without the permit."""
        self.may_be_stopped = False
        """Whether a person's last word was a stop."""
        self.is_by_hand = False
        """True during a person's `mount` or `umount`, which nothing can prevent."""
        self._world = world
        self._machine = machine
        self._systemd = machine.systemd
        self._report = WorkReport()
        self._awake_s = 0.0
        self._lasted_s = Counter()
        self._starts = Counter()
        self._mounted = set()
        self._by_hand_s = -inf
        self._kept_running = set()
        """A person's start has cancelled the stop of these services, but not that of their mount."""
        self._started_by_person = set()
        self._period_ends_s = -inf
        self._failures = []
        """Each failed check, and whether it fell into a start period."""
        self._prolonged_until_s = -inf
        self._stopped = {}
        """The services that a person has stopped, each with the `_awake_s` of that moment."""
        self._wanted = set()
        """The services that a person has started under a pin, until they start."""
        self._was_pinned = False
        self._stopping_since_pin = set()
        """The end of the pin starts these units. A further stop leaves no trace in systemd's timestamps."""
        self._systemd.call_later(_TICK_S, self._tick)

    def on_report(self, report):
        self._report = report
        self._was_pinned |= report.is_pinned
        if report.mounted_beside:
            self._world.on_double_mount(self._machine)

    def on_change(self, unit):
        machine = self._machine
        has_started = unit.starts != self._starts[unit]
        self._starts[unit] = unit.starts
        if unit.active_state != "deactivating":
            self._stopping_since_pin.discard(unit)
        elif self._report.is_pinned:
            self._stopping_since_pin.add(unit)
        if unit is machine.supervisor:
            self._on_supervisor(unit)
        elif unit in machine.resources and is_mount(unit.name):
            self._on_mount(unit, has_started)
        elif unit in machine.resources and has_started:
            self._on_service_start(unit)
        if unit.is_down and unit.result != "success":  # the start was tried
            self._wanted.clear()

    def _tick(self):
        self._systemd.call_later(_TICK_S, self._tick)
        if self._machine.program.is_awake and self._machine.is_managed:
            self._awake_s += _TICK_S
            self._check_up()
            self._check_order()
            self._check_timer()
            self._check_requested_changes()
            self._check_container()
        else:
            self._lasted_s.clear()

    def _accuse(self, claim, text):
        if self._machine.is_managed:
            self._world.accuse(f"{claim}: on {self._machine.node}, {text}")

    def _limit(self, claim, text, is_so, limit_s):
        """Accuse the supervisor once something has been so for too long."""
        self._lasted_s[text] = self._lasted_s[text] + _TICK_S if is_so else 0.0
        if self._lasted_s[text] > limit_s:
            self._accuse(claim, text)

    @property
    def _is_pinned(self):
        return self._world.pinned_to == self._machine.node

    @property
    def _is_working(self):
        machine = self._machine
        is_ending = machine.program.ending.is_set() or machine.supervisor.job
        return machine.has_permit and machine.supervisor.is_active and not is_ending

    # M1

    def _missing_mounts(self, service):
        resources = self._machine.resources
        earlier = resources[: resources.index(service)]
        return [unit for unit in earlier if is_mount(unit.name) and not unit.is_mounted]

    def _services_without(self, mount):
        running = (service for service in self._machine.services if service.main_pid)
        return [service for service in running if mount in self._missing_mounts(service)]

    def _on_mount(self, mount, has_started):
        has_gone = mount in self._mounted and not mount.is_mounted
        if mount.is_mounted:
            self._mounted.add(mount)
        else:
            self._mounted.discard(mount)
            self.strays.discard(mount)
        if self.is_by_hand:
            self._by_hand_s = self._awake_s
            return
        is_unseen = self._awake_s <= self._by_hand_s + _LOOK_S
        if has_started and is_unseen and mount in self._started_by_person:
            return  # only a look takes the mount's turn away
        for service in self._services_without(mount):
            if has_started:
                self._accuse("M1", f"{mount.name} is mounted over {service.name}")
            elif has_gone and service not in self._kept_running:
                self._accuse("M1", f"{mount.name} is unmounted below {service.name}")

    def on_start_by_supervisor(self, unit):
        self._started_by_person.discard(unit)
        self._world.on_start_by_supervisor(self._machine, unit)

    def _on_service_start(self, service):
        for mount in self._missing_mounts(service):
            self._accuse("M1", f"{service.name} starts without {mount.name}")
        if health := self._machine.spec.health:
            fastest_rate = 1.1
            self._period_ends_s = self._systemd.now() + health.start_period_s / fastest_rate
        self._kept_running.discard(service)
        self._wanted.discard(service)
        self._follow_pin()
        if service in self._stopped:
            self._accuse("M6", f"{service.name} starts although a person has stopped it")

    # M2

    def on_check(self, failure):
        if failure:
            self._failures.append((failure, self._systemd.now() < self._period_ends_s))
        else:
            self._period_ends_s = -inf  # as with Docker

    def on_releasing(self, reason):
        for number, (failure, _) in enumerate(self._failures, 1):
            counted = self._failures[:number][-self._machine.spec.health.retries :]
            if failure in reason and any(is_early for _, is_early in counted):
                self._accuse("M2", "a check within the start period costs the role")

    # M3 to M5

    def _check_up(self):
        for unit in self._machine.resources:
            is_wrong = self._report.phase == Phase.UP and not unit.is_active
            self._limit("M3", f"the report says up, but {unit.name} is not", is_wrong, _LOOK_S)

    def _check_order(self):
        machine = self._machine
        order = machine.program.order
        is_stopping = machine.has_work and not machine.has_permit and self._report.phase != Phase.BLOCKED
        may_wait = isinstance(order, Replace) and order.restart_cause and is_stopping
        self._limit("M4", "an order gets no answer", order is not None and not may_wait, _ORDER_S)

    def on_reload(self, lease_s):
        longest_s = max(lease_s, self._machine.spec.bounds.lease_s) + _PROLONGED_S
        self._prolonged_until_s = max(self._prolonged_until_s, self._systemd.now() + _ORDER_S + longest_s)

    def _check_timer(self):
        machine = self._machine
        at_s = machine.supervisor.watchdog_at_s
        is_needless = self._is_working and self._report.is_pinned and at_s < inf
        self._limit("M5", "systemd's watchdog runs during a pin", is_needless, _LOOK_S)
        has_deadline = self._is_working and self._report.phase in (Phase.STARTING, Phase.UP)
        latest_s = max(self._systemd.now() + machine.spec.bounds.lease_s, self._prolonged_until_s)
        is_late = has_deadline and not self._report.is_pinned and at_s > latest_s
        self._limit("M5", "systemd's watchdog outlasts the lease", is_late, _LOOK_S)
        self._limit("M5", "awake", True, inf)

    def on_freeze(self):
        self._lasted_s.clear()

    def _on_supervisor(self, unit):
        if unit.sub_state == "stop-watchdog" and self._lasted_s["awake"] > _LOOK_S:
            self._accuse("M5", "systemd's watchdog kills a supervisor that is well")
        if unit.sub_state != "stop-post":
            return
        self._report = WorkReport()
        self._lasted_s.clear()
        self._wanted.clear()
        was_unseen = all(self._awake_s <= at_s + _LOOK_S for at_s in self._stopped.values())
        if self._machine.program.ending.is_set() or was_unseen or self._was_pinned:
            self._stopped.clear()

    # M6

    def on_stop_by_person(self, services):
        """Take the services that ran or were starting, and have got a stop job from this command."""
        self.may_be_stopped = True
        self._wanted.clear()
        if self._is_working:
            stopped = [service for service in services if service not in self._stopping_since_pin]
            self._stopped = dict.fromkeys(stopped, self._awake_s) | self._stopped

    def on_start_by_person(self, unit):
        self._started_by_person.add(unit)
        self._stopped.clear()
        if unit not in self._machine.services:
            return
        if unit.is_active and unit.job and unit.job.kind == "stop":
            self._kept_running.add(unit)
        if self._machine.supervisor.sub_state == "stop-post":
            return  # the last resort cancels the job, and `systemctl` says so
        others = [service for service in self._machine.services if service is not unit]
        is_only_one = all(service.is_active and not service.job for service in others)
        # systemd keeps no trace of a start that finds its unit running.
        if not unit.main_pid or unit.active_state == "deactivating":
            self.may_be_stopped &= self._machine.has_permit and not is_only_one
        if self._is_pinned and self._is_working and not unit.main_pid:
            self._wanted.add(unit)

    def on_permit(self):
        self._follow_pin()
        if self._stopped:
            self._accuse("M6", "a term begins although a person has stopped a service")

    def _follow_pin(self):
        """The end of a pin starts all members, whatever a person has done under it."""
        if self._was_pinned and not self._is_pinned:
            self._stopped.clear()
            self._wanted.clear()
            self._was_pinned = self._report.is_pinned

    def _check_requested_changes(self):
        self._follow_pin()
        machine = self._machine
        phase = self._report.phase
        is_deaf = phase == Phase.STOPPED and not self.may_be_stopped and not self._systemd.jobs.queued
        self._limit("M6", "the node stays stopped against a person's will", is_deaf, _REACTION_S)
        stands_by = self._stopped and phase == Phase.STANDBY and not machine.has_work
        self._limit("M6", "the node stands by after a person's stop", stands_by, _ORDER_S)
        is_lost = self._wanted and self._could_start()
        self._limit("M6", "a person's start under a pin does nothing", is_lost, _REACTION_S)

    def _could_start(self):
        is_busy = any(job.is_running for job in self._systemd.jobs.queued)
        would_cover = any(map(self._services_without, self._systemd.mounts))
        return self._is_working and not is_busy and not would_cover

    # M7

    def _check_container(self):
        is_stray = self._machine.docker.pid and not self._machine.has_work
        self._limit("M7", "a container runs without the role", is_stray, _REACTION_S)
