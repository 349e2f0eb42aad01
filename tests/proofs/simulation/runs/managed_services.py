"""Simulates ties, whose work outlives its process:
`python -m tests.proofs.simulation.runs.managed_services SEED [care|disk]`.

G1  with the fence watchdog or manual, the work is never on two nodes
G2  a node is reset only with the fence watchdog, and while its work is there or its supervisor has failed
G3  after a drain has succeeded the work is not on that node, and during a pause on none
G4  once all faults are over, the work runs, on the holder of the role
G5  in a schedule without a fault, no work stops that nobody has asked to stop
G6  from the success of a pin until somebody ends it, no other node starts, nothing is reset, and the work
    stops only with its supervisor
G7  work that ran without a role is adopted only if no other node has worked beside it
G8  after the pin of a service that fails or is paused, its node has the mounts. No later service starts
    without a person, until that pin ends, and a pause is resumed
G9  a node reports a double mount only if it had one
G10 a node releases the work lock of running resources only if an operator knows that they become unmanaged

`managed/checker.py` has the claims about the members, M1 to M7, which each script must keep too.
"""

import sys
from enum import Enum
from functools import partial
from itertools import cycle
from random import Random
from signal import SIGKILL, SIGTERM
from typing import NamedTuple

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.history import ELECTED_BY_AGENT
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.core.membership import rescue
from polity_cli.errors import PolityError
from polity_cli.roles.run import disk_pins, pins, work_lock
from polity_cli.roles.run.spec import HealthCheck
from polity_cli.services.maintenance.pause import Pause, resume
from polity_cli.services.maintenance.pin import Pinning, Unpinning
from polity_cli.services.maintenance.retry_loop import RetryLoop
from polity_cli.services.units.setup import unblocking
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.maintenance_plan import Order, Verb
from tests.proofs.simulation.runs.managed import deeds, seams
from tests.proofs.simulation.runs.managed.deeds import Backup, Change, Deed, Removal
from tests.proofs.simulation.runs.managed.machine import Machine
from tests.proofs.simulation.runs.managed.units import Habits
from tests.proofs.simulation.runs.operators import Operator
from tests.proofs.simulation.runs.plan import Incident, Kind, Schedule
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.runs.reporting import Reporting
from tests.proofs.simulation.runs.schedule import Simulation, simulate
from tests.proofs.simulator.voter_lists import ROLE

HOLDER = "the holder"
"""In an incident: the node on which the work has last started."""
_RECOVERY_S = 240.0
_ENDS_PAUSES = Kind.TRANSFER, Kind.RECALL, Kind.CUT_OFF_HOLDER
"""A user's transfer or recall ends a pause, also one that was asked for a moment later."""


class Act(Enum):
    FAIL = "a member fails"
    DRAIN = "a user drains it with --force, and undrains it later"
    PAUSE = "a user pauses the role, and resumes it later"
    UNBLOCK = "a user unblocks the role if its node is off, or has a watchdog"
    MEDDLE = "a user tries to recall the work lock"


class Mistake(Enum):
    UNBLOCK = "a user frees role and lock of a node that only hangs"
    START_CONTAINER = "a user runs `docker start`"


class Repair(Enum):
    DAMAGE = "the data is damaged, so that the last service starts on no node"
    PAUSE = "a user pauses the role"
    PIN = "a user pins the role to it"
    PIN_ALL = "a user pins all services"
    BARE_UNPIN = "the pin ends before the pause is restored"
    RESUME = "a user resumes the role"
    RESCUE = "a user makes it the only voter"
    KILL = "the latest command is killed"


class Care(Enum):
    """Ordinary work of an operator, which is no fault."""

    PIN = "a user pins the role"
    UNPIN = "a user unpins the role"
    RELOAD = "its supervisor gets a line with this lease"
    REFENCE = "its supervisor gets a line with this fence"


class Table(Enum):
    """What a [roles.NAME] table makes an agent do, which is no reason to stop a service."""

    ELECT = "its agent wins the vacant role, and keeps it"


HARMLESS = (*Care, Deed.START, Deed.RESTART, Deed.APPEND, Backup.COLD, Change.BROKEN)
"""A schedule of these alone has no fault."""


