"""Short runs of the random operator on real agents. `scripts/soak cloud` runs the long ones."""

import pytest

from tests.real.cloud.fleet import Fleet
from tests.real.cloud.group import Group
from tests.real.cloud.scenario import draw, take_step
from tests.real.cloud.steps import STEPS, WEIGHTS
from tests.support.releases import ROOT


def play(folder, names, *, limit_s, source=ROOT):
    """Do the same as `scripts/soak cloud 1 --play NAME...`."""
    with Fleet(folder, source) as fleet:
        group = Group(fleet, limit_s)
        try:
            for number, name in enumerate(names, 1):
                take_step(group, name, f"1/{number}")
        finally:
            for log in [folder / "commands.log", *(member.node.voter_log for member in fleet.running)]:
                print(f"--- {log}", *log.read_text().splitlines()[-30:], sep="\n")
    return group


def test_a_seed_fixes_the_steps_and_a_round_has_them_all():
    count = sum(WEIGHTS.values())
    assert draw("1", count) == draw("1", 200)[:count] != draw("2", count)
    assert set(draw("1", count)) == STEPS.keys()


@pytest.mark.serf
@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_group_keeps_electing_through_its_life(tmp_path):
    names = ["first-failure", "lock", "blue-green", "killed-hook", "majority-loss", "returning-disk"]
    group = play(tmp_path, names, limit_s=180)
    assert group.history.predecessor, "the run should include a rescue"
