"""Work that outlives its process. `tests/planted_bugs/ties.py` has the planted bugs."""

import pytest

from tests.simulation.runs.plan import Incident, Kind
from tests.simulation.runs.ties import Act, Script, draw, play

CUT, RECALL = Incident(6.0, "n0", Kind.PART, ("n0",)), Incident(6.0, "n2", Kind.RECALL)
POWER_CUT = Incident(6.0, "n0", Kind.CRASH, ("60",))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(9))
def test_random_faults_break_no_promise(seed):
    assert play(draw(seed)).starts


@pytest.mark.parametrize(
    ("fence", "incidents", "stop_s", "resets", "back_s"),
    [
        pytest.param("watchdog", [RECALL], 20.0, [], (20, 21.5), id="a slow stop"),
        pytest.param("watchdog", [CUT], 2.0, [], (11, 15), id="a cut"),
        pytest.param("watchdog", [CUT], 99.0, ["n0"], (11, 15), id="a cut and a stop that hangs"),
        pytest.param("watchdog", [POWER_CUT], 0.1, [], (11, 15), id="a power cut"),
        pytest.param("watchdog", [Incident(6.0, "n0", Kind.KILL_RUNNER)], 20.0, [], (21, 23), id="a kill"),
        pytest.param("watchdog", [Incident(6.0, "n0", Kind.SCATTER)], 2.0, [], (25, 99), id="no quorum"),
        pytest.param("manual", [POWER_CUT], 0.1, [], (60, 63), id="until the boot"),
        pytest.param(
            "manual", [POWER_CUT, Incident(26.0, "n0", Act.UNBLOCK)], 0.1, [], (20, 22), id="unblock"
        ),
        pytest.param("none", [POWER_CUT], 0.1, [], (7, 11), id="no fence"),
    ],
)
def test_the_work_moves_in_time_and_without_a_needless_reset(fence, incidents, stop_s, resets, back_s):
    done = play(Script(tuple(incidents), (fence, fence), (stop_s,)))
    assert done.resets == resets
    assert back_s[0] <= done.starts[1][1] - 6.0 <= back_s[1]
