"""Describes the state of the local DRBD replica in the node's status report."""

from typing import NamedTuple

from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.core.wire.mirrors import DiskMatch, MirrorState
from polity_cli.services.units.storage.mirror import rules
from polity_cli.services.units.storage.mirror.rules import Current, DiskState, MirrorLink, ReplicaState
from polity_cli.system.clock import utc


class MirrorView(NamedTuple):
    """The local replica and the last known mark. `current` is None until the voters have answered."""

    resource: str
    replica: ReplicaState
    current: Current | None = None
    only_copy_on: str = ""
    since_at: int = 0

    @property
    def may_promote(self) -> bool:
        return self.current is not None and rules.may_promote(self.current, self.replica)


def fields_of(view: MirrorView, *, is_stalled: bool = False) -> dict[str, object]:
    return {
        "mirror": view.resource,
        "mirror_state": str(MirrorState.FROZEN if is_stalled else _state_of(view.replica)),
        "mirror_percent": 99 if _awaits_proof(view.replica) else view.replica.synced_percent,
        "mirror_obstacle": "" if view.may_promote else obstacle(view).text,
        "only_copy_on": view.only_copy_on,
        "only_copy_at": view.since_at,
        "mirror_out_of_sync_kib": view.replica.out_of_sync_kib,
        "mirror_disk_match": str(_disk_match(view.current)),
    }


def _disk_match(current: Current | None) -> DiskMatch:
    if current in (Current.OWN, Current.ACCEPTED):
        return DiskMatch.CONFIRMED
    return DiskMatch.UNCONFIRMED if current is Current.UNCONFIRMED else DiskMatch.NOT_NAMED


def _awaits_proof(replica: ReplicaState) -> bool:
    """Return whether the resync is over, but this replica could not yet take over from a dead holder."""
    return replica.is_in_sync and rules.needs_answer(replica)


def _state_of(replica: ReplicaState) -> MirrorState:
    cases = {
        MirrorState.DOWN: replica.link is MirrorLink.DOWN,
        MirrorState.DISKLESS: replica.disk is DiskState.DISKLESS,
        MirrorState.DISCONNECTED: not replica.is_connected,
        MirrorState.PEER_DISKLESS: replica.peer_disk is DiskState.DISKLESS,
        MirrorState.IN_SYNC: replica.is_in_sync and not _awaits_proof(replica),
        MirrorState.SENDING: replica.is_up_to_date and not replica.is_peer_up_to_date,
        MirrorState.RECEIVING: replica.is_peer_up_to_date,
    }
    return next((state for state, applies in cases.items() if applies), MirrorState.INCOMPLETE)


def obstacle(view: MirrorView) -> ServiceProblem:
    """Return the reason why this replica cannot be used."""
    return ServiceProblem(
        Effect.UNFIT, _obstacle_text(view), "`polity status` shows the state of the mirror, and what to do"
    )


def unidentified(resource: str, error: str) -> ServiceProblem:
    """Describe a failure to read the ID of the attached disk."""
    return ServiceProblem(
        Effect.DOUBTFUL,
        f"polity cannot identify the disk of {resource}: {error}",
        f"if the disk was enlarged, run `drbdadm resize {resource}`; otherwise see `journalctl -k`",
    )


def unsaved_note(resource: str, error: str) -> ServiceProblem:
    """Describe a failure to write the note that the handler needs."""
    return ServiceProblem(
        Effect.DOUBTFUL, f"polity cannot save the state of {resource}: {error}", "check `df /run`"
    )


def pending_resize(resource: str) -> ServiceProblem:
    """Describe a disk that has grown. DRBD 8.4.11 can deadlock if it resizes itself during a handshake."""
    return ServiceProblem(
        Effect.DOUBTFUL,
        f"the disk of {resource} has grown but DRBD was not resized, so a reconnection can hang the writes",
        f"enlarge the other disk too, and run `drbdadm resize {resource}` before any reboot or disconnect",
    )


def stuck_resync(resource: str) -> ServiceProblem:
    """Describe a primary that does not get past the exchange of bitmaps."""
    return ServiceProblem(
        Effect.DOUBTFUL,
        f"DRBD is stuck at the start of a resync of {resource} (WFBitMapS), which can hang all writes",
        "see `journalctl -k`. If DRBD has deadlocked, this node may need a reset",
    )


def _obstacle_text(view: MirrorView) -> str:
    name = view.resource
    replica = view.replica
    since = f" since {utc(view.since_at)}" if view.since_at else ""
    if replica.disk is DiskState.DISKLESS:
        return f"DRBD has no disk for {name}"
    if view.current is Current.UNCONFIRMED:
        return f"its disk does not match the one recorded as having the latest data for {name}"
    if view.current is Current.OTHER:
        return f"{view.only_copy_on} has had the only up-to-date copy of {name}{since}"
    if not replica.is_usable:
        return f"its copy of {name} is incomplete"
    if not replica.is_proven:
        return f"its copy of {name} may be stale until the other DRBD node confirms it"
    if view.may_promote:
        return f"{name} is no longer primary"
    return f"the voters have not confirmed which copy of {name} is up to date"
