"""Two halves of DRBD 8.4 with protocol C and `fencing resource-and-stonith`, as pure functions.

It follows drbd_state.c, drbd_nl.c and drbd_receiver.c. Each function takes the pair as one side sees it, and
returns the next pair, or None if DRBD would not do that.
"""

from typing import NamedTuple

from polity_cli.services.units.storage.mirror import rules
from polity_cli.services.units.storage.mirror.rules import DiskState, MirrorLink, ReplicaState
from tests.proofs.checkers.operation import Violation

UP_TO_DATE, CONSISTENT, OUTDATED, INCONSISTENT, DISKLESS, UNKNOWN = DiskState


class Side(NamedTuple):
    replica: ReplicaState = ReplicaState(MirrorLink.CONNECTED, UP_TO_DATE, UP_TO_DATE, was_proven=True)
    has_all: bool = True
    """Whether the disk has each confirmed write."""
    is_ahead: bool = False
    """Whether it has begun a generation that the other lacks. If both have, that is a split brain."""
    discards: bool = False
    stored: tuple[DiskState, DiskState] | None = None
    """While the disk is detached: the states with which it returns."""

    def showing(self, **fields):
        replica = self.replica._replace(**fields)
        was_proven = replica.is_proven and not rules.needs_answer(replica)
        has_asked = replica.has_asked and replica.is_up_to_date and not was_proven
        return self._replace(replica=replica._replace(was_proven=was_proven, has_asked=has_asked))


class Pair(NamedTuple):
    own: Side = Side()
    other: Side = Side()
    is_linked: bool = True

    def swapped(self):
        return Pair(self.other, self.own, self.is_linked)


def _with(pair, own, other=None):
    """Return the pair with these sides, which tell each other their states if they can."""
    other = other or pair.other
    if pair.is_linked:
        return Pair(_told(own, other.replica), _told(other, own.replica))
    return Pair(own, other, is_linked=False)


def _told(side, peer):
    is_ahead = (
        side.replica.is_up_to_date and peer.disk is DISKLESS and (side.replica.is_primary or peer.is_primary)
    )
    side = side.showing(peer_disk=peer.disk, is_peer_primary=peer.is_primary)
    return side._replace(is_ahead=side.is_ahead or is_ahead)


def _metadata(side):
    replica = side.replica
    if side.stored:
        return side.stored
    if replica.peer_disk in (OUTDATED, INCONSISTENT):
        return replica.disk, OUTDATED
    return CONSISTENT if replica.is_up_to_date else replica.disk, UNKNOWN


def _parted(side, link, peer_disk):
    return side.showing(link=link, peer_disk=peer_disk, is_peer_primary=False)


# Writes


def write(pair):
    """Confirm a write to a client."""
    own, other, is_linked = pair
    if not own.replica.is_primary or own.replica.is_frozen or own.replica.is_connected != is_linked:
        return None
    is_here = own.replica.is_up_to_date
    is_there = is_linked and other.replica.is_up_to_date
    if not (is_here or is_there):
        return None
    if not (own.has_all if is_here else other.has_all):
        raise Violation("a stale copy is at work")
    return Pair(own._replace(has_all=is_here), other._replace(has_all=is_there and other.has_all), is_linked)


# Faults


def cut(pair):
    return pair._replace(is_linked=False) if pair.is_linked else None


def crash(pair):
    own = pair.own._replace(replica=ReplicaState(), discards=False, stored=_metadata(pair.own))
    return Pair(own, pair.other, is_linked=False)


def fail_disk(pair):
    """Detach a disk, which cannot even note that in its metadata."""
    if pair.own.stored:
        return None
    own = pair.own._replace(stored=_metadata(pair.own))
    return _with(pair, own.showing(disk=DISKLESS))


def replace_disk(pair):
    return _with(pair, Side(ReplicaState(), has_all=False, stored=(INCONSISTENT, UNKNOWN)))


def attach_empty_disk(pair):
    """Give a new disk to a diskless node that is connected to a current copy."""
    own, other, is_linked = pair
    if not (own.stored and is_linked and other.replica.is_up_to_date and other.has_all):
        return None
    return _with(pair, own.showing(disk=INCONSISTENT)._replace(stored=None, has_all=False, is_ahead=False))


def forgive(pair):
    """Give up the writes that a copy lacks."""
    return Pair(pair.own._replace(has_all=True), pair.other._replace(has_all=True), pair.is_linked)


def leave(pair):
    """Disconnect a secondary in order. Beside a primary it outdates itself, and no handler is called."""
    own, other, is_linked = pair
    if not is_linked or own.replica.is_primary or not own.replica.is_in_sync:
        return None
    own = _parted(own, MirrorLink.STANDALONE, UNKNOWN)
    if not other.replica.is_primary:
        return Pair(own, _parted(other, MirrorLink.CONNECTING, UNKNOWN), is_linked=False)
    other = _parted(other, MirrorLink.CONNECTING, OUTDATED)._replace(is_ahead=True)
    return Pair(own.showing(disk=OUTDATED), other, is_linked=False)


# What DRBD does by itself


def time_out(pair):
    """Notice that the link is gone. A half that freezes calls the handler."""
    replica = pair.own.replica
    if pair.is_linked or not replica.is_connected:
        return None
    peer_disk = INCONSISTENT if replica.peer_disk is INCONSISTENT else UNKNOWN
    freezes = replica.is_primary and replica.is_up_to_date and peer_disk is UNKNOWN
    return _with(pair, _parted(pair.own, MirrorLink.CONNECTING, peer_disk).showing(is_frozen=freezes))


def outdate_peer(pair):
    """Act on the handler's yes."""
    own = pair.own.showing(peer_disk=OUTDATED, is_frozen=False)
    if own.replica.disk is CONSISTENT:
        own = own.showing(disk=UP_TO_DATE)
    return _with(pair, own._replace(is_ahead=own.is_ahead or own.replica.is_primary))


