"""Simulates ties with `--fence disk` over a shared disk:
`python -m tests.proofs.simulation.runs.reserved SEED`.

Z1  once a later mount exists, no earlier one can write, unless the storage has just forgotten its keys
Z2  no deposed node shuts out the holder
Z3  once all faults are over, the holder can write over each path, and no other node over any

These take the place of G1 and G7 in `managed_services.py`, whose other claims hold too.
"""

import sys
from collections import Counter
from enum import Enum
from random import Random
from typing import NamedTuple

from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.services.units.storage.interface import Storage
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.managed_services import (
    HOLDER,
    Act,
    Care,
    Mistake,
    Script,
    ServiceSimulation,
)
from tests.proofs.simulation.runs.plan import Incident, Kind, Schedule
from tests.proofs.simulation.runs.process import current
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulator.scsi import LioTarget, Target
from tests.proofs.simulator.voter_lists import ROLE

TWO_PATHS = ("sda", "sdb")
_WAY_S = 0.002
"""To the disk, and again back."""


class San(Enum):
    RESTART = "the storage restarts"
    LOSE_PATH = "it loses its last path"
    LOG_IN = "its last path gets a new session"
    HANG = "its commands to the disk hang for so many seconds"


class Pause(NamedTuple):
    """Stops a machine and its clock when it reaches a `moment` for the `number`th time since `from_s`.

    Each command has two moments, such as "before --read-keys" and "after --read-keys". "" is any moment.
    """

    node: str
    from_s: float
    moment: str = ""
    number: int = 1
    lasts_s: float = 10.0
    wakes: str = ""
    """Another machine, whose pause ends now."""
    at_end: tuple[Incident, ...] = ()


class Scene(NamedTuple):
    incidents: tuple[Incident, ...] = ()
    pauses: tuple[Pause, ...] = ()
    paths: tuple[str, ...] = ("sda",)
    fences: tuple[str, ...] = ("disk", "disk")
    stops_s: tuple[float, ...] = (0.5,)
    adopter: str = ""
    span_s: float = 20.0
    seed: int = 0
    target: type[Target] = Target


OWN_SUCCESSOR = Scene(
    (Incident(2.0, "n0", San.LOG_IN), Incident(3.0, "n0", Kind.KILL_RUNNER)),
    paths=TWO_PATHS,
    span_s=20.0,
    target=LioTarget,
)
"""A holder on LIO logs in again, and then starts a new term, in which it removes its old session's key."""


