"""Plays one scenario with one fault, and checks the claims C1 to C3."""

import json
import re
from functools import partial
from math import inf
from typing import NamedTuple

from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.roles.run.spec import Bounds
from tests.proofs.checkers.operation import Violation
from tests.proofs.checkers.runs import check_runs
from tests.proofs.simulation.runs.managed.units import Habits
from tests.proofs.simulation.runs.managed_services import Script, ServiceSimulation
from tests.proofs.simulation.runs.moves.commands import CommandLine, load_commands
from tests.proofs.simulation.runs.moves.scenarios import NODES, Restriction
from tests.proofs.simulation.runs.moves.steps import StepCounter
from tests.proofs.simulation.runs.plan import Incident, Kind, RunPlan, Schedule
from tests.proofs.simulation.runs.reporting import Reporting
from tests.proofs.simulation.runs.schedule import Simulation, simulate
from tests.proofs.simulator.voter_lists import ROLE

_LEASE_S = 10
_SETTLE_S = 4.0
"""Long enough for a switchover, or for all standbys to join the queue."""
_STAYS_UP_S = 6.0
_RECOVERY_S = 120.0
"""Covers two leases, and the minute for which a standby waits after failed starts."""
_RESTRICTED_S = 2.5 * _LEASE_S
"""How long to watch a service that must stay down. A wrong failover would begin within this time."""
_COMMAND_S = 120.0
"""Longer than the --timeout of any scenario."""


class Outage(NamedTuple):
    """A node loses power right after a step, and boots `down_s` later. With inf, it stays down."""

    step: int
    node: str
    down_s: float = inf