class Script(NamedTuple):
    """`fences` are those of the first nodes. In its stops, a disk stays busy for `stops_s` in turn."""

    incidents: tuple[Incident, ...]
    fences: tuple[str, ...] = ("watchdog", "watchdog")
    stops_s: tuple[float, ...] = (30.0,)
    lease_s: int = 10
    rates: tuple[float, ...] = ()
    kills_owners: bool = False
    shape: str = "3"
    has_direct_way: bool = True
    seed: int = 0
    adopter: str = ""
    """The work runs on this node before `add`. Later nodes are added once it has a role, or is gone."""
    units: tuple[str, ...] = ("data.mount", "db.service")
    habits: Habits = Habits()
    health: HealthCheck | None = None
    restarts: int | None = None
    systemctl_s: float = 0.002
    preempted_s: float = 0.0


class ServiceSimulation(Simulation):
    def __init__(self, script, schedule, folder):
        super().__init__(schedule, folder)
        self.script, self.span_s = script, max(it.at_s for it in script.incidents) + 25.0
        self.starts, self.resets, self.is_over, self._is_paused = [], [], False, False
        self._operators, self._paused_s = [], 0.0
        self.next_stop_s = cycle(script.stops_s).__next__
        self._machines = {f"n{i}": Machine(self, f"n{i}", fence) for i, fence in enumerate(script.fences)}
        self.stops, self.pins, self.replacements = [], 0, 0
        self.pinned_to, self._unpins, self._unpinning, self._allowed_stops = None, 0, 0, 0
        self._unmanaged = script.adopter
        self._second_copies = set()
        """The nodes whose work, before `add`, has run beside that of a holder."""
        self._added = set()
        self.disk_pins, self.is_damaged, self._has_disk_pin = 0, False, False
        self._stays_paused, self._resumes, self._commands = False, 0, []
        self.complaints = []
        self._has_pins = any(
            incident.kind in (Care.PIN, Repair.PIN, Repair.PIN_ALL) for incident in script.incidents
        )
        self._reporting = Reporting(self.environment)
        if script.adopter:
            self._machines[script.adopter].start_unmanaged()
        for turn, machine in enumerate(self._machines.values()):
            self.environment.net.call_at(0.5 + turn, self._add_service, machine)

    def _set_up(self, patch):
        super()._set_up(patch)
        seams.set_up(patch, self.environment, self._machines)
        if self._has_pins:
            self._reporting.set_up(patch)

    def accuse(self, text):
        """Raise in the main thread, because a thread of the supervisor would put the error into a future."""

        def fail(_):
            raise Violation(text)

        self._later(0.0, fail)

    def _start_agent(self, node):
        if self._has_pins:
            self._helpers.append(self._reporting.start(node))

    def _add_service(self, machine):
        if self._unmanaged and not self._machines[self._unmanaged].has_work:
            self._unmanaged = ""
        if self._unmanaged and machine.node > self._unmanaged:
            self._later(0.1, self._add_service, machine)
            return
        self._added.add(machine.node)
        machine.add_service(adopts=machine.node == self._unmanaged)

    def on_carry_on(self, machine):
        if machine.node == self._unmanaged and (self.starts or machine.was_restarted):
            self.accuse(f"G7: {machine.node} adopts work that may not have run alone")
        if machine.node == self._unmanaged:
            self._unmanaged = ""

    def on_stop(self, machine):
        self.stops.append(machine.node)
        has_fault = not all(incident.kind in (*HARMLESS, *Table) for incident in self.script.incidents)
        is_second_copy = machine.node == self._unmanaged and bool(self.starts)
        if not (has_fault or is_second_copy) and len(self.stops) > self._allowed_stops:
            self.accuse(f"G5: the work stops on {machine.node}, although nobody has asked for that")
        if self.pinned_to == machine.node and not (machine.program.ending.is_set() or machine.was_restarted):
            self.accuse(f"G6: the pinned work stops on {machine.node}")

    def on_start(self, machine):
        self.starts.append((machine.node, self.environment.net.now_s))
        if machine.node == self._unmanaged:
            self._unmanaged = ""
        if self._unmanaged in self._holders():
            self._second_copies.add(self._unmanaged)
        if self.pinned_to not in (None, machine.node):
            self.accuse(f"G6: the work starts on {machine.node}, but is pinned to {self.pinned_to}")
        if [node for node in self._holders() if node != self._unmanaged] != [machine.node]:
            self.accuse(f"G1: the work is on {' and '.join(self._holders())}")
        is_overruled = any(
            it.kind in _ENDS_PAUSES and it.at_s > self._paused_s - 5 for it in self.script.incidents
        )
        is_for_disk = disk_pins.suspends_pause(self._takeover_checker.newest(lock_of(ROLE)))
        if self._is_paused and not (is_overruled or is_for_disk):
            self.accuse(f"G3: the work starts on {machine.node} during a pause")

    def on_start_by_supervisor(self, machine, unit):
        if unit is not machine.resources[-1] or any(
            type(it.kind) in (Deed, Change) for it in self.script.incidents
        ):
            return
        unit.fails_to_start = self.is_damaged
        if self._has_disk_pin or self._stays_paused:
            self.accuse(f"G8: {unit.name} starts on {machine.node}")

    def on_double_mount(self, machine):
        if machine.node in self._second_copies:
            return
        if not any(incident.kind is Deed.MOUNT for incident in self.script.incidents):
            self.accuse(f"G9: {machine.node} reports a double mount")

    def on_lock_release(self, machine):
        if machine.has_work and not machine.may_run_unmanaged:
            self.accuse(f"G10: {machine.node} releases the work lock of running resources")

    def on_reset(self, machine):
        if self.pinned_to == machine.node:
            self.accuse(f"G6: {machine.node} is reset during a pin")
        if machine.fence != "watchdog" or not (machine.seems_to_have_work or machine.has_failed):
            self.accuse(f"G2: {machine.node} is reset without need")
        self.resets.append(machine.node)
        self.environment.log_event(machine.node, "its watchdog resets it")
        self._apply_incident(Incident(0.0, machine.node, Kind.CRASH, ("5",)))

    def _holders(self):
        return [node for node, machine in self._machines.items() if machine.has_work]

    def _later(self, after_s, work, *argument):
        self.environment.net.call_at(self.environment.net.now_s + after_s, work, *argument)

    def _apply_incident(self, incident):
        """For a crash and a pause of a node, `to` has the seconds until the node is back."""
        node = incident.node if incident.node != HOLDER else self.starts[-1][0] if self.starts else "n0"
        machine, kind = self._machines.get(node), incident.kind
        other = "n1" if node == "n2" else "n2"
        was_up = machine is not None and self.environment.net.is_up(node)
        super()._apply_incident(incident._replace(node=node))
        if back := {Kind.CRASH: Kind.RESTART, Kind.PAUSE: Kind.RESUME}.get(kind):
            self._later(float(incident.to[0]), self._apply_incident, Incident(0.0, node, back))
        match kind:
            case Kind.CRASH if machine:
                machine.lose_power()
            case Kind.RESTART if machine and not was_up:
                machine.boot(is_managed=node in self._added)
            case Kind.PAUSE if machine:
                machine.has_failed = True
                machine.checker.on_freeze()
            case Kind.KILL_RUNNER if was_up:
                machine.supervisor.kill(SIGKILL)
            case Kind.STOP if was_up:
                machine.supervisor.kill(SIGTERM)
            case Act.FAIL if was_up:
                machine.services[-1].exit()
            case Deed() if was_up:
                machine.systemd.call_later(0, partial(deeds.do, machine, kind, *incident.to))
            case Backup.HOT if was_up:
                machine.systemd.call_later(0, partial(machine.disk_job.start, *incident.to))
            case Backup() if was_up:
                machine.systemd.call_later(0, partial(deeds.back_up, machine, kind, *incident.to))
            case Change.BROKEN if was_up:
                machine.systemd.call_later(0, partial(deeds.add_broken_unit, machine, *incident.to))
            case Removal.STEP_DOWN if was_up:
                deeds.step_down(machine)
            case Act.DRAIN:
                self._order(Verb.DRAIN, other, node)
            case Act.PAUSE if not any(it.order.verb is Verb.PAUSE for it in self._operators):
                self._paused_s = self.environment.net.now_s
                self._order(Verb.PAUSE, other, ROLE)
            case Act.UNBLOCK:
                self._ask(other, self._unblock)
            case Act.MEDDLE:
                self._ask(other, lambda session: session.recall(lock_of(ROLE)))
            case Table.ELECT:
                self._ask(node, lambda session: session.elect(ROLE, reason=ELECTED_BY_AGENT))
            case Mistake.UNBLOCK:
                self._ask(other, self._unblock_blindly)
            case Mistake.START_CONTAINER:
                machine.docker.start_container()
            case Care.PIN:
                self._as_user(other, self._pin)
            case Care.UNPIN:
                self._as_user(other, self._unpin)
            case Repair.DAMAGE:
                self.is_damaged = True
                machine.services[-1].exit()
            case Repair.PAUSE:
                self._as_user("n2", self._pause)
            case Repair.PIN:
                self._as_user("n2", partial(self._pin, on=node))
            case Repair.PIN_ALL:
                self._as_user("n2", partial(self._pin, roles=()))
            case Repair.BARE_UNPIN:
                self._end_pin()
                self._ask("n2", _unpin_only_the_lock)
            case Repair.RESUME:
                self._as_user("n2", self._resume)
            case Repair.RESCUE:
                self._ask(
                    node, lambda session: rescue.carry_out(session.ledger.path, node, rng=session.voters.rng)
                )
            case Repair.KILL:
                self._commands[-1].kill()
            case Care.RELOAD if machine:
                deeds.reload(machine, int(incident.to[0]))
            case Care.REFENCE if machine:
                self._allowed_stops += machine.is_at_work and machine.fence != incident.to[0]
                deeds.reload(machine, self.script.lease_s, incident.to[0])

    def _as_user(self, node, command):
        def run():
            say = self.environment.say
            try:
                command(RetryLoop(lambda: self.environment.session(node), Deadline(10), Stop(), say))
            except PolityError as error:
                say(str(error))
                self.complaints.append(str(error))

        self._helpers.append(Process(self.environment.net, f"user {len(self._helpers)} on {node}", node, run))
        self._commands.append(self._helpers[-1])

    def _pause(self, retry_loop):
        with Client(self.environment.settings(current().node)) as client:
            Pause(ROLE, 1, "", force=False).run(retry_loop, client)
        self._stays_paused = not self._resumes

    def _resume(self, retry_loop):
        def step(session):
            resume(session, ROLE, "", Deadline(5))

        self._stays_paused = False
        self._resumes += 1
        retry_loop.until(step)

    def _pin(self, retry_loop, on=None, roles=(ROLE,)):
        unpins = None if self._unpinning else self._unpins
        pinning = Pinning(roles, "", on)
        pinning.run(retry_loop)
        self.complaints += pinning.warnings
        if not pinning.nodes:
            return
        self.environment.say("the pin has succeeded")
        self.pins += 1
        if unpins == self._unpins:
            self.pinned_to = pinning.nodes[ROLE]
            if pinning.disk_pins:
                self._on_disk_pin(self._machines[self.pinned_to], is_judged=on is not None)

    def _on_disk_pin(self, machine, *, is_judged):
        self.disk_pins += 1
        self._has_disk_pin = True
        if is_judged:
            for unit in machine.resources[:-1]:
                if not unit.starts:
                    self.accuse(f"G8: the pin has succeeded without {unit.name}")

    def _unpin(self, retry_loop):
        self._end_pin()
        self._unpinning += 1
        try:
            Unpinning([]).run(retry_loop)
            self.environment.say("the unpin has succeeded")
        finally:
            self._unpinning -= 1

    def _end_pin(self):
        self.pinned_to = None
        self._has_disk_pin = False
        self._unpins += 1

    def _order(self, verb, by, target):
        if verb is Verb.RESUME:
            self._is_paused = False
        if not self.is_over:
            order = Order(at_s=0.0, node=by, verb=verb, target=target, force=True, limit_s=20.0)
            name = f"{verb.name.lower()} {len(self._operators)} on {by}"
            self._operators.append(Operator(self.environment, order, name, self._on_order_end))
            self._helpers.append(self._operators[-1].process)

    def _on_order_end(self, operator):
        verb, target = operator.order.verb, operator.order.target
        undo = {Verb.DRAIN: Verb.UNDRAIN, Verb.PAUSE: Verb.RESUME}.get(verb)
        if undo or not operator.has_succeeded:
            self._later(12.0, lambda _: self._order(undo or verb, operator.order.node, target))
        is_undone = any(it.order.verb is undo and it.ended_s > operator.began_s for it in self._operators)
        if undo and operator.has_succeeded and not is_undone:
            self._is_paused |= verb is Verb.PAUSE
            if left := [node for node in self._holders() if verb is Verb.PAUSE or node == target]:
                raise Violation(f"G3: {operator.name} has succeeded, but the work is on {left[0]}")

    def _unblock(self, session):
        lock = work_lock.blocking(session, ROLE, Deadline(5))
        if lock and (lock.kind.expires or not self.environment.net.is_up(lock.holder)):
            self._end_pin()
            unblocking.lift(session, ROLE, unblocking.BlockedWork(lock.holder, lock, None), Deadline(5))

    def _unblock_blindly(self, session):
        work_lock.unblock(session, lock_of(ROLE), session.tenure_of(lock_of(ROLE)), Deadline(5))
        session.recall(ROLE)

    def _finish(self):
        net = self.environment.net
        self._calm.set()
        self.is_damaged = False
        self._apply_incident(Incident(0.0, "all", Kind.CLEAR))
        if self._has_pins:
            net.run(net.now_s + 5)
            self._as_user("n2", self._unpin)
            net.run(net.now_s + 12)
        if any(incident.kind is Repair.PAUSE for incident in self.script.incidents):
            self._as_user("n2", self._resume)

        for machine in self._machines.values():
            if machine.checker.may_be_stopped:
                self._apply_incident(Incident(0.0, machine.node, Deed.START, (machine.services[-1].name,)))

        def is_at_work():
            return any(
                it.is_at_work
                and all(unit.is_active for unit in it.resources)
                and self._takeover_checker.newest(ROLE).holder == it.node
                for it in self._machines.values()
            )

        net.run(net.now_s + _RECOVERY_S, done=is_at_work)
        net.run(net.now_s)  # for an accusation of this moment
        if not is_at_work():
            raise Violation("G4: the work does not come back")

    def _kill_all(self):
        self.is_over = True
        for machine in self._machines.values():
            machine.program.kill()
        super()._kill_all()


