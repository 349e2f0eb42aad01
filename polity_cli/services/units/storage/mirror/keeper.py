"""Keeps the local DRBD replica up and connected, and updates the voters' record of the current replicas.

Only the supervisor's storage thread calls this module.

A replica is *proven* if its DRBD state UpToDate can be trusted. The *note* is a file with the state that
DRBD's fence-peer handler needs.
"""

from contextlib import suppress
from math import inf

from polity_cli.core.client.client import Client
from polity_cli.core.operations.drains import is_drained
from polity_cli.errors import PolityError, Unfit
from polity_cli.roles.run.spec import QUERY_TIMEOUT_S
from polity_cli.services.units.storage.mirror import (
    configuration,
    drbd,
    handler,
    identity,
    marks,
    peer,
    resources,
    rules,
)
from polity_cli.services.units.storage.mirror.findings import MirrorView
from polity_cli.services.units.storage.mirror.handler import Note
from polity_cli.services.units.storage.mirror.marks import Copy
from polity_cli.services.units.storage.mirror.resources import Resource
from polity_cli.services.units.storage.mirror.rules import (
    Current,
    DiskState,
    MirrorLink,
    PeerCopy,
    ReplicaState,
)
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger

_SETTLING_S = 15.0
"""For this long after a change, every check reads the mark.

The peer may notice the change a timeout later.
"""
_DEGRADED_INTERVAL_S = 5.0
"""The interval between reads of the mark, and between repairs, while the mirror is degraded."""
_HEALTHY_INTERVAL_S = 30.0
"""The interval between reads while the mirror is healthy. Only a very late write can change the mark then."""
_HANDLER_TIMEOUT_S = 30.0
"""A handler that takes longer may be dead. drbdadm also gives up on one after ten minutes."""
_HANDSHAKE_S = 0.9
"""A connection that lasts from one check to the next was accepted by both DRBD nodes."""
_BITMAP_TIMEOUT_S = 60.0
"""How long sending the bitmap may take before it counts as stuck. It has 32 MiB for each TiB of disk."""
_MANUAL_COMMAND_S = 1.5
"""`drbdadm up` and `down` pass through the state StandAlone, and fail if polity connects at that moment."""


