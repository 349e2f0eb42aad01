"""Disk maintenance and upgrades on a simulated mirror. `play` checks that no confirmed write is lost."""

import pytest

from tests.proofs.mirror.simulation import FAILOVER_TO_A_NEW_DISK, DiskWork, Fault, draw_maintenance, play
from tests.proofs.simulation.runs.managed_services import Care
from tests.proofs.simulation.runs.plan import Incident, Kind

pytestmark = pytest.mark.slow


def reload(at_s, node):
    return Incident(at_s, node, Care.RELOAD, ("5",))


def writers(world, first_s, last_s):
    return {node for node, at_s in world.writes if first_s < at_s < last_s}


def times_of(world, node, words):
    return [at_s for who, command, at_s in world.commands if who == node and words in command]


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, 30))]
)
def test_random_maintenance_loses_no_confirmed_write(seed):
    assert play(draw_maintenance(seed), seed).writes


@pytest.mark.parametrize("restart", [reload(35.0, "n1"), Incident(35.0, "n1", Kind.CRASH, ("2",))])
def test_a_replaced_disk_stays_the_current_copy_after_a_reload_or_reboot(restart):
    world = play([*FAILOVER_TO_A_NEW_DISK, restart])
    assert writers(world, 55, 60) == {"n1"}
    assert not times_of(world, "n1", "--discard-my-data")


@pytest.mark.parametrize("confused", [pytest.param(("n1",), marks=pytest.mark.release), ("n0", "n1")])
@pytest.mark.parametrize("was_reloaded", [False, True], ids=["serving", "about to discard"])
def test_a_wrong_disk_id_for_the_current_copy_keeps_both_copies_until_the_operator_confirms(
    confused, was_reloaded
):
    incidents = [
        *FAILOVER_TO_A_NEW_DISK,
        Incident(45.0, "n1", DiskWork.UPGRADE),
        Incident(80.0, "n1", Fault.ACCEPT),
    ]
    if was_reloaded:
        incidents += [reload(33.0, "n1"), Incident(38.0, "n1", Fault.DISCONNECT)]
    world = play(incidents, confused=confused)
    assert bool(times_of(world, "n1", "--discard-my-data")) == was_reloaded
    assert writers(world, 50, 80) == (set() if was_reloaded else {"n1"})
    assert world.connected_s > 80
    assert writers(world, 90, 100) == {"n1"}


def test_an_upgrade_corrects_a_wrong_saved_disk_id():
    upgrade = Incident(13.0, "n1", DiskWork.UPGRADE)
    world = play([*FAILOVER_TO_A_NEW_DISK, upgrade, reload(35.0, "n1")], confused=("n0", "n1"))
    assert writers(world, 40, 50) == {"n1"}


@pytest.mark.parametrize(
    "work", [DiskWork.GROW, DiskWork.RENAME, DiskWork.UNREADABLE, DiskWork.BAD_FILE, DiskWork.NO_NOTE]
)
def test_a_reloaded_holder_keeps_serving_and_can_be_demoted(work):
    transfer = Incident(15.0, "n2", Kind.TRANSFER, ("n1",))
    world = play([Incident(5.0, "n0", work, ("30",)), reload(6.0, "n0"), transfer])
    assert [node for node, _ in world.starts] == ["n0", "n1"]
    assert writers(world, 14, 15) == {"n0"}
    assert writers(world, 25, 30) == {"n1"}


@pytest.mark.parametrize(
    "end", [Incident(30.0, "n1", DiskWork.UNDRAIN), Incident(30.0, "n1", Kind.CRASH, ("1",))]
)
def test_drbd_stays_down_on_a_drained_node_until_the_undrain_or_a_reboot(end):
    incidents = [
        Incident(4.0, "n1", DiskWork.DRAIN),
        Incident(6.0, "n1", DiskWork.DOWN),
        reload(12.0, "n1"),
        Incident(15.0, "n1", Kind.PART, ("n1",)),
        Incident(27.0, "all", Kind.CLEAR),
    ]
    world = play([*incidents, end])
    assert 30 < times_of(world, "n1", "attach")[0] < 40
    assert times_of(world, "n1", "connect")[0] > 30


@pytest.mark.parametrize("work", [DiskWork.NO_LOOKUP, DiskWork.NO_STATUS])
def test_a_holder_that_cannot_see_its_storage_keeps_serving(work):
    assert not play([Incident(5.0, "n0", work, ("10",)), reload(6.0, "n0")]).stops


def test_drbd_is_brought_up_again_on_a_node_that_is_not_drained():
    world = play([Incident(6.0, "n1", DiskWork.DOWN)])
    assert times_of(world, "n1", "attach")[0] < 15
