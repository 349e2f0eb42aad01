"""A bug for each trap of a mirrored disk."""

from polity_cli.services.units.resources.removal import Removal
from polity_cli.services.units.storage.mirror import marks, nfs, rules
from polity_cli.services.units.storage.mirror.keeper import MirrorController
from polity_cli.services.units.storage.mirror.rules import Current
from polity_cli.services.units.storage.mirror.storage import MirrorStorage
from tests.proofs.mirror import model, pair
from tests.proofs.mirror.simulation import (
    FAILOVER_TO_A_NEW_DISK,
    DiskWork,
    Fault,
    confuse_disks,
    draw_maintenance,
)
from tests.proofs.planted_bugs.checks import MirrorModel, MirrorRuns
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.managed_services import Act, Care
from tests.proofs.simulation.runs.plan import Incident, Kind

_CUT = Incident(4.0, "all", Fault.LINK, ("12",))
_ISOLATED = (_CUT, Incident(4.0, "n0", Kind.PART, ("n0",)), Incident(16.0, "all", Kind.CLEAR))


def _misread(patch, rule, true, taken_for):
    shipped = getattr(rules, rule)

    def misled(current, replica, **facts):
        return shipped(taken_for if current is true else current, replica, **facts)

    patch.setattr(rules, rule, misled)


@bug(MirrorModel(("cut",)), MirrorRuns((_CUT, Incident(7.0, "n0", Kind.CRASH, ("12",))), "MR1"))
def a_stale_half_wins_the_mark(patch):
    _misread(patch, "may_work_alone", Current.OTHER, Current.BOTH)


@bug(MirrorModel(("cut",)))
def either_half_releases_the_mark(patch):
    _misread(patch, "next_mark", Current.OTHER, Current.OWN)


@bug(MirrorModel(("cut",), Current.OWN))
def a_mark_that_is_ours_gets_no_new_term(patch):
    shipped = model.in_new_term
    patch.setattr(
        model, "in_new_term", lambda node, value: node if node.current is value else shipped(node, value)
    )


@bug(MirrorModel(("cut",), Current.OWN))
def a_late_release_demands_no_term(patch):
    """Reading the term only after the observation of DRBD has the same effect."""
    shipped = model.in_new_term

    def in_new_term(node, value):
        return shipped(node, value)._replace(in_flight=node.in_flight & {Current.BOTH} - {value})

    patch.setattr(model, "in_new_term", in_new_term)


@bug(MirrorModel(("loses its disk", "crashes")))
def a_disk_that_is_only_consistent_works_alone(patch):
    shipped = rules.may_work_alone

    def may_work_alone(current, replica):
        trusted = replica._replace(disk=pair.UP_TO_DATE, was_proven=True)
        return shipped(current, trusted if replica.disk is pair.CONSISTENT else replica)

    patch.setattr(rules, "may_work_alone", may_work_alone)


@bug(MirrorModel(("crashes",)))
def a_failed_handshake_proves_a_copy(patch):
    patch.setattr(rules.ReplicaState, "is_proven", rules.ReplicaState.is_up_to_date)


@bug(
    MirrorModel(("leave", "lose_last_packet")),
    MirrorRuns(
        (
            Incident(3.0, "n0", Care.PIN),
            Incident(8.0, "n0", Kind.PART, ("n0",)),
            Incident(8.0, "all", Fault.LAST_PACKET, ("30",)),
            Incident(9.0, "n1", Fault.LEAVE),
            Incident(20.0, "n0", Kind.CRASH, ("25",)),
            Incident(28.0, "n0", Act.UNBLOCK),
            Incident(44.0, "all", Kind.CLEAR),
        ),
        "MR1",
    ),
)
def the_end_of_a_resync_proves_a_copy(patch):
    patch.setattr(rules, "needs_answer", lambda replica: False)


