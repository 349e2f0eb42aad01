"""The watchdog device of a simulated node. The rule of its owner is the shipped code."""

from math import inf

from polity_cli.errors import Unfit
from polity_cli.services.units.watchdog_owner import Owner

TIMEOUT_S = 2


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