def _unpin_only_the_lock(session):
    pins.unpin(session, lock_of(ROLE), session.tenure_of(lock_of(ROLE)), Deadline(5))


def play(script):
    """Raises Violation."""
    schedule = Schedule(
        script.seed, script.shape, (), script.incidents, False, None, script.has_direct_way, script.rates
    )
    return simulate(script.seed, schedule, lambda *arguments: ServiceSimulation(script, *arguments))


def draw(seed):
    rng = Random(seed)
    nodes = [f"n{i}" for i in range(5 if seed % 3 == 2 else 3)]
    incidents, has_agents = [], rng.random() < 0.85
    cuts = (Kind.ISOLATE_HOLDER, Kind.ISOLATE_HOLDER, Kind.CUT_OFF_HOLDER, Kind.SCATTER, Kind.LOSE)
    others = (Kind.KILL_RUNNER, Kind.KILL_RUNNER, Kind.STOP, Kind.RECALL, Kind.RELEASE, *Act)
    for _ in range(rng.randrange(4, 12)):
        at_s, lasts_s = rng.uniform(0.5, 45.0), rng.choice((1.0, 7.0, 22.0))
        node = rng.choice((HOLDER, rng.choice(nodes)))
        incidents += rng.choice(
            (
                [Incident(at_s, "n2", rng.choice(cuts)), Incident(at_s + lasts_s, "all", Kind.CLEAR)],
                [Incident(at_s, node, rng.choice((Kind.CRASH, Kind.PAUSE)), (str(lasts_s),))],
                [Incident(at_s, node, rng.choice(others))],
                [Incident(at_s + after_s, node, rng.choice(others)) for after_s in (0.0, rng.random() ** 3)],
                [Incident(at_s, node, Kind.TRANSFER, (rng.choice(nodes[:3]),))],
            )
        )
    for _ in range(rng.randrange(1, 4) if nodes[3:] else 0):
        incidents.append(
            Incident(rng.uniform(1, 50), rng.choice(nodes), Kind.REPLACE, tuple(rng.sample(nodes, 3)))
        )
    return Script(
        tuple(incidents),
        fences=tuple(rng.choices(rng.choice((["watchdog"], ["manual"], ["watchdog", "manual"])), k=3)),
        stops_s=tuple(rng.choices((0.1, 0.1, 2.0, 8.0, 40.0), k=5)),
        lease_s=rng.choice((5, 10)) if has_agents else 10,
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in nodes),
        kills_owners=rng.random() < 0.5,
        shape=str(len(nodes)),
        has_direct_way=has_agents,
        seed=seed,
    )