def handshake(pair):
    sides = pair.own, pair.other
    if any(side.replica.link is not MirrorLink.CONNECTING for side in sides):
        return None
    targets = _is_target(*sides), _is_target(*reversed(sides))
    if _is_refused(*sides) or _is_refused(*reversed(sides)):
        apart = (side.showing(link=MirrorLink.STANDALONE)._replace(discards=False) for side in sides)
        return Pair(*apart, is_linked=False)
    if _is_aborted(*sides):
        return _aborted(pair)
    if _is_aborted(*reversed(sides)):
        return _aborted(pair.swapped()).swapped()
    for side, peer, is_target in zip(sides, reversed(sides), targets, strict=True):
        if is_target and side.has_all and not peer.has_all:
            raise Violation("the only current copy is overwritten")
    return _with(Pair(), *map(_connected, sides, targets, strict=False))


def _is_aborted(side, peer):
    is_waiting = side.replica.is_frozen and side.replica.is_up_to_date and not side.is_ahead
    return is_waiting and peer.replica.disk is CONSISTENT


def _aborted(pair):
    """A frozen primary that meets a rebooted peer confirms its pending writes, and hangs up."""
    other = pair.other.showing(disk=UP_TO_DATE)._replace(has_all=False)
    return Pair(pair.own._replace(is_ahead=True), other, is_linked=False)


def _is_target(side, peer):
    if side.stored or not peer.replica.is_usable:
        return False
    if side.replica.disk is INCONSISTENT:
        return True
    return peer.is_ahead and (not side.is_ahead or (side.discards and not peer.discards))


def _is_refused(side, peer):
    if side.replica.is_primary and (peer.replica.is_primary or _is_target(side, peer)):
        return True
    if side.replica.is_primary and not side.replica.is_usable:
        return side.is_ahead or not peer.has_all  # it knows the generation that it has served
    is_split = side.is_ahead and peer.is_ahead and side.replica.is_usable and peer.replica.is_usable
    return is_split and side.discards == peer.discards


def _connected(side, is_target):
    side = side.showing(link=MirrorLink.CONNECTED, is_frozen=False)._replace(discards=False)
    if is_target:
        return side.showing(disk=INCONSISTENT)._replace(has_all=False, is_ahead=False)
    return side.showing(disk=UP_TO_DATE) if side.replica.is_usable else side


def finish_resync(pair):
    own, other, is_linked = pair
    if not (is_linked and own.replica.disk is INCONSISTENT and other.replica.is_up_to_date):
        return None
    own = own.showing(disk=UP_TO_DATE)._replace(has_all=other.has_all)
    return _with(pair, own, other._replace(is_ahead=False))


def lose_last_packet(pair):
    """Finish a resync only on its target, because the link fails at that moment."""
    if not finish_resync(pair):
        return None
    own = pair.own.showing(disk=UP_TO_DATE)._replace(has_all=pair.other.has_all)
    return Pair(own, pair.other, is_linked=False)


# Commands


def attach(pair):
    if pair.own.replica.link is not MirrorLink.DOWN:
        return None
    return _with(
        pair, pair.own._replace(replica=ReplicaState(MirrorLink.STANDALONE, *pair.own.stored), stored=None)
    )


def connect(pair, *, discards):
    replica = pair.own.replica
    if replica.link is not MirrorLink.STANDALONE or (discards and replica.is_primary):
        return None
    return _with(pair, pair.own.showing(link=MirrorLink.CONNECTING)._replace(discards=discards))


def disconnect(pair):
    """Hang up by force, so that the peer sees a lost link."""
    peer_disk = UNKNOWN if pair.own.replica.is_connected else pair.own.replica.peer_disk
    return Pair(_parted(pair.own, MirrorLink.STANDALONE, peer_disk), pair.other, is_linked=False)


def asks_before_promotion(replica):
    return replica.disk in (UP_TO_DATE, CONSISTENT) and replica.peer_disk is UNKNOWN


def promote(pair, *, force=False):
    own = pair.own
    if force and own.replica.is_usable and not own.replica.is_connected:
        own = own.showing(disk=UP_TO_DATE, peer_disk=OUTDATED)
    replica = own.replica
    if replica.is_connected != pair.is_linked or replica.is_peer_primary or replica.peer_disk is UNKNOWN:
        return None
    if not (replica.is_up_to_date or replica.is_peer_up_to_date):
        return None
    own = own._replace(discards=False, is_ahead=own.is_ahead or not pair.is_linked)
    return _with(pair, own.showing(is_primary=True))


def resume(pair):
    if not pair.own.replica.is_frozen:
        return pair
    return _with(pair, pair.own.showing(is_frozen=False)._replace(is_ahead=True))


def demote(pair):
    if pair.own.stored and pair.own.replica.link is MirrorLink.STANDALONE:  # DRBD shows that as Unconfigured
        return crash(pair)
    return None if pair.own.replica.is_frozen else _with(pair, pair.own.showing(is_primary=False))


def status_text(replica):
    """Return /proc/drbd for a node in this state."""
    if replica.link is MirrorLink.DOWN:
        return " 0: cs:Unconfigured\n"
    link = {MirrorLink.STANDALONE: "StandAlone", MirrorLink.CONNECTING: "WFConnection"}.get(
        replica.link, "Connected"
    )
    role = "Primary" if replica.is_primary else "Secondary"
    peer = "Primary" if replica.is_peer_primary else "Secondary"
    io = "s" if replica.is_frozen else "r"
    return f" 0: cs:{link} ro:{role}/{peer} ds:{replica.disk}/{replica.peer_disk} C {io}-----\n"
