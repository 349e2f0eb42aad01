"""Simulates shutdowns with the shipped coordinator: `python -m tests.proofs.simulation.runs.shutdowns SEED`.

The claims of `managed_services.py` hold too, so the service never runs twice, and it returns after power-on.
In addition:

U1  without a crash, no service is killed
U2  no service starts on a node that is shutting down
U3  an agent exits at once if the voters that stay are a quorum, or if its machine is not shutting down
U4  no agent waits much longer than the limit
U5  no service outlives its lease after the quorum is gone, unless a pin or the manual fence keeps its lock
"""

import sys
from enum import Enum
from functools import partial
from random import Random
from signal import SIGKILL

from polity_cli.core.client.client import Client
from polity_cli.services.shutdown import rules
from polity_cli.services.shutdown.coordinator import ShutdownCoordinator
from polity_cli.system.stop import Stop
from polity_cli.system.systemd_signals import Signal, SignalKind
from tests.proofs.simulation.runs.managed.units import Habits
from tests.proofs.simulation.runs.managed_services import Script, ServiceSimulation
from tests.proofs.simulation.runs.plan import Incident, Kind, Schedule
from tests.proofs.simulation.runs.process import Process
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulator.systemd.service import Service

SAVE_S = 15.0
"""Longer than the lease, and shorter than the unit's TimeoutStopSec=."""
POWER_ON_S = 90.0
_AT_ONCE_S = 0.1
_ONE_POLL_S = 7.0


class Power(Enum):
    SHUT_DOWN = "it shuts down; other units delay the stop of polity's units by this many seconds:"
    REBOOT = "it reboots; other units delay the stop, and then it is off, for these seconds:"
    CANCEL = "its shutdown is cancelled, and a user starts the stopped units again"
    RESTART_AGENT = "its agent is restarted, and is away for this many seconds:"
    NEVER_WAIT = "from now on its voter neither announces nor delays a shutdown, like a hook"
    ON = "the power returns"


