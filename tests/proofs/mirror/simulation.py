"""Runs the shipped supervisors and handlers on a simulated mirror:
`python -m tests.proofs.mirror.simulation SEED`.

MR1  no stale copy confirms a write, and the only current copy is never overwritten
MR2  a replica not named in the mark resumes frozen writes only when their writer is dead, and NFS is closed
MR3  once all faults are over, the mirror is whole, and the mark says so
MR4  disk maintenance, reloads and failures to inspect the storage stop no service
MR5  on a drained node, a resource that was taken down stays down until the undrain or a reboot

These take the place of G1 in `managed_services.py`, whose other claims hold too. `--maintenance` draws work
on the disks.
"""

import sys
from enum import Enum
from functools import cache, partial
from pathlib import Path
from random import Random

from polity_cli.core.client.client import Client
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.errors import Unfit
from polity_cli.services.maintenance.drain import undrain
from polity_cli.services.units.setup.mirrors import find_loss
from polity_cli.services.units.storage import devices, mirror, registry
from polity_cli.services.units.storage.mirror import (
    configuration,
    handler,
    identity,
    marks,
    peer,
    resources,
)
from polity_cli.services.units.storage.mirror.keeper import MirrorController
from polity_cli.services.units.storage.mirror.resources import Resource
from polity_cli.services.units.storage.mirror.rules import Current, MirrorLink, PeerCopy
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.mirror import pair as kernel
from tests.proofs.mirror.disks import MIB, NamedDisk
from tests.proofs.mirror.pair import Pair
from tests.proofs.simulation.runs.managed_services import HOLDER, Act, Care, Script, ServiceSimulation
from tests.proofs.simulation.runs.plan import Incident, Kind, Schedule
from tests.proofs.simulation.runs.process import Process, current
from tests.proofs.simulation.runs.schedule import simulate
from tests.proofs.simulator.systemd import Mount
from tests.proofs.simulator.voter_lists import ROLE

_NODES = ("n0", "n1")
_TICK_S = 0.25
_TIME_OUT_S = {True: 1.0, False: 6.0}
"""Until a primary, or else a secondary, notices that the link is gone."""
_RESYNC_S = 3.0


class Fault(Enum):
    LINK = "the link of DRBD fails for so many seconds"
    LEAVE = "it disconnects in order"
    DISCONNECT = "it disconnects by force"
    LAST_PACKET = "the link fails for so many seconds at the end of the next resync"
    DISK = "its disk fails until its next boot"
    NEW_DISK = "it gets an empty disk, while it is off"
    BUSY = "each demotion fails for so many seconds"
    NO_HANDLER = "handlers die at once from now on"
    ACCEPT = "a user accepts the loss on it"


class DiskWork(Enum):
    REPLACE = "its disk is detached, and an empty one with another name is attached"
    RENAME = "its disk gets another name"
    GROW = "its disk is enlarged"
    RESIZE = "DRBD moves the metadata to the end of its disk"
    UNREADABLE = "polity cannot read its disk for so many seconds"
    BAD_FILE = "drbdadm rejects the resource's file for so many seconds"
    NO_LOOKUP = "systemd does not show the devices of its mounts for so many seconds"
    NO_STATUS = "/proc/drbd cannot be read for so many seconds"
    NO_NOTE = "/run is full for so many seconds"
    UPGRADE = "it stops confusing disks, and its supervisor is reloaded"
    DOWN = "a user runs `drbdadm down`"
    DRAIN = "it is marked as drained"
    UNDRAIN = "it is undrained"


FAILOVER_TO_A_NEW_DISK = (
    Incident(5.0, "n1", DiskWork.REPLACE, ("2",)),
    Incident(18.0, "all", Fault.LINK, ("32",)),
    Incident(18.0, "n0", Kind.PART, ("n0",)),
    Incident(60.0, "all", Kind.CLEAR),
)
"""n1 works alone from about 28 s. DRBD's link is back at 50 s, before n0 has a quorum."""


