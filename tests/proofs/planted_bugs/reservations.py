"""A bug for each step by which a node reserves a shared disk, and keeps it."""

from polity_cli.services.units.storage import reservations, scsi
from polity_cli.services.units.storage.interface import Condition
from polity_cli.services.units.storage.reservations import Key
from polity_cli.services.units.storage.shared import SharedDisks
from polity_cli.services.units.supervisor import storage_keeper
from polity_cli.services.units.supervisor.record import Mode
from tests.proofs.planted_bugs.checks import ReservedRuns
from tests.proofs.planted_bugs.decisions import alter_facts
from tests.proofs.planted_bugs.registry import bug
from tests.proofs.simulation.runs.managed_services import Act
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.reserved import OWN_SUCCESSOR, TWO_PATHS, Pause, San, Scene

CUT = Incident(3.0, "n0", Kind.PART, ("n0",))
FORGETS = Incident(3.0, "n0", San.RESTART)
MOVE = Incident(3.0, "n2", Kind.TRANSFER, ("n1",))
BEFORE_TAKING = Pause("n1", 3.0, "before --register-ignore", at_end=(CUT._replace(to=("n1",)),))


def _finds(breaks, *events, **options):
    incidents = tuple(event for event in events if isinstance(event, Incident))
    pauses = tuple(event for event in events if isinstance(event, Pause))
    return ReservedRuns(Scene(incidents, pauses, **options), breaks)


def _unconfirmed(access):
    return access._replace(confirm=lambda: None)


@bug(_finds("Z1", CUT, stops_s=(10.0,), span_s=12.0))
def the_mount_does_not_wait_for_the_reservation(patch):
    alter_facts(patch, Mode.RUNNING, lambda facts: facts._replace(has_storage=True))


@bug(_finds("Z2", MOVE, BEFORE_TAKING, span_s=15.0))
def the_clock_confirms_the_lock(patch):
    patch.setattr(storage_keeper, "confirm", lambda lock, over: None)


@bug(_finds("Z2", MOVE, BEFORE_TAKING, span_s=15.0))
def the_lock_is_confirmed_before_the_key_is_registered(patch):
    shipped = reservations.take

    def take(disk, key, access):
        access.confirm()
        shipped(disk, key, _unconfirmed(access))

    patch.setattr(reservations, "take", take)


_N0_HAS_REGISTERED = Pause("n0", 3.0, "after --register-ignore", lasts_s=0.5, wakes="n1")


@bug(_finds("Z2", MOVE, Pause("n1", 3.0, "before --read-keys"), _N0_HAS_REGISTERED, span_s=13.0))
def the_keys_are_read_after_the_confirmation(patch):
    def confirmed_competitors(disk, key, access):
        access.confirm()
        return disk.keys() - {key.number}

    patch.setattr(reservations, "confirmed_competitors", confirmed_competitors)


@bug(_finds("Z2", MOVE, Pause("n1", 3.0, "before --preempt"), _N0_HAS_REGISTERED, span_s=13.0))
def a_node_has_the_same_key_in_each_term(patch):
    shipped = Key.of
    patch.setattr(Key, "of", lambda role, node="", term=0: shipped(role, node))


@bug(
    _finds(
        "Z1",
        CUT,
        Pause("n1", 3.0, "before --preempt", lasts_s=0.1, at_end=(Incident(0.0, "n1", San.LOG_IN),)),
        stops_s=(10.0,),
        span_s=12.0,
    )
)
def the_reservation_is_not_read_back(patch):
    patch.setattr(reservations, "is_exclusive", lambda disk, key: True)
    patch.setattr(reservations, "restore_blocked_paths", lambda disk, key, access: None)


@bug(_finds("Z2", Pause("n0", 3.0, at_end=(FORGETS, CUT))))
def a_forgotten_reservation_is_taken_again_without_a_quorum(patch):
    shipped = reservations.take_in_use
    patch.setattr(
        reservations, "take_in_use", lambda disk, key, access: shipped(disk, key, _unconfirmed(access))
    )


@bug(_finds("Z1", FORGETS, Pause("n0", 3.0, "before --read-reservation", number=5)))
def a_mount_is_registered_beside_the_reservation_of_another_node(patch):
    def as_if_free(disk, key):
        found = disk.reservation()
        return found if found and key.shares_node(found) else None

    patch.setattr(reservations, "reservation_of_node", as_if_free)


@bug(_finds("Z1", Pause("n0", 0.0), adopter="n0", span_s=13.0))
def an_adopted_mount_is_taken_like_an_unused_disk(patch):
    shipped = SharedDisks.take
    patch.setattr(SharedDisks, "take", lambda it, access, is_in_use: shipped(it, access, is_in_use=False))


@bug(_finds("Z1", CUT, Incident(11.0, "n1", Act.FAIL), stops_s=(12.0, 0.1), span_s=14.0))
def a_stop_releases_the_reservation(patch):
    def release(storage, client):
        disk = scsi.disk_named("sda")
        if found := disk.reservation():
            disk.unregister(found.key)

    patch.setattr(SharedDisks, "needs_release", True)
    patch.setattr(SharedDisks, "release", release)


@bug(_finds("Z3", FORGETS, span_s=4.0))
def the_holder_does_not_check_its_reservation(patch):
    patch.setattr(SharedDisks, "check_holder", lambda *_: Condition())


@bug(_finds("Z3", Incident(3.0, "n0", San.LOG_IN), span_s=4.0))
def the_holder_does_not_check_that_its_paths_can_write(patch):
    patch.setattr(scsi.ScsiDisk, "blocked_paths", lambda disk: [])


@bug(ReservedRuns(OWN_SUCCESSOR, "Z3"))
def a_blocked_path_keeps_its_old_registration(patch):
    patch.setattr(reservations, "restore_blocked_paths", lambda disk, key, access: None)


@bug(_finds("G4", paths=TWO_PATHS, span_s=2.0))
def only_one_path_is_registered(patch):
    patch.setattr(scsi.MultipathDisk, "_register_paths", scsi.ScsiDisk._register_paths)


@bug(_finds("Z1", CUT, Incident(11.0, "n0", San.LOG_IN), paths=TWO_PATHS, stops_s=(12.0,), span_s=12.0))
def all_nodes_share_one_key(patch):
    shipped = Key.of
    patch.setattr(Key, "of", lambda role, *_: shipped(role))
