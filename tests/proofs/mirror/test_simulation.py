"""The mirror invariants hold in the model and the real code. `planted_bugs/mirrors.py` has more cases."""

import pytest

from tests.proofs.mirror import model
from tests.proofs.mirror.simulation import Fault, draw, play
from tests.proofs.simulation.runs.managed_services import Care
from tests.proofs.simulation.runs.plan import Incident, Kind


@pytest.mark.release
def test_the_model_keeps_its_invariants_after_any_two_faults():
    assert model.search((model.ANY, model.ANY))


@pytest.mark.slow
def test_the_model_keeps_its_invariants_after_a_partition():
    assert model.search(("cut",), model.Current.OWN)


@pytest.mark.release
@pytest.mark.parametrize("seed", range(30))
def test_invariants_hold_under_random_faults(seed):
    assert play(draw(seed), seed).writes


@pytest.mark.release
@pytest.mark.parametrize(
    "incidents",
    [
        [Incident(4.0, "n1", Kind.CRASH, ("60",))],
        [Incident(4.0, "n2", Kind.CRASH, ("60",))],
        [Incident(3.0, "all", Fault.NO_HANDLER), Incident(4.0, "all", Fault.LINK, ("60",))],
        [
            Incident(3.0, "n0", Care.PIN),
            Incident(8.0, "n0", Kind.PART, ("n0",)),
            Incident(8.0, "all", Fault.LINK, ("60",)),
            Incident(20.0, "all", Kind.CLEAR),
        ],
    ],
    ids=["standby", "witness", "link without a handler", "link and quorum under a pin"],
)
def test_the_holder_writes_again_without_a_restart(incidents):
    world = play([*incidents, Incident(30.0, "all", Kind.CLEAR)])
    assert not world.stops
    assert any(45 < at_s < 50 for _, at_s in world.writes)


@pytest.mark.slow
def test_a_standby_can_take_over_soon_after_its_resync():
    reboot = Incident(4.0, "n1", Kind.CRASH, ("4",))
    world = play([reboot, Incident(17.0, "n0", Kind.CRASH, ("30",))])
    assert any(node == "n1" and at_s < 40 for node, at_s in world.writes)


@pytest.mark.release
def test_a_former_holder_that_stays_primary_does_not_block_the_new_holders_writes():
    busy = Incident(4.0, "all", Fault.BUSY, ("40",))
    world = play([busy, Incident(4.0, "n0", Kind.PART, ("n0",)), Incident(45.0, "all", Kind.CLEAR)])
    assert any(node == "n1" and at_s < 40 for node, at_s in world.writes)