class MirrorController:
    """Monitors and repairs one DRBD resource on this node. `view` is the latest observation."""

    def __init__(self, resource: Resource, role: str) -> None:
        self.resource = resource
        self.view = MirrorView(resource.name, ReplicaState())
        self.repair_error = ""
        self.identity_error = ""
        self.note_error = ""
        self._note = Note(resource.name, resource.minor, "", role)
        self._has_been_up = False
        """Whether the resource has been up since the boot. The note is in /run, so it shows that too."""
        with suppress(Unfit):
            saved = Note.load(resource.name)
            self._has_been_up = True
            self._note = self._note._replace(disk_id=saved.disk_id, was_proven=saved.was_proven)
        self._identified: tuple[str, DiskState, MirrorLink] | None = None
        """The attached disk and the state of DRBD when the disk's ID was last read."""
        self._may_discard = True
        """Whether --discard-my-data may be pending in the kernel, where it outlasts a supervisor."""
        self._peer_copy = PeerCopy.UNKNOWN
        self._changed_s = -inf
        self._read_s = -inf
        self._repaired_s = -inf
        self._frozen_since_s = inf
        self._proven_since_s = inf
        self._has_asked = False

    @property
    def frozen_s(self) -> float:
        """How long the writes have been frozen."""
        return max(0.0, boottime_s() - self._frozen_since_s)

    @property
    def is_stuck(self) -> bool:
        """Whether this primary has been about to start a resync for too long."""
        replica = self.view.replica
        return (
            replica.is_primary
            and replica.is_sending_bitmap
            and boottime_s() >= self._changed_s + _BITMAP_TIMEOUT_S
        )

    @property
    def is_disk_known(self) -> bool:
        return bool(self._note.disk_id)

    def observe(self) -> ReplicaState:
        """Return the state of DRBD now, without accessing the disk or the configuration. Raises Unfit."""
        replica = self._with_proof(drbd.observe(self.resource.minor))
        earlier = self.view.replica
        if replica.was_proven != self._note.was_proven or self.note_error:
            self._save(self._note._replace(was_proven=replica.was_proven))
        if replica != earlier._replace(
            synced_percent=replica.synced_percent, out_of_sync_kib=replica.out_of_sync_kib
        ):
            logger.debug("%s: DRBD shows %s", self.resource.name, replica)
            self._changed_s = boottime_s()
        self._frozen_since_s = min(self._frozen_since_s, boottime_s()) if replica.is_frozen else inf
        self.view = self.view._replace(replica=replica)
        return replica

    def _with_proof(self, replica: ReplicaState) -> ReplicaState:
        self._has_asked &= replica.is_up_to_date
        was_proven = self._note.was_proven and replica.is_up_to_date
        replica = replica._replace(was_proven=was_proven, has_asked=self._has_asked)
        self._proven_since_s = min(self._proven_since_s, boottime_s()) if replica.is_proven else inf
        has_lasted = boottime_s() >= self._proven_since_s + _HANDSHAKE_S
        return replica._replace(was_proven=was_proven or (has_lasted and not rules.needs_answer(replica)))

    def _observe_with_identity(self) -> ReplicaState:
        """Like `observe`, but also read the disk's ID if the disk may have changed.

        A detached disk keeps its ID, so that a primary whose disk has failed can still release the mark.
        """
        replica = self.observe()
        state = (identity.attached_disk(self.resource.minor), replica.disk, replica.link)
        if replica.disk is DiskState.DISKLESS:
            self.identity_error = ""
        elif state != self._identified or self.identity_error:
            self._has_been_up = True
            disk_id = self._read_disk_id()
            if disk_id != self._note.disk_id:
                self._has_asked = False
                self._proven_since_s = inf
                self._save(self._note._replace(disk_id=disk_id, was_proven=False))
            else:
                self._save(self._note)
            replica = self.observe()
        self._identified = state
        return replica

    def _read_disk_id(self) -> str:
        try:
            disk_id = identity.disk_id(self.resource)
        except (Unfit, OSError) as error:
            self.identity_error = str(error)
            # A disk that has been up to date without interruption has not been replaced.
            return self._note.disk_id if self._note.was_proven else ""
        self.identity_error = ""
        return disk_id

    def _save(self, note: Note) -> None:
        self._note = note
        try:
            note.save()
            self.note_error = ""
        except OSError as error:
            self.note_error = str(error)
            # The handler must not act on an outdated note. Without one it refuses, and `may_thaw` steps in.
            with suppress(OSError):
                note.delete()

    def check(self, client: Client, *, is_working: bool) -> MirrorView:
        """Repair the link or update the mark, if that is due.

        Without a quorum the replicas still connect, but neither discards any data.
        """
        replica = self._observe_with_identity()
        if replica.is_connected:
            self._may_discard = False
            self.repair_error = ""
        if self._is_repair_due():
            self._repair(client, is_working=is_working)
        elif self._is_reading_due():
            with suppress(PolityError):
                self.update_mark(client, is_working=is_working)
        return self.view

    def _is_repair_due(self) -> bool:
        replica = self.view.replica
        now_s = boottime_s()
        may_be_discarding = replica.link is MirrorLink.CONNECTING and self._may_discard
        is_urgent = replica.link is MirrorLink.DOWN or may_be_discarding
        if not is_urgent and now_s < self._changed_s + _MANUAL_COMMAND_S:
            return False
        return not replica.is_connected and now_s >= self._repaired_s + _DEGRADED_INTERVAL_S

    def _is_reading_due(self) -> bool:
        now_s = boottime_s()
        if self.view.current is None or self._read_s < self._changed_s + _SETTLING_S:
            return True
        is_healthy = self.view.replica.is_in_sync and self.view.current is Current.BOTH
        return now_s >= self._read_s + (_HEALTHY_INTERVAL_S if is_healthy else _DEGRADED_INTERVAL_S)

    def update_mark(self, client: Client, *, is_working: bool) -> Current:
        """Read the mark, then observe DRBD, and update the mark if the rules require it.

        Raises PolityError.
        """
        with client.session(limit_s=QUERY_TIMEOUT_S) as session:
            mark = marks.read(session, self.resource.name)
            replica = self._observe_with_identity()
            copy = Copy(session.node, self._note.disk_id)
            if rules.is_answered(mark.seen_by(copy), replica) and not replica.was_proven:
                self._save(self._note._replace(was_proven=True))
                replica = replica._replace(was_proven=True)
            if value := rules.next_mark(mark.seen_by(copy), replica, is_working=is_working):
                mark = marks.write(session, mark, value, copy)
                self._has_asked = value is Current.QUESTIONED
                logger.info("%s: %s", self.resource.name, marks.REASONS[value])
            is_same = mark.node == self.view.only_copy_on
            since_at = self.view.since_at if is_same else marks.since(session, mark)
        current = mark.seen_by(copy)
        self.view = MirrorView(self.resource.name, replica, current, mark.node, since_at)
        self._read_s = boottime_s()
        return current

    def _repair(self, client: Client, *, is_working: bool) -> None:
        try:
            if self.view.replica.link is MirrorLink.DOWN and not self._stays_down(client):
                self._bring_up()
            self._adjust_connection(*self._read_evidence(client, is_working=is_working))
            self.repair_error = ""
        except Unfit as error:
            self.repair_error = str(error)
        self._repaired_s = boottime_s()
        self.observe()

    def _stays_down(self, client: Client) -> bool:
        """Return whether the operator may have taken the resource down to work on a drained node."""
        if not self._has_been_up:
            return False
        try:
            with client.session(limit_s=QUERY_TIMEOUT_S) as session:
                return is_drained(session, session.node, Deadline(QUERY_TIMEOUT_S))
        except PolityError:
            return True

    def _bring_up(self) -> None:
        # `up` and `adjust` do nothing while the link's address is missing, as without a carrier.
        self._register()
        self.administer("attach")

    def _register(self) -> None:
        """Create the resource if it is missing, and record which file drbdadm reads for its handlers."""
        self.administer("new-resource")
        self.administer("new-minor")

    def reconfigure(self, resource: Resource) -> None:
        """Use a newly read configuration, and make DRBD's handlers use the same file. Raises Unfit."""
        if (resource.name, resource.minor) != (self.resource.name, self.resource.minor):
            raise Unfit(
                f"the name or device of the DRBD resource {self.resource.name} has changed",
                hint="undo that change, or complete it on both nodes and run `polity service reload`",
            )
        self.resource = resource
        is_up = self.observe().link is not MirrorLink.DOWN
        if is_up and configuration.is_fallback_registered(resource.name) != bool(resource.fallback):
            self._register()

    def _read_evidence(self, client: Client, *, is_working: bool) -> tuple[Current, PeerCopy]:
        """Find out who has the current copy.

        Without a quorum, keep only the earlier reasons not to connect.
        """
        try:
            current = self.update_mark(client, is_working=is_working)
            if current is not Current.OTHER or self.view.replica.is_primary:
                self._peer_copy = PeerCopy.UNKNOWN
                return current, self._peer_copy
            with client.session(limit_s=QUERY_TIMEOUT_S) as session:
                peer_copy = peer.copy_on(session, self.view.only_copy_on, self.resource.name)
        except PolityError:
            current = Current.UNCONFIRMED if self.view.current is Current.UNCONFIRMED else Current.UNKNOWN
            peer_copy = PeerCopy.UNKNOWN
        if peer_copy is not PeerCopy.UNKNOWN or self._peer_copy is not PeerCopy.UNCONFIRMED:
            self._peer_copy = peer_copy
        return current, self._peer_copy

    def _adjust_connection(self, current: Current, peer_copy: PeerCopy) -> None:
        """Connect to the peer, or withdraw a connection attempt that is no longer safe. Raises Unfit."""
        replica = self.observe()
        discards = rules.must_discard(current, replica, peer_copy)
        keeps_apart = rules.must_keep_apart(current, replica, peer_copy)
        risks_data = self._may_discard and not discards and replica.is_usable and not replica.is_primary
        if replica.link is MirrorLink.CONNECTING and (keeps_apart or risks_data):
            self.disconnect()
            replica = self.observe()
        is_stale_primary = current is Current.OTHER and replica.is_primary
        if replica.link is MirrorLink.STANDALONE and not (keeps_apart or is_stale_primary):
            self._may_discard = discards
            self.administer("connect", *(["--discard-my-data"] if discards else []))

    def disconnect(self) -> None:
        """Drop the connection by force, because DRBD otherwise outdates this copy. Raises Unfit."""
        try:
            self.administer("disconnect", "--force")
        except Unfit:  # a demotion depends on this, and drbdsetup needs no configuration
            drbd.run("drbdsetup", "disconnect", *resources.endpoints(self.resource), "--force")

    def may_thaw(self, client: Client) -> bool:
        """Return whether a quorum would let the frozen writes complete.

        If the fence-peer handler is overdue, this does its job instead.
        """
        with suppress(PolityError), client.session(limit_s=QUERY_TIMEOUT_S) as session:
            if self.frozen_s < _HANDLER_TIMEOUT_S:
                mark = marks.read(session, self.resource.name)
                current = mark.seen_by(Copy(session.node, self._note.disk_id))
                return handler.has_lock(session, self._note) and rules.may_work_alone(current, self.observe())
            if not handler.win(session, self._note):
                self.command("resume-io")  # only this thread could release the mark meanwhile
                return True
        return False

    def administer(self, *args: str) -> None:
        """Run a command of drbdadm, and log it unless it keeps failing. Raises Unfit."""
        if not self.repair_error:
            logger.info("running `drbdadm %s %s`", " ".join(args), self.resource.name)
        options = configuration.drbdadm_options(self.resource.fallback)
        drbd.run("drbdadm", *args, *options, self.resource.name)

    def command(self, name: str, *options: str) -> None:
        """Run a command of drbdsetup, which works even while DRBD's files have an error. Raises Unfit."""
        drbd.run("drbdsetup", name, str(self.resource.minor), *options)
