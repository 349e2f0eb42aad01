"""The manual's settings for Kubernetes, in an imitation of a Deployment's rolling update."""

import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.hosts.machine import ROOT
from tests.real.samples.groups import Container, ask, at_once, wait_for_voters

MANUAL = (ROOT / "docs/reference/samples.md").read_text()
SLOW_START_S = 20
"""Stands in for a CPU limit, because the hosts have no CPU controller."""
SLOW_STOP_S = 10
"""How much longer than LEAVE_TIMEOUT a pod with a CPU limit may need to stop."""


def setting(name):
    (seconds,) = re.findall(rf"^\| `{name}` \| (\d+)", MANUAL, re.MULTILINE)
    return int(seconds)


def test_the_settings_leave_a_small_pod_time_to_start_and_to_stop():
    assert "Kubernetes itself is untested" in MANUAL
    assert setting("minReadySeconds") > SLOW_START_S
    assert setting("terminationGracePeriodSeconds") >= setting("LEAVE_TIMEOUT") + SLOW_STOP_S


@pytest.mark.slow
@pytest.mark.release
@pytest.mark.timeout(600)
def test_elections_survive_a_rolling_update_of_pods_that_start_slowly(site_of):
    hosts = site_of(6).hosts
    old, new = hosts[:3], hosts[3:]
    addresses = " ".join(host.address for host in hosts)
    variables = f"LEAVE_TIMEOUT={setting('LEAVE_TIMEOUT')}", f"'SERF_JOIN={addresses}'"
    at_once(lambda host: Container.start(host, *variables), old)
    wait_for_voters(old[0], old)
    before = ask(old[0], "elect report")

    def create(host):
        time.sleep(SLOW_START_S)
        Container.start(host, *variables)

    # Without a probe, a pod is ready at once. Kubernetes does not wait for the old one to stop.
    with ThreadPoolExecutor(len(hosts)) as pool:
        steps = []
        for outgoing, incoming in zip(old, new, strict=True):
            steps.append(pool.submit(create, incoming))
            time.sleep(setting("minReadySeconds"))
            steps.append(pool.submit(Container.stop, outgoing))
        for step in steps:
            step.result()

    wait_for_voters(new[0], new)
    after = ask(new[0], "elect report")
    assert after["holder"] == new[0].name
    assert after["term"] > before["term"]