class Reserved(ServiceSimulation):
    def __init__(self, scene, script, schedule, folder):
        super().__init__(script, schedule, folder)
        self.span_s = scene.span_s
        self.target = scene.target(self._machines, scene.paths)
        self.moments = []
        self.paused_at = []
        self._net = self.environment.net
        self._pauses = scene.pauses
        self._reached = Counter()
        self._paused = {}
        """For each paused machine: since when, and its timers."""
        self._hangs_until_s = Counter()
        self._registered_in = {}
        self._mounted = set()
        self._stale = set()
        self._has_forgotten = False
        for machine in self._machines.values():
            machine.systemd.on_change.append(self._check_mounts)

    def _set_up(self, patch):
        super()._set_up(patch)
        self.target.attach(patch, self._run_tool)

    def on_start(self, machine):
        self.starts.append((machine.node, self._net.now_s))

    def on_carry_on(self, machine):
        self._unmanaged = ""

    @property
    def _lock(self):
        return self._takeover_checker.newest(lock_of(ROLE))

    # The disk

    def _run_tool(self, *words):
        current().check_alive()
        node = current().node
        if words[0] == "multipathd":
            return self.target.run(node, *words)
        if words[0] == "sg_raw":
            action = "sg_raw"
        else:
            action = words[words.index("--in" if "--in" in words else "--out") + 1]
        self._pass(node, f"before {action}")
        lock = self._lock
        has_disk = lock.holder in self._mounted or self._registered_in.get(lock.holder) == lock.term
        could_write = has_disk and self.target.writing_paths(lock.holder)
        done = self.target.run(node, *words)
        if "--out" in words:
            self.environment.log_event(node, f"{' '.join(words)} exits with {done.returncode}")
        if action == "--register-ignore" and node == lock.holder:
            self._registered_in[node] = lock.term
        if could_write and node != lock.holder and not self.target.writing_paths(lock.holder):
            self.accuse(f"Z2: {node} shuts out {lock.holder}")
        self._check_mounts()
        self._pass(node, f"after {action}")
        return done

    def _apply_incident(self, incident):
        node = incident.node
        super()._apply_incident(incident)
        match incident.kind:
            case San.RESTART:
                self._has_forgotten = True
                self.target.restart()
            case San.LOSE_PATH:
                self.target.down.add((node, self.target.paths[-1]))
            case San.LOG_IN:
                self.target.log_in(node, self.target.paths[-1])
            case San.HANG:
                self._hangs_until_s[node] = self._net.now_s + float(incident.to[0])
            case Kind.RESTART:
                self._machines[node].systemd.on_change.append(self._check_mounts)
        self._check_mounts()

    # Pauses

    def _pass(self, node, moment):
        self.moments.append((node, self._net.now_s, moment))
        for pause in self._pauses:
            if pause.node == node and self._net.now_s >= pause.from_s and pause.moment in ("", moment):
                self._reached[pause] += 1
                if self._reached[pause] == pause.number and not self._calm.is_set():
                    self.paused_at.append(moment)
                    self._later(0.0, self._pause_machine, pause)
        until_s = max(self._net.now_s + _WAY_S, self._hangs_until_s[node])
        while self._net.now_s < until_s:
            current().sleep_until(until_s)

    def _pause_machine(self, pause):
        def end(_):
            for incident in pause.at_end:
                self._apply_incident(incident)
            self._wake(pause.node)

        self.environment.log_event(pause.node, f"is paused with its clock, {self.paused_at[-1]}")
        self._unmanaged = ""
        self._machines[pause.node].checker.on_freeze()
        self._net.pause(pause.node)
        self._paused.setdefault(pause.node, (self._net.now_s, self._net.take_events(pause.node)))
        self._wake(pause.wakes)
        self._later(pause.lasts_s, end)

    def _wake(self, node):
        if node not in self._paused:
            return
        since_s, timers = self._paused.pop(node)
        lasted_s = self._net.now_s - since_s
        self.environment.log_event(node, "wakes up")
        self.environment.machines.booted_s[node] += lasted_s
        for at_s, act, argument in timers:
            self._net.call_at(max(self._net.now_s, at_s + lasted_s), act, argument, node=node)
        self._net.resume(node)
        self._check_mounts()

    # The claims

    def _check_mounts(self, *_):
        """A mount that a deposed node makes beside another counts as the earlier one."""
        machines = [machine for machine in self._machines.values() if self._net.is_up(machine.node)]
        mounted = {machine.node for machine in machines if machine.resources[0].is_mounted}
        for node in mounted - self._mounted:
            if node == self._lock.holder:
                self._stale |= self._mounted
            elif self._mounted:
                self._stale.add(node)
        self._mounted = mounted
        self._stale &= mounted
        self._has_forgotten &= self.target.reserved_by is None
        for node in sorted(self._stale - self._paused.keys()):
            if self.target.writing_paths(node) and not self._has_forgotten:
                self.accuse(f"Z1: the earlier mount of {node} can write")

    def _finish(self):
        for node in list(self._paused):
            self._wake(node)
        super()._finish()

        def is_fenced():
            paths = {node: self.target.writing_paths(node) for node in self._machines}
            holder = self._lock.holder
            return paths.pop(holder, None) == self.target.active_paths(holder) and not any(paths.values())

        self._net.run(self._net.now_s + 2 * Storage.check_s, done=is_fenced)
        if not is_fenced():
            raise Violation("Z3: the disk is not reserved for the holder alone")


def play(scene):
    """Raises Violation."""
    incidents = (*scene.incidents, Incident(scene.span_s, "all", Kind.CLEAR))
    script = Script(incidents, scene.fences, scene.stops_s, lease_s=5, adopter=scene.adopter)
    schedule = Schedule(scene.seed, script.shape, (), incidents, False, None, script.has_direct_way, ())
    return simulate(scene.seed, schedule, lambda *arguments: Reserved(scene, script, *arguments))


def draw(seed):
    """Three nodes, pauses at any step, and faults that leave the keys of the disk alone."""
    rng = Random(seed)
    nodes = ("n0", "n1", "n2")
    paths = rng.choice((("sda",), TWO_PATHS))
    incidents = []
    pauses = []
    for _ in range(rng.randrange(2, 6)):
        at_s = rng.uniform(3.0, 35.0)
        end_s = at_s + rng.choice((1.0, 8.0, 15.0))
        node = rng.choice(nodes)
        choices = [
            [Incident(at_s, node, Kind.TRANSFER, (node,))],
            [Incident(at_s, node, Kind.PART, (node,)), Incident(end_s, "all", Kind.CLEAR)],
            [Incident(at_s, HOLDER, rng.choice((Kind.KILL_RUNNER, Act.FAIL, Mistake.UNBLOCK)))],
            [Incident(at_s, HOLDER, Care.RELOAD, ("5",))],
            [Incident(at_s, node, San.HANG, (str(end_s - at_s),))],
        ]
        if paths == TWO_PATHS:
            choices.append([Incident(at_s, node, San.LOSE_PATH), Incident(end_s, node, San.LOG_IN)])
        incidents += rng.choice(choices)
        pauses.append(Pause(node, at_s, number=rng.randrange(1, 20), lasts_s=rng.uniform(4.0, 12.0)))
    stops_s = tuple(rng.choices((0.1, 2.0, 15.0), k=3))
    scene = Scene(tuple(incidents), tuple(pauses), paths, ("disk",) * 3, stops_s, span_s=55.0, seed=seed)
    return scene._replace(target=rng.choice((Target, LioTarget)))


if __name__ == "__main__":
    print(*play(draw(int(sys.argv[1]))).environment.lines, sep="\n")
