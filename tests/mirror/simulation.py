"""Runs the shipped supervisors and handlers on a simulated mirror: `python -m tests.mirror.simulation SEED`.

R1  no stale copy confirms a write, and the only current copy is never overwritten
R2  a half that the mark does not name resumes frozen writes only when their writer is dead, and NFS is closed
R3  once all faults are over, the mirror is whole, and the mark says so

These take the place of G1 in `ties.py`, whose other claims hold too.
"""

import sys
from enum import Enum
from functools import partial
from random import Random

from polity_cli.client.client import Client
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import Unfit
from polity_cli.system.clock import Deadline
from polity_cli.units.setup.mirrors import find_loss
from polity_cli.units.storage import registry
from polity_cli.units.storage.mirror import drbd, handler, identity, nfs, resources
from polity_cli.units.storage.mirror.resources import Resource
from polity_cli.units.storage.mirror.rules import MirrorLink
from polity_cli.units.storage.mirror.storage import MirrorStorage
from tests.judges.operation import Violation
from tests.mirror import pair as kernel
from tests.mirror.pair import Pair
from tests.simulation.runs.plan import Incident, Kind, Schedule
from tests.simulation.runs.process import Process, current
from tests.simulation.runs.schedule import simulate
from tests.simulation.runs.ties import HOLDER, Act, Care, Script, Ties
from tests.simulator.electorates import ROLE
from tests.simulator.systemd import Mount

_NODES = ("n0", "n1")
_RESOURCE = Resource("r0", 0, {"disk": "/dev/sdb"}, is_simple=True)
_TICK_S = 0.25
_TIME_OUT_S = {True: 1.0, False: 6.0}
"""Until a primary, or else a secondary, notices that the link is gone."""
_RESYNC_S = 3.0


class Fault(Enum):
    LINK = "the link of DRBD fails for so many seconds"
    LEAVE = "it disconnects in order"
    LAST_PACKET = "the link fails for so many seconds at the end of the next resync"
    DISK = "its disk fails until its next boot"
    NEW_DISK = "it gets an empty disk, while it is off"
    BUSY = "each demotion fails for so many seconds"
    NO_HANDLER = "handlers die at once from now on"
    ACCEPT = "a user accepts the loss on it"