def draw_care(seed):
    """An adoption, replacements and pins. Two seeds of three add a fault at or soon after many of them."""
    rng = Random(seed)
    has_faults = seed % 3 > 0
    leases = ("2", "5", "10", "40") if not has_faults else ("3", "5", "10", "20")
    incidents, at_s = [], 0.5
    for _ in range(rng.randrange(3, 7)):
        if has_faults and rng.random() < 0.6:
            incidents += _fault(rng, at_s + rng.choice((0.03, 0.3, 5.0)) * rng.random())
        at_s += rng.choice((0.05, 3.0, 6.0, 12.0))
        node = rng.choice((HOLDER, HOLDER, "n0", "n1"))
        kind = rng.choice(
            (Care.PIN, Care.PIN, Care.UNPIN, Care.UNPIN, Care.RELOAD, Care.RELOAD, Care.REFENCE)
        )
        values = {Care.RELOAD: leases, Care.REFENCE: ("watchdog", "manual")}.get(kind, ("",))
        incidents.append(Incident(at_s, node, kind, (rng.choice(values),)))
    return Script(
        tuple(incidents + (_fault(rng, at_s + 0.1 * rng.random()) if has_faults else [])),
        fences=tuple(rng.choices(("watchdog", "watchdog", "manual"), k=2)),
        stops_s=tuple(rng.choices((0.1, 2.0, 40.0) if has_faults else (0.1, 2.0), k=3)),
        lease_s=int(rng.choice(leases)),
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in range(3)),
        kills_owners=rng.random() < 0.5,
        seed=seed,
        adopter=rng.choice(("", "n0")),
    )