class MoveSimulation(Simulation):
    """The operator and the checks. A subclass supplies the service."""

    def prepare(self, scenario, outage):
        self.scenario = scenario
        self.span_s = _SETTLE_S
        self.counter = StepCounter(self._on_step)
        self.commands = []
        self.broken = ()
        self._net = self.environment.net
        self._outage = outage
        self._failed_s = -inf
        self._faults_end_s = 0.0
        self._requested = set()
        """The restrictions that the operator has asked for, and has not successfully removed."""

    def serving_nodes(self):
        """Returns the nodes on which the whole service is running."""
        raise NotImplementedError

    def run_command(self, line, node="n2"):
        command = CommandLine(self.environment, node, line, self._on_exit)
        self._on_launch(command)
        self.commands.append(command)
        self._helpers.append(command.process)
        self.counter.command = command.process
        self._net.run(self._net.now_s + _COMMAND_S, done=lambda: command.process.is_over)
        if not command.process.is_over:
            raise Violation(f"C3: {command.process.name} does not exit")
        return command

    def wait(self, seconds):
        self._net.run(self._net.now_s + seconds)

    def _set_up(self, patch):
        load_commands()
        super()._set_up(patch)
        self._reporting.set_up(patch)
        self.counter.set_up(patch)

    def _start_agent(self, node):
        self._helpers.append(self._reporting.start(node))

    def _finish(self):
        scenario = self.scenario
        assert self.serving_nodes() == ["n0"]
        self.broken = scenario.broken
        for action in scenario.before:
            assert self._act(action) == 0
            self.wait(_SETTLE_S)

        self.counter.is_counting = True
        self.counter.note("the command is about to start")
        self.wait(0.1)
        exit_code = self._act(scenario.action)
        self.broken = ()
        self.wait(_SETTLE_S)
        self.counter.is_counting = False
        assert self._outage is None or self._faults_end_s, "the fault was never injected"
        self._net.run(self._faults_end_s)

        self._check_recovery()
        if self._outage is None and exit_code != scenario.exit_code:
            raise Violation(f"C3: without a fault, the command exits with status {exit_code}")
        if self._outage is None and self.serving_nodes()[0] not in scenario.ends_on:
            raise Violation(f"C3: without a fault, the service ends up on {self.serving_nodes()[0]}")

    def _act(self, action):
        if isinstance(action, float):
            self.wait(action)
            return 0
        if isinstance(action, Incident):
            self._apply_incident(action)
            return 0
        return self.run_command(action, self.scenario.node).exit_code

    def _on_step(self, number):
        outage = self._outage
        if outage is None or outage.step != number:
            return
        self._failed_s = self._net.now_s
        self._faults_end_s = self._net.now_s + (0 if outage.down_s == inf else outage.down_s)
        crash = Incident(0.0, outage.node, Kind.CRASH, (str(outage.down_s),))
        self._net.call_at(self._net.now_s, self._apply_incident, crash)

    def _on_launch(self, command):
        if command.words[0] == "pin":
            self._requested.add(Restriction.PIN)
        elif command.words[0] == "pause":
            self._requested.add(Restriction.PAUSE)

    def _on_exit(self, command):
        if command.exit_code != 0:
            return
        match command.words:
            case ["unpin", *_]:
                self._requested.discard(Restriction.PIN)
            case ["resume", *_]:
                self._requested.discard(Restriction.PAUSE)
            case ["drain", node, *_] if node in self._holders():
                raise Violation(f"C3: the drain has succeeded, but the service is still on {node}")
        waits_until_up = "--until-up" in command.words or command.words[0] == "drain"
        is_promised = waits_until_up and "--force" not in command.words
        if is_promised and not (self.serving_nodes() or self._has_just_failed()):
            raise Violation(f"C3: {command.process.name} has succeeded, but the service is down")

    def _has_just_failed(self):
        """Returns whether the fault may have come after the command last looked at the service."""
        return self._net.now_s < self._failed_s + 1.0

    def _check_recovery(self):
        if self._comes_up(_RESTRICTED_S):
            return
        if not self._restrictions():
            if self._comes_up(_RECOVERY_S):
                return
            raise Violation(f"C1: the service does not return; its role is with {self._tenure(ROLE).holder}")
        node = next(filter(self._net.is_up, NODES))
        self._check_status(node)
        for restriction in Restriction:
            if restriction in self._restrictions():
                self.run_command(restriction.value, node)
        if not self._comes_up(_RECOVERY_S):
            raise Violation("C2: the service does not return after the operator has allowed it")

    def _check_status(self, node):
        work = json.loads(self.run_command("status --json", node).output.splitlines()[0])["work"]
        is_blocked = any(problem["kind"] == "blocked" for problem in work["problems"])
        if not (work["pinned"] or work["paused"] or is_blocked):
            self._cancel_unfinished_pin(node, work["problems"])

    def _cancel_unfinished_pin(self, node, problems):
        """Follows the hint, because the operator may not be the one who started the pin."""
        idle = next((problem for problem in problems if problem["kind"] == "idle"), None)
        if idle:
            self.run_command(re.findall("`polity ([^`]+)`", idle["hint"])[-1], node)
            self.wait(_RESTRICTED_S)  # a paused service must not start
        if not (idle and "`polity pin`" in idle["text"]):
            raise Violation(f"C2: status shows no pin, pause or block: {problems}")

    def _comes_up(self, within_s):
        """Returns whether the service starts on the holder of its role in time, and stays up."""
        end_s = self._net.now_s + within_s
        up_s = 0.0
        while up_s < _STAYS_UP_S and (up_s or self._net.now_s < end_s):
            self.wait(0.5)
            is_up = self.serving_nodes() == [self._tenure(ROLE).holder]
            up_s = up_s + 0.5 if is_up else 0.0
        return bool(up_s)

    def _restrictions(self):
        """Returns what forbids a start. A pin or a pause counts only while the operator wants it."""
        role = self._tenure(ROLE)
        lock = self._tenure(lock_of(ROLE))
        found = set()
        if role.is_paused:
            found.add(Restriction.PAUSE)
        if lock.is_pinned or role.is_pinned:
            found.add(Restriction.PIN)
        found &= self._requested
        is_on_dead_node = lock.holder is not None and not self._net.is_up(lock.holder)
        may_block = self.scenario.fence == "manual" or Restriction.PIN in self._requested
        if is_on_dead_node and may_block and not lock.kind.expires:
            found.add(Restriction.BLOCK)
        return found

    def _tenure(self, name):
        return self._takeover_checker.newest(name)


