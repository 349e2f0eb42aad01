"""Services whose resources outlive their process. `tests/proofs/planted_bugs/` has the injected bugs."""

import pytest

from polity_cli.system.log import logger
from tests.proofs.simulation.runs.managed.deeds import Change, Deed, Removal
from tests.proofs.simulation.runs.managed.units import REQUIRED, Habits
from tests.proofs.simulation.runs.managed_services import (
    Act,
    Care,
    Script,
    Table,
    draw,
    draw_care,
    draw_change,
    play,
)
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulation.runs.resource_schedules import draw_backups, draw_disk_jobs, draw_resources

CUT, RECALL = Incident(6.0, "n0", Kind.PART, ("n0",)), Incident(6.0, "n2", Kind.RECALL)
POWER_CUT = Incident(6.0, "n0", Kind.CRASH, ("60",))


def _seeds(count, in_ci):
    return [*range(in_ci), *(pytest.param(seed, marks=pytest.mark.release) for seed in range(in_ci, count))]


@pytest.mark.slow
@pytest.mark.parametrize("seed", _seeds(9, in_ci=3))
def test_invariants_hold_under_random_faults(seed):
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
def test_the_service_moves_in_time_and_without_an_unnecessary_reset(fence, incidents, stop_s, resets, back_s):
    done = play(Script(tuple(incidents), (fence, fence), (stop_s,)))
    assert done.resets == resets
    assert back_s[0] <= done.starts[1][1] - 6.0 <= back_s[1]


@pytest.mark.slow
def test_invariants_hold_under_random_adoptions_replacements_and_pins():
    played = [play(draw_care(seed)) for seed in range(12)]
    assert sum(done.pins for done in played) >= 5
    assert sum(done.replacements for done in played) >= 5


@pytest.mark.slow
@pytest.mark.parametrize("seed", _seeds(20, in_ci=6))
def test_invariants_hold_whatever_operators_and_faults_do_to_the_resources(seed):
    play(draw_resources(seed))


@pytest.mark.slow
def test_an_unpin_starts_a_resource_whose_stop_began_under_the_pin_and_was_repeated():
    lines = [line.split(maxsplit=1)[1] for line in play(draw_resources(48)).environment.lines]
    later = lines[lines.index("user 4 on n2: the unpin has succeeded") + 1 :]
    assert later[:4] == [
        "n0: a user starts web.service",
        "n0: a user stops web.service",
        "n0: web.service is dead",
        "n0: web.service is running",
    ]


def _at(at_s, deed, unit="web.service"):
    return Incident(at_s, "n0", deed, (unit,))


@pytest.mark.parametrize(
    ("incidents", "stop_s"),
    [
        pytest.param([RECALL], 0.001, id="just before a recall"),
        pytest.param([_at(3.0, Deed.CRASH, REQUIRED)], 0.001, id="after a crash of a required unit"),
        pytest.param([_at(5.8, Deed.STOP), _at(5.99, Deed.START)], 0.001, id="the second within one look"),
        pytest.param([_at(5.0, Deed.STOP), _at(5.5, Deed.START)], 2.0, id="of a start that waits"),
    ],
)
def test_a_service_stopped_by_an_operator_stays_stopped(incidents, stop_s):
    script = Script(
        (*incidents, _at(6.0, Deed.STOP)),
        fences=("manual",),
        units=("web.service",),
        habits=Habits(stop_s=stop_s),
        restarts=2,
        systemctl_s=0.1,
    )
    done = play(script)
    assert not [at_s for _, at_s in done.starts if 6.0 < at_s < done.span_s]


PIN = Incident(4.0, "n0", Care.PIN)
STEPS = {
    "adoption": (0.5, ()),
    "replacement": (4.0, (Incident(4.0, "n0", Care.RELOAD, ("3",)),)),
    "restart": (4.0, (Incident(4.0, "n0", Care.REFENCE, ("manual",)),)),
    "pin": (4.0, (PIN,)),
    "unpin": (7.0, (PIN, Incident(7.0, "n0", Care.UNPIN))),
}


