"""`--fence disk` with a shared disk. `tests/proofs/planted_bugs/reservations.py` has the injected bugs."""

import pytest

from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.runs.managed_services import Care, Repair
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.reserved import OWN_SUCCESSOR, TWO_PATHS, Pause, San, Scene, draw, play

MOVE = Incident(3.0, "n2", Kind.TRANSFER, ("n1",))
FORGETS = Incident(3.0, "n0", San.RESTART)
STEPS = {
    "first start": (Scene(span_s=14.0), Pause("n0", 0.0), 22),
    "move": (Scene((MOVE,), span_s=16.0), Pause("n1", 3.0), 24),
    "adoption": (Scene(adopter="n0", span_s=14.0), Pause("n0", 0.0), 26),
    "forgotten keys": (Scene((FORGETS,)), Pause("n0", 3.0), 32),
}
"""A scene, where its steps begin, and how many moments they have."""


def _nodes(done):
    return [node for node, _ in done.starts]


def _has_said(done, text):
    return any(text in line for line in done.environment.lines)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("every", "paths"),
    [
        (17, ("sda",)),
        pytest.param(1, ("sda",), marks=pytest.mark.release),
        pytest.param(1, TWO_PATHS, marks=pytest.mark.release),
    ],
)
@pytest.mark.parametrize("name", STEPS)
def test_a_pause_at_each_step_harms_neither_the_disk_nor_the_next_holder(name, every, paths):
    scene, pause, moments = STEPS[name]
    pause = pause._replace(at_end=(Incident(0.0, pause.node, Kind.PART, (pause.node,)),))
    scene = scene._replace(paths=paths)
    numbers = range(1 + every // 2, moments + 1, every)
    if name in ("adoption", "forgotten keys"):  # the next test has the two moments that are left out
        steps = [
            moment for node, at_s, moment in play(scene).moments if node == "n0" and at_s >= pause.from_s
        ]
        last_read = steps.index("before --register-ignore")
        numbers = [number for number in numbers if number not in (last_read, last_read + 1)]
    for number in numbers:
        done = play(scene._replace(pauses=(pause._replace(number=number),)))
        assert done.paused_at
        assert _nodes(done)[-1] != pause.node or len(done.starts) > 1, "another node has taken over"


@pytest.mark.slow
@pytest.mark.parametrize("numbers", [[23], pytest.param(range(17, 41), marks=pytest.mark.release)])
def test_a_pause_while_a_blocked_path_is_restored_harms_neither_the_disk_nor_the_next_holder(numbers):
    partition = Incident(0.0, "n0", Kind.PART, ("n0",))
    for number in numbers:
        done = play(OWN_SUCCESSOR._replace(pauses=(Pause("n0", 7.0, number=number, at_end=(partition,)),)))
        assert _nodes(done)[:2] == ["n0", "n1"]


def test_a_registration_delayed_by_a_pause_while_mounted_is_a_known_limit():
    """The manual names this limit."""
    with pytest.raises(Violation, match="Z1"):
        play(Scene((FORGETS,), (Pause("n0", 3.0, "before --register-ignore"),)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.release) for n in range(1, 20))])
def test_invariants_hold_under_random_pauses_and_faults(seed):
    assert play(draw(seed)).starts


def test_an_adopted_service_survives_a_pin_an_upgrade_lost_reservations_and_hung_storage():
    incidents = (
        Incident(3.0, "n0", Care.PIN),
        Incident(5.0, "n0", Care.RELOAD, ("5",)),
        Incident(10.0, "n0", San.LOG_IN),
        Incident(15.0, "n0", Care.UNPIN),
        FORGETS._replace(at_s=16.0),
        Incident(22.0, "n0", San.HANG, ("36",)),
    )
    done = play(Scene(incidents, adopter="n0", span_s=45.0))
    assert (done.stops, done.pins, done.replacements) == ([], 1, 1)
    assert sum("has reserved it again" in line for line in done.environment.lines) == 2


def test_storage_that_hangs_delays_no_move():
    done = play(Scene((Incident(1.0, "n0", San.HANG, ("99",)), MOVE), stops_s=(0.1,), span_s=5.0))
    assert done.starts[1] == ("n1", pytest.approx(MOVE.at_s, abs=1.0))


@pytest.mark.parametrize(("kind", "span_s"), [(San.LOSE_PATH, 6.0), (San.HANG, 36.0)])
def test_a_standby_is_ineligible_while_it_cannot_reach_the_disk(kind, span_s):
    back = Incident(span_s, "n1", San.LOG_IN)
    incidents = (Incident(0.0, "n1", kind, (str(span_s),)), back, MOVE._replace(at_s=span_s + 7))
    done = play(Scene(incidents, span_s=span_s + 10))
    assert sum("does not stand by" in line for line in done.environment.lines) == 1
    assert _nodes(done) == ["n0", "n1"]


def test_switching_to_the_disk_fence_and_a_disk_pin_both_reserve_the_disk():
    changes = [Incident(3.0, node, Care.REFENCE, ("disk",)) for node in ("n0", "n1")]
    pin = Incident(10.0, "n2", Repair.PAUSE), Incident(13.0, "n1", Repair.PIN)
    done = play(Scene((*changes, *pin), fences=("watchdog", "watchdog"), span_s=17.0))
    assert (_nodes(done)[:3], done.disk_pins) == (["n0", "n0", "n1"], 1)
    assert _has_said(done, "n0 has reserved")
    assert _has_said(done, "n1 has reserved")