class SupervisedService(MoveSimulation, ServiceSimulation):
    """A mount and a service under the shipped supervisors."""

    def __init__(self, scenario, outage, schedule, folder):
        # `ServiceSimulation` allows no stop in a script without faults, so the script lists one. It is never
        # applied.
        script = Script(
            (Incident(0.0, "all", Kind.CLEAR),),
            fences=(scenario.fence,) * len(NODES),
            stops_s=(0.1,),
            lease_s=_LEASE_S,
            habits=Habits(start_s=0.5),
        )
        super().__init__(script, schedule, folder)
        self.prepare(scenario, outage)
        for machine in self._machines.values():
            machine.spec = machine.spec._replace(prefer=scenario.prefer)

    def serving_nodes(self):
        return [
            node
            for node, machine in self._machines.items()
            if machine.is_at_work and all(unit.is_active for unit in machine.resources)
        ]

    def on_start(self, machine):
        super().on_start(machine)
        self.counter.note(f"the service starts on {machine.node}")

    def on_stop(self, machine):
        super().on_stop(machine)
        self.counter.note(f"the service stops on {machine.node}")

    def on_start_by_supervisor(self, machine, unit):
        self.is_damaged = machine.node in self.broken
        super().on_start_by_supervisor(machine, unit)

    def _on_launch(self, command):
        super()._on_launch(command)
        match command.words:
            case ["unpin", *_] | ["service", "unblock", *_]:
                self._end_pin()
            case ["resume" | "transfer", *_]:
                self._stays_paused = False

    def _on_exit(self, command):
        """Also turns on the checks of `ServiceSimulation` for a pause or a pin that has succeeded."""
        super()._on_exit(command)
        if command.exit_code != 0:
            return
        if command.words[0] == "pause":
            self._stays_paused = True
            if self._holders():
                raise Violation("C3: the pause has succeeded, but the service has not stopped")
        elif command.words[0] == "pin" and "is pinned to" in command.output:
            self.pinned_to = self._tenure(lock_of(ROLE)).holder
            self._has_disk_pin = "is not started" in command.output
            mount, *services = self._machines[self.pinned_to].resources
            has_only_disk = mount.is_active and all(service.is_down for service in services)
            if self._has_disk_pin and not (has_only_disk or self._has_just_failed()):
                raise Violation("C3: the pin has succeeded, but the disk is not mounted without the service")


class RunService(MoveSimulation):
    """A service under `polity run --wait`, which a unit restarts on each node."""

    def __init__(self, scenario, outage, schedule, folder):
        super().__init__(schedule, folder)
        self.prepare(scenario, outage)
        self._reporting = Reporting(self.environment)

    def serving_nodes(self):
        return self._holders()

    def _start_agent(self, node):
        super()._start_agent(node)
        bounds = Bounds.of_lease(_LEASE_S)
        plan = RunPlan(0.0, node, inf, wait=True, takes_over=True, bounds=bounds, repeats=100, rest_s=1.0)
        self._net.call_at(self._net.now_s + 0.5 + NODES.index(node), self._call, plan)

    def _apply_incident(self, incident):
        super()._apply_incident(incident)
        if incident.kind is Kind.CRASH:
            boot_s = self._net.now_s + float(incident.to[0])
            self._plan_incident(Incident(boot_s, incident.node, Kind.RESTART))

    def _note(self, event):
        super()._note(event)
        self.counter.note(f"{event.kind} of the service on {event.node}")

    def _finish(self):
        super()._finish()
        check_runs(self.events)


def play(scenario, outage=None):
    """Returns the finished simulation. Raises Violation, with the log as a note."""
    schedule = Schedule(0, str(len(NODES)), (), (), ends_vacant=False, has_direct_way=True)
    cluster = SupervisedService if scenario.is_managed else RunService
    return simulate(0, schedule, partial(cluster, scenario, outage))