class Shutdowns(ServiceSimulation):
    """`exits` has the time at which each agent exited, and `kills` the nodes that killed the service."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.exits = {}
        self.kills = []
        self.reported_kills = []
        self._net = self.environment.net
        self._shutting_down_since = {}
        self._coordinators = {}
        self._terminated = {}
        self._inspectors = {}
        self._away_s = {}
        self._reboot_s = {}
        self._has_crash = any(incident.kind is Kind.CRASH for incident in self.script.incidents)

    def _set_up(self, patch):
        super()._set_up(patch)
        if not self._has_pins:
            self._reporting.set_up(patch)
        here = self.environment.machines.here
        patch.setattr(Client.dialer, "is_shutting_down", lambda *_: here() in self._shutting_down_since)
        patch.setattr(
            "polity_cli.services.shutdown.coordinator.is_powering_off", lambda _: here() not in self._reboot_s
        )
        shipped_kill = Service.kill

        def kill(service, number):
            for node, machine in self._machines.items():
                if number == SIGKILL and service.main_pid and service in machine.services:
                    self.kills.append(node)
                    if not self._has_crash:
                        self.accuse(f"U1: the service is killed on {node}")
            shipped_kill(service, number)

        patch.setattr(Service, "kill", kill)

    def on_start(self, machine):
        super().on_start(machine)
        if self._net.now_s > self._shutting_down_since.get(machine.node, self._net.now_s) + _AT_ONCE_S:
            self.accuse(f"U2: the service starts on {machine.node}, which is shutting down")

    def _start_agent(self, node):
        self._inspectors[node] = self._reporting.start(node)
        self._reporting.boards[node].delays_shutdown = True
        client = Client(self.environment.settings(node))
        coordinator = ShutdownCoordinator(client, self._reporting.boards[node], lambda state: None)
        terminated = Stop()

        def run():
            with client:
                coordinator.run(terminated, Stop())
            self._later(0.0, self._on_agent_exit, node)

        self._coordinators[node] = coordinator
        self._terminated[node] = terminated
        self._helpers += [self._inspectors[node], Process(self._net, f"agent on {node}", node, run)]

    def _apply_incident(self, incident):
        node = incident.node
        super()._apply_incident(incident)
        match incident.kind:
            case Power.SHUT_DOWN | Power.REBOOT if self._net.is_up(node):
                if incident.kind is Power.REBOOT:
                    self._reboot_s[node] = float(incident.to[1])
                self._shutting_down_since[node] = self._net.now_s
                self._coordinators[node].on_systemd_signal(Signal(SignalKind.SHUTDOWN_QUEUED))
                self._later(float(incident.to[0]), self._stop_units, node)
            case Power.CANCEL:
                self._shutting_down_since.pop(node, None)
            case Power.RESTART_AGENT:
                self._away_s[node] = float(incident.to[0])
                self._terminate_agent(node)
            case Power.NEVER_WAIT:
                self._reporting.boards[node].delays_shutdown = False
                self._coordinators[node]._update_shutdown_state = lambda stage: None
            case Power.ON:
                for each in self.environment.nodes:
                    self._apply_incident(Incident(0.0, each, Kind.RESTART))
            case Kind.CRASH:
                self._shutting_down_since.pop(node, None)
                self._coordinators.pop(node, None)
                if not self._is_majority(filter(self._net.is_up, self.environment.nodes)):
                    self._later(self.script.lease_s, self._check_lease)

    def _is_majority(self, nodes):
        return 2 * len(list(nodes)) > len(self.environment.nodes)

    def _check_lease(self, _):
        if self._is_majority(filter(self._net.is_up, self.environment.nodes)) or self.pinned_to:
            return
        for node in self._holders():
            machine = self._machines[node]
            if machine.fence != "manual" and any(service.main_pid for service in machine.services):
                self.accuse(f"U5: the service outlives its lease on {node}")

    def _stop_units(self, node):
        if node not in self._shutting_down_since:
            return
        machine = self._machines.get(node)
        if machine is None:
            self._terminate_agent(node)
            return
        jobs = machine.systemd.submit("stop", "--job-mode=replace-irreversibly", machine.service.supervisor)

        def continue_when_stopped():
            if not all(job.result for job in jobs):
                machine.systemd.call_later(0.05, continue_when_stopped)
            elif node in self._shutting_down_since:
                self._terminate_agent(node)
            else:
                machine.systemd.submit("start", machine.service.supervisor)

        continue_when_stopped()

    def _terminate_agent(self, node):
        coordinator = self._coordinators[node]

        def check_at_once(_):
            staying = self._coordinators.keys() - self._shutting_down_since.keys()
            may_wait = node not in self._away_s and not self._is_majority(staying)
            if self._coordinators.get(node) is coordinator and not may_wait and had_no_reason:
                self.accuse(f"U3: the agent on {node} waits without need")

        def check_limit(_):
            if self._coordinators.get(node) is coordinator:
                self.accuse(f"U4: the agent on {node} waits beyond the limit")

        others = self._coordinators.keys() - self._shutting_down_since.keys()
        had_no_reason = node in self._away_s or self._is_majority(others)
        self._terminated[node].set()
        self._later(_AT_ONCE_S, check_at_once)
        self._later(rules.LIMIT_S + _ONE_POLL_S, check_limit)

    def _on_agent_exit(self, node):
        self.exits[node] = self._net.now_s
        if node in self._shutting_down_since:
            off_s = max(self.script.lease_s + 1, POWER_ON_S - self._net.now_s)
            off_s = self._reboot_s.pop(node, off_s)
            self._apply_incident(Incident(0.0, node, Kind.CRASH, (str(off_s),)))
            return
        del self._coordinators[node]
        self._inspectors[node].kill()
        self._net.stop_agent(node, is_orderly=True)
        self._later(self._away_s.pop(node, 0.5), self._start_units, node)

    def _start_units(self, node):
        if not self._net.is_up(node):
            return
        self._net.start_agent(node)
        self._start_agent(node)
        if machine := self._machines.get(node):
            machine.systemd.submit("start", machine.service.supervisor)

    def _finish(self):
        super()._finish()
        for node, store in self._reporting.boards.items():
            for work in store.remembered().values():
                self.reported_kills += [node] * len(work.kills)


def shut_down(at_s, node, delay_s=0.0):
    return Incident(at_s, node, Power.SHUT_DOWN, (str(delay_s),))


def reboot(at_s, node, delay_s=0.0, off_s=5.0):
    return Incident(at_s, node, Power.REBOOT, (str(delay_s), str(off_s)))


def crash(at_s, node):
    return Incident(at_s, node, Kind.CRASH, (str(POWER_ON_S - at_s),))


def script_of(*incidents, **options):
    """Return a script in which n0 runs a service that stops slowly, and n1 is its standby."""
    defaults = {"units": ("db.service",), "fences": ("watchdog", "watchdog"), "stops_s": (0.1,)}
    power_on = Incident(POWER_ON_S, "all", Power.ON)
    return Script((*incidents, power_on), habits=Habits(stop_s=SAVE_S), **defaults | options)


def draw(seed):
    """All nodes shut down in a random order. Two of three seeds add a cancellation or a crash."""
    rng = Random(seed)
    nodes = [f"n{number}" for number in range(rng.choice((3, 3, 5)))]
    incidents = []
    at_s = 10.0
    for node in rng.sample(nodes, len(nodes)):
        at_s += rng.choice((0.0, 0.003, 1.0, 10.0)) * rng.random()
        incidents.append(shut_down(at_s, node, rng.choice((0.0, 0.0, 2.0, 20.0))))
    victim = rng.choice(incidents)
    halfway_s = victim.at_s + rng.uniform(0.0, SAVE_S)
    if seed % 3 == 1:
        incidents.append(Incident(halfway_s, victim.node, Power.CANCEL))
    elif seed % 3 == 2:
        incidents.append(crash(halfway_s, victim.node))
    return script_of(
        *incidents,
        seed=seed,
        shape=str(len(nodes)),
        fences=(rng.choice((None, "manual", "watchdog")),) * 2,
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in nodes),
    )


def draw_reboots(seed):
    """At least two nodes reboot at overlapping times. The others keep running."""
    rng = Random(seed)
    nodes = [f"n{number}" for number in range(rng.choice((3, 3, 5)))]
    incidents = []
    at_s = 10.0
    for node in rng.sample(nodes, rng.randint(2, len(nodes))):
        at_s += rng.choice((0.0, 0.003, 1.0, 5.0)) * rng.random()
        incidents.append(reboot(at_s, node, rng.choice((0.0, 0.01, 2.0, 20.0)), rng.choice((3.0, 30.0))))
    fences = (rng.choice((None, "manual", "watchdog")),) * 2
    return script_of(*incidents, seed=seed, shape=str(len(nodes)), fences=fences)


def play(script):
    """Run the script, and return the simulation. Raises Violation."""
    schedule = Schedule(script.seed, script.shape, (), script.incidents, False, None, True, script.rates)
    return simulate(script.seed, schedule, partial(Shutdowns, script))


if __name__ == "__main__":
    print(*play(draw(int(sys.argv[1]))).environment.lines, sep="\n")
