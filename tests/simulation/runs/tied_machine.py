"""The node of a simulated supervisor: systemd, a watchdog device, and work that outlives processes.

The supervisor, its term, the work lock and the rule of the device's owner are the shipped code.
"""

import os
from contextlib import suppress
from math import inf

from polity_cli.client.client import Client
from polity_cli.errors import PolityError, Unfit
from polity_cli.run import reasons
from polity_cli.run.job import Bounds, Job
from polity_cli.system.stop import Stop
from polity_cli.system.threads import shared_future
from polity_cli.units.definition import Definition
from polity_cli.units.supervisor import replacement
from polity_cli.units.supervisor.node import Node
from polity_cli.units.supervisor.orders import Orders, Replace
from polity_cli.units.supervisor.replacement import Package
from polity_cli.units.supervisor.supervisor import Supervisor
from polity_cli.units.watchdog_owner import Owner
from tests.simulation.runs.process import Process, current
from tests.simulator.electorates import ROLE

TIMEOUT_S = 2
START_S = 3.5
"""Python on a busy machine. That is longer than the grace of a short lease."""


class Machine:
    """Stands for systemd and for `Group`. `world` hears of starts and resets, and times the stops."""

    def __init__(self, world, node, fence, lease_s):
        self.node = node
        self.has_work = False
        self.has_failed = False
        """Whether the supervisor was killed or frozen since the device was last disarmed."""
        self.process = self.ending = self.running = None
        self.watchdog = Watchdog(world, self)
        self._world, self._environment, self._net = world, world.environment, world.environment.net
        self._definition = Definition(ROLE, ("data.mount",), fence=fence)
        self._job = Job(ROLE, (), Bounds.of_lease(lease_s), wait=True, takes_over=True, unit="data.mount")
        self._gone_s = self._expected_s = inf
        self.control = None
        self.is_left_alone = False
        self.was_restarted = False
        """Whether the supervisor has ended, or was killed, since it last took up the work."""
        self._is_executing = False

    @property
    def fence(self):
        return self._definition.fence

    def reload(self, lease_s, fence=None):
        """As `polity service add` does with a changed line. Another fence needs a restart."""
        control = self.control
        if self.process is None or self.process.is_over or control is None or control.orders.pending:
            return
        cause = "--fence has changed" if fence not in (None, self.fence) else ""
        order = Replace(("polity",), START_S / 3, lease_s, fence=fence or self.fence, restart_cause=cause)
        name = f"control in {self.process.name}"
        self.process.threads.append(Process(self._net, name, self.node, lambda: control.orders.submit(order)))

    def execute(self, order, inheritance):
        """All threads end without cleaning up. The run's descriptors and systemd's watchdog stay."""
        package = replacement.decode(replacement.encode(Package(inheritance, (), None, None)))
        old = self.process

        def replace(_):
            if old.is_over:
                return
            if holding := package.inheritance.holding:  # the old thread closes its own while it unwinds
                for name in ("fd", "node_socket", "runner_socket"):
                    setattr(holding.run_lock, name, os.dup(getattr(holding.run_lock, name)))
            self._is_executing, self.control = True, None
            old.kill()
            self._is_executing = False
            self._job = self._job._replace(bounds=Bounds.of_lease(order.lease_s))
            self._definition = self._definition._replace(fence=order.fence)
            self._world.replacements += 1
            self._spawn(package.inheritance)

        self._net.call_at(self._net.now_s, replace)
        while True:
            old.sleep(1.0)

    def start_supervisor(self, _=None, adopts=False):
        is_over = self.process is None or self.process.is_over
        if is_over and self._net.is_up(self.node) and not self._world.is_over:
            self.ending, self._expected_s = Stop(), inf
            self._spawn(None, adopts)

    def _spawn(self, inherited, adopts=False):
        def on_end():
            if inherited and inherited.holding:
                inherited.holding.run_lock.close()
            for thread in self.process.threads:
                thread.kill()
            if not self._is_executing:
                self.was_restarted = True
                self._net.call_at(self._net.now_s + 1.0, self.start_supervisor)

        name = f"supervisor on {self.node}"
        self.process = Process(self._net, name, self.node, lambda: self._serve(inherited, adopts), on_end)

    def _serve(self, inherited, adopts):
        if inherited:
            current().sleep(START_S)
        settings = self._environment.settings(self.node)
        self.control, self.is_left_alone = Control(self), False
        with suppress(PolityError), Client(settings) as client:
            node = Node(
                job=self._job,
                definition=self._definition,
                client=client,
                group=self,
                upkeep=self,
                watchdog=self.watchdog,
                control=self.control,
                waker=Waker(self._environment.machines),
                notify=self._notify,
                ending=self.ending,
            )
            _Supervisor(node, lambda: settings).serve(inherited, adopts=adopts)

    def kill_supervisor(self):
        self.has_failed = True
        if self.process is not None:
            self.process.kill()

    def lose_power(self):
        self.kill_supervisor()
        self.has_work = False
        self.watchdog.lose_power()

    def _notify(self, state):
        key, _, value = state.partition("=")
        if key == "WATCHDOG_USEC":
            at_s = self._net.now_s + int(value) / 1e6 / self._environment.machines.rate(self.node)
            self._expected_s = at_s if int(value) else inf
            self._net.call_at(at_s, lambda _: self._expected_s == at_s and self.kill_supervisor())

    def start(self, environment, on_up, on_restart):
        self.running, self._on_up = shared_future(), on_up
        if self.is_at_work:
            self._world.on_carry_on(self)
            on_up(True)
        elif not self.is_left_alone:
            self._start_work()
        self.was_restarted = False
        return self.running

    def _start_work(self):
        self.has_work, self._gone_s = True, inf
        self._environment.say("the work starts")
        self._world.on_start(self)
        self._on_up(True)

    def leave_alone(self, is_pinned):
        was_pinned, self.is_left_alone = self.is_left_alone, is_pinned
        if was_pinned and not is_pinned and not self.has_work:
            self._start_work()

    def wait_for_change(self, stop):
        stop.wait(2.0)

    def stop(self, is_sick):
        """Only a supervisor that keeps trying ends the work, and no KILL does."""
        removal = Removal()
        self.is_left_alone = False
        if self.has_work and self._gone_s == inf:
            self._world.on_stop(self)
            self._gone_s = self._net.now_s + self._world.next_stop_s()
        at_s = max(self._net.now_s + 0.02, self._gone_s if self.has_work else 0)
        self._net.call_at(at_s, self._finish, removal, node=self.node)
        return removal

    def _finish(self, removal):
        if not removal.is_closed:
            if self.has_work:
                self._environment.tell(self.node, "the work is gone")
            self.has_work = False
            removal.gone.set_result(True)

    @property
    def is_at_work(self):
        return self.has_work and self._gone_s == inf

    def find_stray(self, over):
        return "the disk is mounted" * self.has_work

    def _ignore(self, *_, **__):
        pass

    keep_addresses = check_cards = tidy_up = note_stray = was_asked_to_start = _ignore
    begin = check_fit = _ignore  # of `Upkeep`
    are_addresses_kept = True
    restarts = 0