def confuse_disks(patch, is_confused):
    """While `is_confused()`, a replaced disk keeps its old ID, and is taken for the stale copy."""
    read_id, seen_by, copy_on = MirrorController._read_disk_id, marks.Mark.seen_by, peer.copy_on
    first_id = cache(read_id)

    def seen_as_other(mark, copy):
        seen = seen_by(mark, copy)
        return Current.OTHER if seen is Current.UNCONFIRMED and is_confused() else seen

    patch.setattr(MirrorController, "_read_disk_id", lambda it: (first_id if is_confused() else read_id)(it))
    patch.setattr(marks.Mark, "seen_by", seen_as_other)
    patch.setattr(peer, "copy_on", lambda *args: PeerCopy.CURRENT if is_confused() else copy_on(*args))


class Mirrored(ServiceSimulation):
    """Until their upgrade, the `confused` nodes miss a disk's replacement, and so store a wrong disk ID.

    Ledgers of 0.3.0 can contain such an ID.
    """

    def __init__(self, script, schedule, folder, confused=()):
        super().__init__(script, schedule, folder)
        self._confused = set(confused)
        self.commands = []
        self.pair = Pair()
        self.writes = []
        self._net = self.environment.net
        self.disks = {
            node: NamedDisk(Path(folder) / f"disk-{node}", number)
            for node, number in zip(_NODES, (0xA00, 0xB00), strict=True)
        }
        self._trouble_until_s = {}
        self._notes = {
            node: handler.Note("r0", 0, self.disks[node].disk_id, ROLE, was_proven=True) for node in _NODES
        }
        self._handlers = []
        self._has_handlers = True
        self._paused = set()
        self._taken_down = set()
        self._without_nfs = set()
        self._cut_until_s = 0.0
        self._cut_after_resync_s = 0.0
        self._busy_until_s = 0.0
        self._linked_s = 0.0
        self.connected_s = 0.0
        self._attached_s = 0.0
        self._later(_TICK_S, self._tick)

    def _set_up(self, patch):
        super()._set_up(patch)
        if not self._has_pins:
            self._reporting.set_up(patch)
        patch.setattr(registry, "storage_of", self._storage_of)
        is_in_use = Mount._is_in_use
        patch.setattr(Mount, "_is_in_use", lambda mount: is_in_use(mount) or self._is_frozen(mount))
        patch.setattr(configuration, "is_fallback_registered", lambda _: False)
        patch.setattr(handler.Note, "delete", lambda _: self._notes.pop(current().node, None))
        patch.setattr(handler, "all_notes", self._all_notes)
        patch.setattr(resources, "endpoints", lambda _: [])
        patch.setattr(identity, "disk_id", partial(self._read_disk, patch, identity.disk_id))
        patch.setattr(identity, "attached_disk", lambda _: str(self.disks[current().node].path))
        if self._confused:
            confuse_disks(patch, self._is_confused)
        patch.setattr(mirror.storage.MirrorStorage, "resource", lambda _: self._resource())
        patch.setattr(mirror.resources, "find", lambda _: self._resource())
        patch.setattr(mirror.resources, "problems", lambda _: iter(()))
        patch.setattr(mirror.drbd, "status", self._status)
        patch.setattr(mirror.drbd, "run", self._run_tool)
        patch.setattr(mirror.nfs, "_UNITS", frozenset(self.script.units))
        patch.setattr(mirror.nfs, "close_sockets", lambda: self._without_nfs.add(current().node))
        patch.setattr(mirror.handler.Note, "save", lambda note: self._save_note(note))
        patch.setattr(mirror.handler.Note, "load", self._load_note)

    def _start_agent(self, node):
        self._helpers.append(self._reporting.start(node))

    def _status(self):
        if self._has_trouble(DiskWork.NO_STATUS):
            raise Unfit("the state of DRBD cannot be read")
        return kernel.status_text(self._replica(current().node))

    def _save_note(self, note):
        if self._has_trouble(DiskWork.NO_NOTE):
            raise OSError("No space left on device")
        self._notes[current().node] = note

    def _storage_of(self, definition):
        if self._has_trouble(DiskWork.NO_LOOKUP):
            raise Unfit("systemctl has timed out")
        return mirror.storage.MirrorStorage(definition, ["/dev/drbd0"])

    def _is_confused(self):
        return current().node in self._confused

    def _has_trouble(self, kind):
        return self._net.now_s < self._trouble_until_s.get((current().node, kind), 0.0)

    def _resource(self):
        if self._has_trouble(DiskWork.BAD_FILE):
            raise Unfit("r0.res: parse error")
        return Resource("r0", 0, {"disk": str(self.disks[current().node].name)}, is_simple=True)

    def _read_disk(self, patch, disk_id, resource):
        if self._has_trouble(DiskWork.UNREADABLE):
            raise OSError("Input/output error")
        folder = str(self.disks[current().node].folder)
        patch.setattr(devices, "SYS", folder)
        patch.setattr(identity, "DRBD_STATE_FOLDER", folder)
        return disk_id(resource)

    def _all_notes(self):
        return [note for node, note in self._notes.items() if node == current().node]

    def _load_note(self, resource):
        if current().node not in self._notes:
            raise Unfit(f"{resource} has no note")
        return self._notes[current().node]

    def on_start(self, machine):
        self._without_nfs.discard(machine.node)
        self.starts.append((machine.node, self._net.now_s))

    def on_stop(self, machine):
        super().on_stop(machine)
        kinds = {incident.kind for incident in self.script.incidents}
        if kinds <= {*DiskWork, Care.RELOAD}:
            self.accuse(f"MR4: the service stops on {machine.node}")

    @property
    def marked(self):
        return self._takeover_checker.newest(lock_of(" mirror r0")).holder or ""

    # The kernel

    def _seen_by(self, node):
        return self.pair if node == "n0" else self.pair.swapped()

    def _replica(self, node):
        return self._seen_by(node).own.replica

    def _is_frozen(self, mount):
        return any(
            self._replica(node).is_frozen for node in _NODES if mount in self._machines[node].systemd.mounts
        )

    def _do(self, node, step):
        """Take a step of `pair.py`, and return whether it was possible."""
        try:
            after = step(self._seen_by(node))
        except Violation as violation:
            self.accuse(f"MR1: {violation}, on {node}")
            return False
        if after is None:
            return False
        if after.own.replica != self._replica(node):
            self.environment.log_event(node, f"DRBD shows {after.own.replica}")
        self.pair = after if node == "n0" else after.swapped()
        return True

    def _tick(self, _):
        now_s = self._net.now_s
        if self._paused or now_s < self._cut_until_s:
            self._do("n0", kernel.cut)
        elif self._do("n0", kernel.handshake):
            self.connected_s = now_s
        if self.pair.is_linked:
            self._linked_s = now_s
        for node in _NODES:
            if self._net.is_up(node) and node not in self._paused:
                self._tick_on(node, now_s)
        if not self.is_over:
            self._later(_TICK_S, self._tick)

    def _tick_on(self, node, now_s):
        is_overdue = now_s >= self._linked_s + _TIME_OUT_S[self._replica(node).is_primary]
        if is_overdue and self._do(node, kernel.time_out) and self._replica(node).is_frozen:
            self._call_handler(node)
        if self._cut_after_resync_s and self._do(node, kernel.lose_last_packet):
            self._cut_until_s = now_s + self._cut_after_resync_s
            self._cut_after_resync_s = 0.0
        if now_s >= max(self.connected_s, self._attached_s) + _RESYNC_S:
            self._do(node, kernel.finish_resync)
        service = self._machines[node].services[-1]
        service.stop_s = 15.0 if self._replica(node).is_frozen else self.script.habits.stop_s
        if service.main_pid and self._do(node, kernel.write):
            self.writes.append((node, now_s))

    def _call_handler(self, node):
        connected_s = self.connected_s

        def answer():
            if not self._has_handlers or self._has_trouble(DiskWork.BAD_FILE):
                return
            with Client(self.environment.settings(node)) as client:
                refusal = mirror.handler.answer(client, self._notes[node])
            self.environment.say(refusal or "yes")
            if not refusal and connected_s == self.connected_s:
                self._do(node, kernel.outdate_peer)

        process = Process(self._net, f"handler {len(self._handlers)} on {node}", node, answer)
        self._handlers.append(process)
        self._helpers.append(process)
        return process

    def _run_tool(self, program, verb, *words, **_):
        node = current().node
        current().sleep(0.01)
        if program == "drbdadm" and self._has_trouble(DiskWork.BAD_FILE):
            raise Unfit("r0.res: parse error")
        if verb == "show":
            return ""
        if verb == "attach" and node in self._taken_down and self._is_drained(node):
            self.accuse(f"MR5: {node} attaches its disk while it is drained")
        if verb == "attach":
            self.disks[node].move_metadata()
        if verb == "primary" and kernel.asks_before_promotion(self._replica(node)):
            process = self._call_handler(node)
            while not process.is_over:
                current().sleep(0.05)
        if verb == "resume-io" and self._can_confirm(node) and not self.marked.endswith(node):
            self.accuse(f"MR2: {node} confirms frozen writes")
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
        self.commands.append((node, " ".join((verb, *words)), self._net.now_s))
        return ""

    def _is_drained(self, node):
        return self._takeover_checker.newest(mark_of(node)).holder == node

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
                self._taken_down.discard(node)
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
            case Fault.DISCONNECT:
                self._do(node, kernel.disconnect)
            case Fault.LAST_PACKET:
                self._cut_after_resync_s = float(incident.to[0])
            case Fault.DISK if self.pair.is_linked and self._replica(node).is_in_sync:
                self._do(node, kernel.fail_disk)
            case Fault.NEW_DISK:
                self.disks[node].replace()
                self._do(node, kernel.replace_disk)
            case Fault.BUSY:
                self._busy_until_s = self._net.now_s + float(incident.to[0])
            case Fault.NO_HANDLER:
                self._has_handlers = False
            case Fault.ACCEPT:
                self._ask(node, self._accept)
            case DiskWork():
                self._maintain(node, incident)

    def _maintain(self, node, incident):
        disk = self.disks[node]
        match incident.kind:
            case DiskWork.REPLACE:
                if self.pair.is_linked and self._replica(node).is_in_sync and self.marked == "(both)":
                    self._do(node, kernel.fail_disk)
                    self._later(float(incident.to[0]), self._attach_new_disk, node)
            case DiskWork.RENAME:
                disk.rename()
            case DiskWork.GROW:
                disk.grow(disk.size + 16 * MIB)
            case DiskWork.RESIZE:
                disk.move_metadata()
            case DiskWork.UPGRADE:
                self._confused.discard(node)
                self._apply_incident(Incident(0.0, node, Care.RELOAD, ("5",)))
            case DiskWork.DOWN:
                self._taken_down.add(node)
                self._do(node, kernel.leave)
                self._later(1.0, lambda _: self._do(node, kernel.crash))
            case DiskWork.DRAIN:
                self._ask(node, lambda session: session.elect(mark_of(node)))
            case DiskWork.UNDRAIN:
                self._ask("n2", lambda session: undrain(session, node, "", Deadline(5)))
            case _:
                self._trouble_until_s[node, incident.kind] = self._net.now_s + float(incident.to[0])

    def _attach_new_disk(self, node):
        if self.is_over or not self._seen_by(node).own.stored:  # a reboot has brought the old disk back
            return
        if self._do(node, kernel.attach_empty_disk):
            self.disks[node].replace()
            self.disks[node].rename()
            self._attached_s = self._net.now_s
        else:
            self._later(1.0, self._attach_new_disk, node)

    def _accept(self, session):
        if loss := find_loss(session, ROLE, self._resource(), Deadline(5)):
            self.pair = kernel.forgive(self.pair)
            loss.accept(session)

    def _finish(self):
        super()._finish()

        def is_whole():
            replica = self._replica("n0")
            return replica.link is MirrorLink.CONNECTED and replica.is_in_sync and self.marked == "(both)"

        self._net.run(self._net.now_s + 60, done=is_whole)
        if not is_whole():
            raise Violation("MR3: the mirror does not heal")