@bug(MirrorModel(("leave", "lose_last_packet")))
def a_primary_answers_without_a_look_at_its_peer(patch):
    shipped = rules.next_mark

    def next_mark(current, replica, **facts):
        is_asked = current is Current.QUESTIONED and replica.is_primary
        return Current.BOTH if is_asked else shipped(current, replica, **facts)

    patch.setattr(rules, "next_mark", next_mark)


@bug(MirrorModel(("cut", "loses its disk")))
def a_diskless_half_thaws_its_stale_peer(patch):
    patch.setattr(rules, "must_disconnect", lambda replica: False)


@bug(MirrorModel(("leave", "loses its disk")))
def only_the_handler_checks_a_promotion(patch):
    patch.setattr(rules, "may_promote", lambda current, replica: replica.is_up_to_date)


@bug(MirrorModel(("cut", "is rescued")))
def a_forgotten_mark_counts_as_released(patch):
    patch.setattr(model, "rescued", lambda world: model.written(world, Current.BOTH))


@bug(MirrorModel(("cut",)))
def any_secondary_discards_its_data(patch):
    patch.setattr(rules, "must_discard", lambda current, replica, peer_copy: not replica.is_primary)


@bug(MirrorRuns(_ISOLATED, "MR2"))
def frozen_writes_resume_before_the_kill(patch):
    patch.setattr(Removal, "silence", lambda _: None)
    patch.setattr(Removal, "kill", lambda _: None)


@bug(MirrorRuns(_ISOLATED, "MR2"))
def frozen_writes_resume_beside_an_open_nfs_server(patch):
    patch.setattr(nfs, "is_member", lambda definition: False)


@bug(
    MirrorRuns(
        (
            Incident(4.0, "all", Fault.LINK, ("4",)),
            Incident(7.0, "n0", Kind.CRASH, ("2",)),
            Incident(8.0, "n0", Fault.NEW_DISK),
            Incident(25.0, "n1", Fault.ACCEPT),
        ),
        "MR1",
    )
)
def a_new_disk_inherits_the_mark(patch):
    shipped = marks.Mark.seen_by
    patch.setattr(
        marks.Mark, "seen_by", lambda mark, copy: shipped(mark, copy._replace(disk_id=mark.disk_id))
    )


_RELOAD_WITH_A_NEW_DISK = (*FAILOVER_TO_A_NEW_DISK, Incident(33.0, "n1", Care.RELOAD, ("5",)))


@bug(MirrorRuns(tuple(draw_maintenance(94)), "MR1", seed=94), MirrorRuns(_RELOAD_WITH_A_NEW_DISK, "MR1"))
def a_replaced_disk_keeps_its_old_id_and_is_taken_for_the_stale_copy(patch):
    confuse_disks(patch, lambda: True)


@bug(
    MirrorRuns(
        (
            *_RELOAD_WITH_A_NEW_DISK,
            Incident(38.0, "n1", Fault.DISCONNECT),
            Incident(45.0, "n1", DiskWork.UPGRADE),
            Incident(70.0, "n1", Fault.ACCEPT),
        ),
        "MR1",
        confused=("n1",),
    )
)
def a_pending_discard_survives_the_upgrade(patch):
    patch.setattr(MirrorController, "disconnect", lambda _: None)


@bug(
    MirrorRuns(
        (Incident(5.0, "n0", DiskWork.UNREADABLE, ("9",)), Incident(6.0, "n0", Care.RELOAD, ("5",))), "MR4"
    )
)
def a_failed_inspection_stops_the_service(patch):
    shipped = MirrorStorage.check_holder

    def check_holder(storage, access):
        condition = shipped(storage, access)
        return condition._replace(unfit=condition.problems[0]) if condition.problems else condition

    patch.setattr(MirrorStorage, "check_holder", check_holder)


@bug(
    MirrorRuns(
        (
            Incident(5.0, "n1", DiskWork.DOWN),
            Incident(3.0, "n1", DiskWork.DRAIN),
            Incident(20.0, "n1", DiskWork.UNDRAIN),
        ),
        "MR5",
    )
)
def a_drained_node_brings_drbd_up_again(patch):
    patch.setattr(MirrorController, "_stays_down", lambda *_: False)
