"""The main process of a supervisor's unit, which runs the shipped supervisor and takes its orders."""

import os
from contextlib import suppress
from functools import partial
from math import inf
from signal import SIGTERM

from polity_cli.core.client.client import Client
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import PolityError
from polity_cli.roles.run.spec import Bounds
from polity_cli.services.units.fences.registry import fences_of
from polity_cli.services.units.fences.watchdog import WatchdogFence
from polity_cli.services.units.resources.group import Group
from polity_cli.services.units.supervisor import replacement
from polity_cli.services.units.supervisor.node import NodeParts
from polity_cli.services.units.supervisor.replacement import Package
from polity_cli.services.units.supervisor.supervisor import Supervisor
from polity_cli.system.stop import Stop
from tests.proofs.simulation.runs.managed.stand_ins import Control, ServiceInspector
from tests.proofs.simulation.runs.managed.threads import Waker
from tests.proofs.simulation.runs.process import Process, current

START_S = 3.5
"""Python on a busy machine. That is longer than the grace of a short lease."""


class Program:
    def __init__(self, world, machine):
        self.ending = Stop()
        self.waker = None
        self.order = None
        """The order whose command waits for an answer."""
        self.shall_adopt = False
        self._world = world
        self._machine = machine
        self._net = world.environment.net
        self._process = None
        self._control = None
        """None while Python starts, and after the end."""
        self._is_killed = False

    @property
    def is_awake(self):
        """Whether the main thread could act now."""
        return self._control is not None and self._net.now_s >= self.waker.stalled_until_s

    @property
    def takes_orders(self):
        return self._control is not None and self.order is None

    def spawn(self):
        self.ending = Stop()
        self._begin(None, adopts=self.shall_adopt)
        self.shall_adopt = False

    def send_signal(self, number):
        if number == SIGTERM:
            self.ending.set()
        else:
            self._machine.has_failed = True
            self.kill()

    def kill(self):
        """End all threads without their cleaning up."""
        if self._process is not None:
            self._is_killed = True
            self._process.kill()

    def stall(self, seconds):
        if self.is_awake:
            self._machine.has_failed = True
            self.waker.stalled_until_s = self._net.now_s + seconds

    def submit(self, order, on_success=lambda: None):
        def wait_for_answer():
            error = self._control.orders.submit(order)
            self._world.environment.say(error or "ok")
            self.on_answer()
            if not error:
                self._machine.systemd.call_later(0, on_success)

        self.order = order
        name = f"control in {self._process.name}"
        self._process.threads.append(Process(self._net, name, self._machine.node, wait_for_answer))

    def on_answer(self):
        self.order = None

    def execute(self, order, inheritance):
        """Replace the program. The run's descriptors and systemd's watchdog stay."""
        package = replacement.decode(replacement.encode(Package(inheritance, (), None, None)))
        old = self._process
        self._net.call_at(self._net.now_s, lambda _: self._replace(old, order, package.inheritance))
        while True:
            current().sleep_until(inf)

    def _replace(self, old, order, inherited):
        if old.is_over:
            return
        if holding := inherited.holding:  # the old thread closes its own while it unwinds
            for name in ("fd", "node_socket", "runner_socket"):
                setattr(holding.run_lock, name, os.dup(getattr(holding.run_lock, name)))
        self.kill()
        machine = self._machine
        machine.spec = machine.spec._replace(bounds=Bounds.of_lease(order.lease_s))
        machine.definition = machine.definition._replace(fence=order.fence)
        machine.write_units()
        self._world.replacements += 1
        self._begin(inherited, adopts=False)

    def _begin(self, inherited, *, adopts):
        machine = self._machine
        machine.definition = machine.definition._replace(units=machine.stored_units)
        self._is_killed = False
        serve = partial(self._serve, inherited, adopts)
        on_end = partial(self._on_end, inherited)
        self._process = Process(self._net, f"supervisor on {machine.node}", machine.node, serve, on_end)

    def _on_end(self, inherited):
        if inherited and inherited.holding:
            inherited.holding.run_lock.close()
        for thread in self._process.threads:
            thread.kill()
        self._control = None
        self._machine.systemd.subscribers.clear()
        if not self._is_killed:
            self._machine.supervisor.exit(0)

    def _serve(self, inherited, adopts):
        if inherited:
            current().sleep(START_S)
        machine = self._machine
        environment = self._world.environment
        settings = environment.settings(machine.node)
        self.waker = Waker(environment.machines, self._net)
        self._control = Control(self, machine)
        with suppress(PolityError), Client(settings) as client:
            node = NodeParts(
                spec=machine.spec,
                definition=machine.definition,
                client=client,
                load_settings=lambda: settings,
                group=Group(machine.service, machine.definition, self.waker.wake),
                inspector=ServiceInspector(),
                fences=fences_of(machine.service) | {Fence.WATCHDOG: WatchdogFence(machine.watchdog)},
                control=self._control,
                waker=self.waker,
                notify=self._notify,
                ending=self.ending,
                kill_log_file=f"{environment.folder}/{machine.node}.kills",
                change=machine.change,
            )
            Supervisor(node).serve(inherited, adopts=adopts)

    def _notify(self, state):
        current().check_alive()
        key, _, value = state.partition("=")
        if key == "WATCHDOG_USEC" and int(value):  # the model counts true seconds
            rate = self._world.environment.machines.rate(self._machine.node)
            state = f"{key}={max(1, int(int(value) / rate))}"
        self._machine.supervisor.notify(state)