def draw_disk(seed):
    """Pins of a service that fails or is paused, with a fault, a kill or another command soon after each."""
    rng = Random(seed)
    incidents = [Incident(4.0, HOLDER, rng.choice((Repair.DAMAGE, Repair.PAUSE)))]
    at_s = 4.0
    for kind in (Repair.PIN, *rng.choices((Repair.PIN, Repair.PIN, Care.UNPIN), k=rng.randrange(2, 6))):
        at_s += rng.choice((0.02, 3.0, 8.0, 14.0))
        node = rng.choice(("n0", "n1"))
        soon_s = at_s + rng.choice((0.05, 0.15, 3.0)) * rng.random()
        faults = [it for it in _fault(rng, soon_s) if it.kind is not Kind.RECALL]  # a recall ends a pause
        faults = [it._replace(node=node) if it.node == HOLDER else it for it in faults]
        other = rng.choice((Repair.KILL, Repair.PIN, Repair.PAUSE, Repair.RESUME, Care.UNPIN, Care.RELOAD))
        rival = Incident(soon_s, rng.choice(("n0", "n1")), other, ("10",))
        incidents += [Incident(at_s, node, kind), *rng.choice((faults, [rival]))]
    return Script(
        tuple(incidents),
        fences=(rng.choice(("watchdog", "manual")),) * 2,
        stops_s=tuple(rng.choices((0.1, 2.0, 15.0), (6, 2, 1), k=3)),
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in range(3)),
        seed=seed,
        units=rng.choice((("data.mount", "db.service"), ("web.service", "data.mount", "db.service"))),
    )