def play(incidents, seed=0, confused=()):
    """Raises Violation."""
    script = Script(tuple(incidents), ("disk", "disk"), stops_s=(0.5,), lease_s=5, seed=seed)
    schedule = Schedule(seed, script.shape, (), script.incidents, False, None, script.has_direct_way, ())
    return simulate(seed, schedule, partial(Mirrored, script, confused=confused))


def draw(seed):
    rng = Random(seed)
    incidents = []
    for _ in range(rng.randrange(3, 8)):
        at_s = rng.uniform(3.0, 50.0)
        lasts_s = rng.choice((1.5, 7.0, 20.0))
        end_s = at_s + lasts_s
        replica = rng.choice(_NODES)
        node = rng.choice((HOLDER, replica, "n2"))
        link = Incident(at_s, "all", Fault.LINK, (str(lasts_s),))
        choices = (
            [link],
            [link, Incident(at_s, replica, Kind.PART, (replica,)), Incident(end_s, "all", Kind.CLEAR)],
            [Incident(at_s, node, Kind.CRASH, (str(lasts_s),))],
            [Incident(at_s, node, Kind.PAUSE, (str(lasts_s),))],
            [Incident(at_s, replica, Fault.DISK), Incident(end_s, replica, Kind.CRASH, ("2",))],
            [Incident(at_s, replica, Fault.LEAVE), link._replace(kind=Fault.LAST_PACKET)],
            [Incident(at_s, "n2", Kind.TRANSFER, (replica,))],
            [Incident(at_s, HOLDER, rng.choice((Kind.KILL_RUNNER, Act.FAIL, Care.RELOAD)), ("5",))],
        )
        incidents += rng.choice(choices)
    return incidents


