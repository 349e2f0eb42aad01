"""The parts of a supervisor that need the kernel. Each class replaces the shipped one of its name."""

from polity_cli.core.consensus import endings
from polity_cli.services.units.supervisor.orders import OrderInbox, Replace, Unmanage
from tests.proofs.simulation.runs.process import current


def _do_nothing(*_, **__):
    pass


class ServiceInspector:
    begin = check_eligible = _do_nothing


class AddressKeeper:
    """The simulated ties have no address."""

    __init__ = keep = drop = remove = leave = check_interfaces = _do_nothing
    is_kept = True
    is_set = True

    def presence(self):
        return ""


class Control:
    start = _do_nothing

    def __init__(self, program, machine):
        self.orders = OrderInbox()
        self._program = program
        self._machine = machine

    def execute(self, order, inheritance, report):
        self._program.execute(order, inheritance)

    def announce(self):
        self._program.on_answer()

    def publish(self, record):
        self._machine.record = record

    def is_add_waiting(self):
        return self._machine.is_add_waiting

    def keep_change(self):
        self._machine.change = None

    def roll_back(self, failure):
        """Stop the added unit and restore the definition, in the order of
        `services/units/setup/rollback.py`.
        """
        machine = self._machine
        change = machine.change
        machine.change = None
        current().sleep(machine.rollback_s)
        machine.systemd.run("systemctl", "stop", "--", *change.added_units)
        current().sleep(0.5)
        if not change.previous_command:  # no correct supervisor asks for this
            self.orders.submit(Unmanage())
            return
        machine.stored_units = tuple(change.previous_supervisor_command.units)
        machine.write_units()
        lease_s = machine.spec.bounds.lease_s
        machine.checker.on_reload(lease_s)
        self.orders.submit(Replace(("polity",), 1.2, lease_s, fence=machine.fence))

    def stop_cause(self):
        return endings.SHUTDOWN


class Mount:
    has_disk = True

    def __init__(self, machine, unit):
        self._machine = machine
        self._unit = machine.systemd.units[unit]
        self.point = self._unit.where

    def shares_device_with(self, other):
        return False

    def record_if_mounted(self):
        return self._unit.is_mounted

    def presence(self, *, is_thorough=True):
        return f"{self.point} is still mounted" if self._unit.is_mounted else ""

    def hides_files_of(self, pids):
        """A simulated service opens its files at its start, and so never below its mount."""
        return False

    def kill_users(self):
        """Only the services use a simulated mount."""

    def evict(self, signal_number):
        self._machine.evict(self._unit)


class Checker:
    """A check passes if all services answer. The object is its own descriptor."""

    def __init__(self, machine, check):
        self.results = self
        self.pid = machine.systemd.new_pid()
        self.unread = []
        self._machine = machine
        self._interval_s = check.interval_s
        self._is_closed = False
        current().threads.append(self)  # so it ends with a kill
        machine.systemd.call_later(self._interval_s, self._check)

    def read(self):
        failures = self.unread
        self.unread = []
        return failures

    def close(self):
        self._is_closed = True

    kill = close

    def _check(self):
        if self._is_closed:
            return
        machine = self._machine
        has_passed = all(service.answers for service in machine.services)
        failure = "" if has_passed else f"no answer at {machine.systemd.now():.3f} s"
        machine.checker.on_check(failure)
        self.unread.append(failure)
        machine.program.waker.wake()
        machine.systemd.call_later(self._interval_s, self._check)