class Mirrored(Ties):
    def __init__(self, script, schedule, folder):
        super().__init__(script, schedule, folder)
        self.pair = Pair()
        self.writes = []
        self._net = self.environment.net
        self._disk_ids = {"n0": "A" * 16, "n1": "B" * 16}
        self._notes = {
            node: handler.Note("r0", 0, self._disk_ids[node], ROLE, was_proven=True) for node in _NODES
        }
        self._handlers = []
        self._has_handlers = True
        self._paused = set()
        self._without_nfs = set()
        self._cut_until_s = 0.0
        self._cut_after_resync_s = 0.0
        self._busy_until_s = 0.0
        self._linked_s = 0.0
        self._connected_s = 0.0
        self._later(_TICK_S, self._tick)

    def _set_up(self, patch):
        super()._set_up(patch)
        patch.setattr(registry, "storage_of", lambda definition: MirrorStorage(definition, ["/dev/drbd0"]))
        patch.setattr(MirrorStorage, "resource", lambda _: _RESOURCE)
        patch.setattr(resources, "find", lambda _: _RESOURCE)
        patch.setattr(resources, "flaws", lambda _: ())
        patch.setattr(drbd, "observe", lambda _: self._half(current().node)._replace(was_proven=False))
        patch.setattr(drbd, "has_primary", lambda: self._half(current().node).is_primary)
        patch.setattr(identity, "disk_id", lambda _: self._disk_ids[current().node])
        patch.setattr(drbd, "run", self._run_tool)
        is_in_use = Mount._is_in_use
        patch.setattr(Mount, "_is_in_use", lambda mount: is_in_use(mount) or self._is_frozen(mount))
        patch.setattr(nfs, "_UNITS", frozenset(self.script.units))
        patch.setattr(nfs, "close_sockets", lambda: self._without_nfs.add(current().node))
        patch.setattr(handler.Note, "save", lambda note: self._notes.update({current().node: note}))
        patch.setattr(handler.Note, "load", self._load_note)

    def _load_note(self, resource):
        if current().node not in self._notes:
            raise Unfit(f"{resource} has no note")
        return self._notes[current().node]

    def on_start(self, machine):
        self._without_nfs.discard(machine.node)
        self.starts.append((machine.node, self._net.now_s))

    @property
    def marked(self):
        return self._judge_of_takeovers.newest(lock_of(" mirror r0")).holder or ""

    # The kernel

    def _seen_by(self, node):
        return self.pair if node == "n0" else self.pair.swapped()

    def _half(self, node):
        return self._seen_by(node).own.half

    def _is_frozen(self, mount):
        return any(
            self._half(node).is_frozen for node in _NODES if mount in self._machines[node].systemd.mounts
        )

    def _do(self, node, step):
        """Take a step of `pair.py`, and return whether it was possible."""
        try:
            after = step(self._seen_by(node))
        except Violation as violation:
            self.accuse(f"R1: {violation}, on {node}")
            return False
        if after is None:
            return False
        if after.own.half != self._half(node):
            self.environment.tell(node, f"DRBD shows {after.own.half}")
        self.pair = after if node == "n0" else after.swapped()
        return True

    def _tick(self, _):
        now_s = self._net.now_s
        if self._paused or now_s < self._cut_until_s:
            self._do("n0", kernel.cut)
        elif self._do("n0", kernel.handshake):
            self._connected_s = now_s
        if self.pair.is_linked:
            self._linked_s = now_s
        for node in _NODES:
            if self._net.is_up(node) and node not in self._paused:
                self._tick_on(node, now_s)
        if not self.is_over:
            self._later(_TICK_S, self._tick)

    def _tick_on(self, node, now_s):
        is_overdue = now_s >= self._linked_s + _TIME_OUT_S[self._half(node).is_primary]
        if is_overdue and self._do(node, kernel.time_out) and self._half(node).is_frozen:
            self._call_handler(node)
        if self._cut_after_resync_s and self._do(node, kernel.lose_last_packet):
            self._cut_until_s = now_s + self._cut_after_resync_s
            self._cut_after_resync_s = 0.0
        if now_s >= self._connected_s + _RESYNC_S:
            self._do(node, kernel.finish_resync)
        service = self._machines[node].services[-1]
        service.stop_s = 15.0 if self._half(node).is_frozen else self.script.habits.stop_s
        if service.main_pid and self._do(node, kernel.write):
            self.writes.append((node, now_s))

    def _call_handler(self, node):
        connected_s = self._connected_s

        def answer():
            if not self._has_handlers:
                return
            with Client(self.environment.settings(node)) as client:
                refusal = handler.answer(client, self._notes[node])
            self.environment.say(refusal or "yes")
            if not refusal and connected_s == self._connected_s:
                self._do(node, kernel.outdate_peer)

        process = Process(self._net, f"handler {len(self._handlers)} on {node}", node, answer)
        self._handlers.append(process)
        self._helpers.append(process)
        return process

    def _run_tool(self, program, verb, *words, **_):
        node = current().node
        current().sleep(0.01)
        if verb == "primary" and kernel.asks_before_promotion(self._half(node)):
            process = self._call_handler(node)
            while not process.is_over:
                current().sleep(0.05)
        if verb == "resume-io" and self._can_confirm(node) and not self.marked.endswith(node):
            self.accuse(f"R2: {node} confirms frozen writes")
        steps = {
            "new-resource": lambda pair: pair,
            "new-minor": lambda pair: pair,
            "attach": kernel.attach,
            "disconnect": kernel.disconnect,
            "connect": partial(kernel.connect, discards="--discard-my-data" in words),
            "primary": partial(kernel.promote, force="--force" in words),
            "secondary": kernel.demote,
            "resume-io": kernel.resume,
        }
        is_busy = verb == "secondary" and self._net.now_s < self._busy_until_s
        if is_busy or not self._do(node, steps[verb]):
            raise Unfit(f"DRBD refuses {verb}")
        return ""

    def _can_confirm(self, node):
        machine = self._machines[node]
        serves_nfs = node not in self._without_nfs and machine.systemd.mounts[0].is_mounted
        return machine.services[-1].main_pid or serves_nfs

    # Faults

    def _apply_incident(self, incident):
        holder = self.starts[-1][0] if self.starts else "n0"
        node = holder if incident.node == HOLDER else incident.node
        super()._apply_incident(incident)
        match incident.kind:
            case Kind.CRASH if node in _NODES:
                self._paused.discard(node)
                self._notes.pop(node, None)
                self._do(node, kernel.crash)
                for process in self._handlers:
                    if process.node == node:
                        process.kill()
            case Kind.PAUSE if node in _NODES:
                self._paused.add(node)
            case Kind.RESUME:
                self._paused.discard(node)
            case Fault.LINK:
                self._cut_until_s = self._net.now_s + float(incident.to[0])
            case Fault.LEAVE:
                self._do(node, kernel.leave)
            case Fault.LAST_PACKET:
                self._cut_after_resync_s = float(incident.to[0])
            case Fault.DISK if self.pair.is_linked and self._half(node).is_in_sync:
                self._do(node, kernel.fail_disk)
            case Fault.NEW_DISK:
                self._disk_ids[node] = "C" * 16
                self._do(node, kernel.replace_disk)
            case Fault.BUSY:
                self._busy_until_s = self._net.now_s + float(incident.to[0])
            case Fault.NO_HANDLER:
                self._has_handlers = False
            case Fault.ACCEPT:
                self._ask(node, self._accept)

    def _accept(self, session):
        if loss := find_loss(session, ROLE, _RESOURCE, Deadline(5)):
            self.pair = kernel.forgive(self.pair)
            loss.accept(session)

    def _finish(self):
        super()._finish()

        def is_whole():
            half = self._half("n0")
            return half.link is MirrorLink.CONNECTED and half.is_in_sync and self.marked == "(both)"

        self._net.run(self._net.now_s + 60, done=is_whole)
        if not is_whole():
            raise Violation("R3: the mirror does not heal")