def draw_maintenance(seed):
    """Draw work on the disks, and reloads. Most schedules go on with an outage, and more of the same."""
    rng = Random(seed)
    incidents = _draw_disk_work(rng, 5.0, 20.0)
    if rng.random() < 0.2:
        return incidents
    at_s = rng.uniform(20.0, 35.0)
    node = rng.choice(("n0", "n0", "n1"))
    # The two networks are repaired independently, so a node may reach its peer before it has a quorum.
    incidents.append(Incident(at_s, "all", Fault.LINK, (str(rng.uniform(20.0, 35.0)),)))
    incidents.append(Incident(at_s, node, Kind.PART, (node,)))
    incidents.append(Incident(at_s + rng.uniform(15.0, 55.0), "all", Kind.CLEAR))
    if rng.random() < 0.5:  # a package upgrade reloads all supervisors
        reload_s = at_s + rng.uniform(5.0, 25.0)
        incidents += [Incident(reload_s, each, Care.RELOAD, ("5",)) for each in _NODES]
    if rng.random() < 0.4:
        incidents.append(Incident(at_s + rng.uniform(0.0, 30.0), rng.choice(_NODES), Kind.CRASH, ("4",)))
    return incidents + _draw_disk_work(rng, at_s, at_s + 30.0)


def _draw_disk_work(rng, first_s, last_s):
    choices = (
        (DiskWork.REPLACE, ("0.1",)),
        (DiskWork.REPLACE, ("2",)),
        (DiskWork.RENAME, ()),
        (DiskWork.GROW, ()),
        (DiskWork.RESIZE, ()),
        (DiskWork.UNREADABLE, ("6",)),
        (DiskWork.BAD_FILE, ("6",)),
        (Care.RELOAD, ("5",)),
    )
    chosen = rng.choices(choices, weights=(1, 2, 1, 2, 1, 1, 1, 5), k=rng.randrange(3, 7))
    return [Incident(rng.uniform(first_s, last_s), rng.choice(_NODES), *work) for work in chosen]


if __name__ == "__main__":
    chosen = int(sys.argv[1])
    incidents = draw_maintenance(chosen) if "--maintenance" in sys.argv else draw(chosen)
    print(*play(incidents, chosen).environment.lines, sep="\n")
