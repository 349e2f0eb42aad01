"""After each step of each scenario, real systemd reaches the same state as the model."""

from contextlib import closing
from itertools import count

import pytest

from polity_cli.devcluster import wait_for
from tests.proofs.simulator.systemd.comparison.cast import Cast
from tests.proofs.simulator.systemd.comparison.model_stage import ModelStage
from tests.proofs.simulator.systemd.comparison.real_stage import RealStage, prepare
from tests.proofs.simulator.systemd.comparison.scenarios import SCENARIOS
from tests.real.hosts.machine import Site, obstacle
from tests.support.needs import demand

pytestmark = pytest.mark.slow

_WAIT_LIMIT_S = 30.0
"""Enough for a busy machine. Only a test that fails waits this long."""
_numbers = count()


@pytest.fixture(scope="module")
def host():
    demand(obstacle())
    with Site(1) as site:
        prepare(site["db1"])
        yield site["db1"]


def _wait_until_alike(model, real, step):
    expected = model.look()

    def differences():
        found = real.look()
        keys = [key for key in found if found[key] != expected.get(key)]
        return "".join(f"\n{key} is {found[key]!r}, in the model {expected.get(key)!r}" for key in keys)

    wait_for(lambda: not differences(), _WAIT_LIMIT_S, f"the same facts after `{step}`", seen=differences)


@pytest.mark.parametrize("name", SCENARIOS)
def test_systemd_does_what_the_model_does(host, name):
    scenario = SCENARIOS[name]
    cast = Cast(f"cast{next(_numbers)}", scenario.extras)
    model = ModelStage(cast)
    with closing(RealStage(cast, host)) as real:
        _wait_until_alike(model, real, "daemon-reload")
        for step, _ in scenario.steps:
            model.play(step)
            real.play(step)
            _wait_until_alike(model, real, step)
