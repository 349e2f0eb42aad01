"""How resources are started, monitored and stopped on one host with systemd."""

import pytest

from tests.real.hosts.group_trials import TRIALS
from tests.real.hosts.machine import Site, obstacle
from tests.support.needs import demand

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def host():
    demand(obstacle())
    with Site(1) as site:
        yield site["db1"]


@pytest.mark.parametrize("name", TRIALS)
def test_service_group_scenarios_pass_with_real_systemd(host, name):
    host.do(f"/opt/polity/bin/python -m tests.real.hosts.group_trials {name}", timeout_s=110)