def play(incidents, seed=0):
    """Raises Violation."""
    script = Script(tuple(incidents), ("disk", "disk"), stops_s=(0.5,), lease_s=5, seed=seed)
    schedule = Schedule(seed, script.shape, (), script.incidents, False, None, script.has_direct_way, ())
    return simulate(seed, schedule, partial(Mirrored, script))


def draw(seed):
    rng = Random(seed)
    incidents = []
    for _ in range(rng.randrange(3, 8)):
        at_s = rng.uniform(3.0, 50.0)
        lasts_s = rng.choice((1.5, 7.0, 20.0))
        end_s = at_s + lasts_s
        half = rng.choice(_NODES)
        node = rng.choice((HOLDER, half, "n2"))
        link = Incident(at_s, "all", Fault.LINK, (str(lasts_s),))
        choices = (
            [link],
            [link, Incident(at_s, half, Kind.PART, (half,)), Incident(end_s, "all", Kind.CLEAR)],
            [Incident(at_s, node, Kind.CRASH, (str(lasts_s),))],
            [Incident(at_s, node, Kind.PAUSE, (str(lasts_s),))],
            [Incident(at_s, half, Fault.DISK), Incident(end_s, half, Kind.CRASH, ("2",))],
            [Incident(at_s, half, Fault.LEAVE), link._replace(kind=Fault.LAST_PACKET)],
            [Incident(at_s, "n2", Kind.TRANSFER, (half,))],
            [Incident(at_s, HOLDER, rng.choice((Kind.KILL_RUNNER, Act.FAIL, Care.RELOAD)), ("5",))],
        )
        incidents += rng.choice(choices)
    return incidents


if __name__ == "__main__":
    chosen = int(sys.argv[1])
    print(*play(draw(chosen), chosen).environment.lines, sep="\n")