@pytest.mark.slow
@pytest.mark.parametrize("every", [17, pytest.param(1, marks=pytest.mark.release)])
@pytest.mark.parametrize("fault", [Kind.PART, Kind.KILL_RUNNER])
@pytest.mark.parametrize("name", STEPS)
def test_a_partition_or_kill_at_any_step_never_puts_the_service_on_two_nodes(name, fault, every):
    """The first moments are a message apart, and the last one comes after the new program's start."""
    began_s, incidents = STEPS[name]
    moments_s = [0.001 * number for number in range(1, 40)] + [0.04 * 1.5**number for number in range(13)]
    for after_s in moments_s[every // 2 :: every]:
        incident = Incident(began_s + after_s, "n0", fault, ("n0",))
        done = play(Script((*incidents, incident), lease_s=5, stops_s=(15.0,), adopter="n0"))
        assert done.stops or (fault is Kind.PART and name in ("adoption", "pin", "unpin")), (
            "the fault has hit"
        )


def test_a_pinned_service_survives_quorum_loss_a_reload_and_a_moved_role_and_is_then_fenced():
    incidents = (
        PIN,
        Incident(7.0, "n0", Kind.SCATTER),
        Incident(25.0, "n0", Care.RELOAD, ("5",)),
        Incident(35.0, "all", Kind.CLEAR),
        Incident(38.0, "n2", Kind.TRANSFER, ("n1",)),
        Incident(38.1, "n0", Care.UNPIN),
        CUT._replace(at_s=55.0),
    )
    done = play(Script(incidents, adopter="n0"))
    assert (done.pins, done.replacements, done.resets) == (1, 1, ["n0"])
    assert [(node, at_s > 55.0) for node, at_s in done.starts] == [("n1", True)]


@pytest.mark.parametrize("has_agents", [True, False])
@pytest.mark.parametrize("at_s", [0.2, 0.5, 0.52])
def test_an_adoption_survives_an_agent_that_wins_the_role_first(at_s, has_agents):
    incidents = Incident(at_s, "n2", Table.ELECT), Incident(15.0, "n0", Care.RELOAD, ("10",))
    done = play(Script(incidents, adopter="n0", has_direct_way=has_agents))
    assert (done.starts, done.stops, done.replacements) == ([], [], 1)


@pytest.mark.parametrize("nodes", [("n0", "n1"), ("n1", "n0")])
def test_a_change_that_needs_a_restart_causes_only_one_in_any_order(nodes):
    incidents = [Incident(4.0 + 8 * turn, node, Care.REFENCE, ("manual",)) for turn, node in enumerate(nodes)]
    done = play(Script(tuple(incidents), stops_s=(2.0,)))
    assert (done.replacements, [node for node, _ in done.starts]) == (2, ["n0", "n0"])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(15, 19))
def test_invariants_hold_under_random_cold_backups(seed):
    lines = play(draw_backups(seed)).environment.lines
    assert any(line.endswith(".service is dead") for line in lines)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_a_job_stops_before_its_disk_is_unmounted(seed):
    lines = play(draw_disk_jobs(seed)).environment.lines
    assert any(line.endswith(("the job exits", "the job is killed")) for line in lines)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_invariants_hold_under_random_rollbacks(seed):
    world = play(draw_change(seed))
    if seed % 4 == 0:
        assert (world.stops, world.replacements) == ([], 2)


@pytest.mark.slow
def test_a_rollback_that_hangs_only_delays_the_failover():
    incidents = Incident(10.0, "n0", Change.BROKEN, ("inf",)), Incident(20.0, "n0", Act.FAIL)
    assert play(Script(incidents, stops_s=(0.1,))).starts[-1][0] == "n1"


@pytest.mark.parametrize(("at_s", "stops"), [(8.999, ["n0"]), (9.005, ["n0"]), (12.0, [])])
def test_a_removal_and_a_pin_never_both_act_on_one_node(at_s, stops):
    done = play(Script((PIN._replace(at_s=9.0), Incident(at_s, "n0", Removal.STEP_DOWN)), stops_s=(0.1,)))
    assert (done.stops, done.pins) == (stops, 1)


def test_the_debug_log_gives_the_reason_of_each_step(monkeypatch):
    lines = []
    monkeypatch.setattr(logger, "debug", lambda text, *values, **_: lines.append(text % values))
    monkeypatch.setattr(logger, "log", lambda level, *message, **_: logger.debug(*message))
    incidents = (PIN, Incident(7.0, "n0", Care.UNPIN), Incident(12.0, "n2", Kind.RECALL))
    play(Script(incidents, stops_s=(0.1,)))
    steps = [
        "stops any leftover resources, because",
        "becomes a standby, because",
        "may start, because it has the work lock (term 1)",
        "arming the watchdog device",
        "suspends its deadline, because",
        "has a deadline again, because",
        "proposing a work lock that can expire, because",
        "releases the work lock, because all resources have stopped",
    ]
    positions = ["\n".join(lines).index(step) for step in steps]
    assert positions == sorted(positions)