class Control:
    start = announce = Machine._ignore

    def __init__(self, machine):
        self.orders = Orders()
        self._machine = machine

    def execute(self, order, inheritance, report):
        self._machine.execute(order, inheritance)

    def stop_cause(self):
        return reasons.SHUTDOWN


class _Supervisor(Supervisor):
    def giving_back(self, held):
        current().check_alive()
        return super().giving_back(held)


class Removal:
    left, is_stuck, is_closed = "the disk is mounted", True, False
    is_stopping = has_killed = False
    hurry = kill = forgive = Machine._ignore

    def __init__(self):
        self.gone = shared_future()

    def close(self):
        self.is_closed = True


class Waker:
    def __init__(self, machines):
        self._machines, self._process = machines, current()
        self._is_woken = self._is_asleep = False

    def wake(self, *_):
        self._is_woken = True
        if self._is_asleep:
            self._process.wake()

    def sleep_until(self, at_s):
        if not self._is_woken:
            self._is_asleep = True
            self._machines.sleep(at_s - self._machines.boottime_s())
        self._is_woken = self._is_asleep = False
        return set()


class Watchdog:
    """The claim, and the process of the owner."""

    def __init__(self, world, machine):
        self._world, self._machine, self._net = world, machine, world.environment.net
        self.lose_power()

    def lose_power(self):
        self.claim, self._device = None, Device(self._world, self._machine, lambda it: it is self._device)
        self._owner = Owner(self._device.open)
        self._ticks = object()

    def kill_owner(self):
        """The kernel feeds a device that is closed while it is armed."""
        if self._device.is_open:
            self._device.feed()
        self._device.is_open, self._owner = False, Owner(self._device.open)

    def timeout_s(self):
        return TIMEOUT_S

    def arm(self, claim):
        self.claim, self._ticks = claim, object()
        if not self._tick(self._ticks):
            raise Unfit("the device is not armed")

    def extend(self, claim):
        self.claim = claim

    def disarm(self):
        self.claim, self._machine.has_failed = None, False
        self._owner.step([])

    def _tick(self, ticks):
        if self.claim is None or ticks is not self._ticks:
            return False
        self._net.call_at(self._net.now_s + 0.1, self._tick, ticks)
        self._world.environment.machines.answering = self._machine.node
        return self._owner.step([self.claim])


class Device:
    timeout_s = TIMEOUT_S

    def __init__(self, world, machine, has_power):
        self.is_open = False
        self._world, self._machine, self._has_power = world, machine, has_power
        self._reset_s = inf

    def open(self):
        self.is_open = True
        self.feed()
        return self

    def feed(self):
        environment = self._world.environment
        self._reset_s = environment.net.now_s + TIMEOUT_S / environment.machines.rate(self._machine.node)
        environment.net.call_at(self._reset_s - 1e-3, self._expire, self._reset_s)

    def disarm(self):
        self.is_open, self._reset_s = False, inf

    def _expire(self, at_s):
        if at_s == self._reset_s and self._has_power(self):
            if self._world.script.kills_owners:  # at the worst moment
                self._machine.watchdog.kill_owner()
            if at_s == self._reset_s:
                self._world.on_reset(self._machine)
