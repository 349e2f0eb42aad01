"""Simulates adoptions that fail, and added units that warm up. The claims of `managed_services.py` apply too.

An undone adoption leaves its resources running, so G1 and G10 keep watching them.

I1  an adoption is final as soon as `service add` has exited
I2  a change is kept if its unit becomes healthy within the start period, and is rolled back if it never does
I3  `service add` decides to unmanage an appended unit only if no standby would start that unit
"""

from enum import Enum
from functools import partial
from math import inf
from random import Random

from polity_cli.core.operations.reports import clear_role
from polity_cli.errors import PolityError
from polity_cli.roles.run.spec import HealthCheck
from polity_cli.services.units.managed_service import SupervisorCommand
from polity_cli.services.units.pending_change import PendingChange
from polity_cli.services.units.setup import failed_adoption, uninstall
from polity_cli.services.units.supervisor.orders import Unmanage
from polity_cli.system.clock import Deadline
from tests.proofs.simulation.runs.managed import deeds
from tests.proofs.simulation.runs.managed.units import APPENDED
from tests.proofs.simulation.runs.managed_services import Script, ServiceSimulation
from tests.proofs.simulation.runs.plan import Incident, Schedule
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulator.voter_lists import ROLE

_RUNNING = ("data.mount", "db.service")
_FAILURE_S = 15.0


class Step(Enum):
    ADOPT = "`service add` adopts the service with a unit that will fail, and waits these seconds:"
    ADD_STANDBY = "`service add` begins, and will need these seconds after its checks:"
    APPEND = "`service add` appends a unit that warms up for these seconds:"
    CHECK_UNDO = "`service add` checks whether it may unmanage the appended unit, after these seconds:"
    COUNT_UNITS = "the number of units should be"


class Rollbacks(ServiceSimulation):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._has_pins = True  # this enables the reports
        self.is_undone = False
        self.may_undo = False
        self.is_standby_added = False

    def _add_service(self, machine):
        if not self.script.adopter:
            super()._add_service(machine)

    def _apply_incident(self, incident):
        super()._apply_incident(incident)
        if not isinstance(incident.kind, Step):
            return
        machine = self._machines[incident.node]
        number = float(incident.to[0])
        match incident.kind:
            case Step.ADOPT:
                self._begin_adoption(machine)
                self._run_add(self._watch_adoption, machine, number)
            case Step.ADD_STANDBY:
                self._run_add(self._add_standby, machine, number)
            case Step.APPEND:
                machine.systemd.units[APPENDED].warm_up_s = number
                deeds.append_with_rollback(machine)
            case Step.CHECK_UNDO:
                self._run_add(self._check_undo, machine, number)
            case Step.COUNT_UNITS if len(machine.stored_units) != number or len(self.starts) > 1:
                self.accuse(f"I2: the units are {machine.stored_units}, after the starts {self.starts}")

    def _run_add(self, command, machine, seconds):
        def run():
            try:
                command(machine, seconds)
            except PolityError as error:
                self.environment.say(str(error))
            machine.is_add_waiting = False

        self._helpers.append(Process(self.environment.net, f"add on {machine.node}", machine.node, run))

    def _begin_adoption(self, machine):
        def fail_once():
            unit.exit()
            machine.reset_habits()

        machine.stored_units += (APPENDED,)
        definition = machine.definition._replace(units=machine.stored_units)
        command = SupervisorCommand.for_add(["polity"], machine.spec, definition, {})
        machine.change = PendingChange(command.command, [], list(_RUNNING), restarts=False)
        machine.is_add_waiting = True
        super()._add_service(machine)
        unit = machine.systemd.units[APPENDED]
        unit.start_s = inf
        machine.systemd.call_later(_FAILURE_S - self.environment.net.now_s, fail_once)

    def _watch_adoption(self, machine, timeout_s):
        """Take the steps of `failed_adoption.undo`, if the failure comes in time."""
        deadline = Deadline(timeout_s)
        while not machine.record.is_rolling_back:
            if not deadline.left_s():
                self._later(5.0, self._check_final, machine)
                return
            current().sleep(0.2)
        machine.systemd.run("systemctl", "stop", "--", APPENDED)
        with self.environment.session(machine.node) as session:
            uninstall.check_last_node(session, ROLE, Deadline(5))
            machine.may_run_unmanaged = True
            machine.program.submit(Unmanage(), machine.remove_service)
            current().sleep(3)
            clear_role(session, ROLE)
        self.is_undone = not machine.is_managed

    def _check_undo(self, machine, wait_s):
        current().sleep(wait_s)
        with self.environment.session(machine.node) as session:
            failed_adoption.check_no_standby_has(session, ROLE, [APPENDED])
        self.may_undo = True
        for other in self._machines.values():
            if other is not machine and APPENDED in other.stored_units:
                self.accuse(f"I3: {other.node} would start a unit that runs unmanaged on {machine.node}")

    def _check_final(self, machine):
        if machine.record.has_pending_change:
            self.accuse("I1: the adoption is still pending")

    def _add_standby(self, machine, install_s):
        with self.environment.session(machine.node) as session:
            failed_adoption.wait_for_other_nodes(session, ROLE, 15, self.environment.say)
        self.is_standby_added = True
        self._later(install_s, super()._add_service, machine)

    def _finish(self):
        if not self.is_undone:
            super()._finish()


def play(script):
    """Return the finished simulation. Raises Violation."""
    schedule = Schedule(script.seed, script.shape, (), script.incidents, False, None, True, script.rates)
    return simulate(script.seed, schedule, partial(Rollbacks, script))


def _at(at_s, step, number, node="n0"):
    return Incident(at_s, node, step, (str(number),))


def _adoption(seed, timeout_s, standby_at_s):
    incidents = _at(2, Step.ADOPT, timeout_s), _at(standby_at_s, Step.ADD_STANDBY, 3, "n1")
    fence = ("manual", "watchdog")[seed % 2]
    return Script(incidents, (fence, fence), (0.1,), seed=seed, adopter="n0", units=_RUNNING)


def draw_early_failure(seed):
    """The unit fails while `add` waits. The standby's `add` begins just before or during the undo."""
    return _adoption(seed, 30, _FAILURE_S + Random(seed).uniform(-2, 2.5))


def draw_late_failure(seed):
    """The unit fails after `add` has exited. The standby is added at any time."""
    return _adoption(seed, (6, 12)[seed % 2], Random(seed).uniform(4, 30))


def draw_appended_adoption(seed):
    """The holder wants to undo an appended unit. With an odd seed, the standby has appended it too."""
    incidents = [_at(10, Step.APPEND, 0), _at(11, Step.CHECK_UNDO, failed_adoption._LATE_STANDBY_WAIT_S)]
    if seed % 2:
        incidents.append(Incident(Random(seed).uniform(7, 12), "n1", deeds.Deed.APPEND))
    return Script(tuple(incidents), stops_s=(0.1,), seed=seed, units=_RUNNING)


def draw_warm_up(seed):
    """The health check tests the appended unit too. With an odd seed, that never becomes healthy."""
    warm_up_s, units = (inf, 2) if seed % 2 else (Random(seed).uniform(12, 25), 3)
    check = HealthCheck("check", interval_s=1.0, timeout_s=1.0, retries=2, start_period_s=30.0)
    incidents = _at(10, Step.APPEND, warm_up_s), _at(55, Step.COUNT_UNITS, units)
    return Script(incidents, stops_s=(0.1,), seed=seed, health=check, units=_RUNNING)