def draw_change(seed):
    """A broken unit is added to the running service. Three seeds of four add a fault during the rollback."""
    rng = Random(seed)
    rollback_s = rng.choice((0.5, 3.0, 12.0))
    incidents = [Incident(10.0, HOLDER, Change.BROKEN, (str(rollback_s),))]
    if seed % 4:
        incidents += _fault(rng, rng.uniform(10.0, 18.0 + rollback_s))
    return Script(
        tuple(incidents),
        fences=(rng.choice(("watchdog", "manual")),) * 2,
        stops_s=(rng.choice((0.1, 2.0)),),
        rates=tuple(rng.choice((0.9, 1.0, 1.1)) for _ in range(3)),
        seed=seed,
        habits=Habits(rng.choice((0.01, 2.0))),
    )


def _fault(rng, at_s):
    lasts_s = rng.choice((1.0, 7.0, 22.0))
    cut = rng.choice((Kind.ISOLATE_HOLDER, Kind.ISOLATE_HOLDER, Kind.SCATTER, Kind.LOSE))
    other = rng.choice((Kind.KILL_RUNNER, Kind.KILL_RUNNER, Kind.STOP, Kind.RECALL, Act.FAIL, Act.UNBLOCK))
    cuts = [Incident(at_s, "n2", cut), Incident(at_s + lasts_s, "all", Kind.CLEAR)]
    outage = Incident(at_s, HOLDER, rng.choice((Kind.CRASH, Kind.PAUSE)), (str(lasts_s),))
    return rng.choice((cuts, cuts, [outage], [Incident(at_s, HOLDER, other)]))


def failure_of(seed, draw=draw):
    """The log of this seed's script if it breaks a promise, or else ""."""
    try:
        play(draw(seed))
    except Violation as violation:
        return "\n".join([*violation.__notes__, str(violation)])
    return ""


if __name__ == "__main__":
    chosen = {"care": draw_care, "disk": draw_disk}.get(sys.argv[-1], draw)
    print(*play(chosen(int(sys.argv[1]))).environment.lines, sep="\n")
