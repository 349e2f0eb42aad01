"""The random outage test detects bugs that are injected on real hosts."""

import re
from contextlib import closing

import pytest

from tests.real.hosts.outages.draws import service_add
from tests.real.hosts.outages.observer import Lookout
from tests.real.hosts.outages.stage import Stage
from tests.real.hosts.outages.steps import Action, Step, polity
from tests.real.hosts.outages.trial import Finding, OutageScenario
from tests.real.hosts.outages.view import Line

pytestmark = [pytest.mark.slow, pytest.mark.release]
REAL = "/opt/polity/bin/polity"
PLANTED = "/usr/local/sbin/polity"


@pytest.fixture(scope="module")
def stage(new_site):
    with closing(Stage(new_site(has_shared_disk=True))) as made:
        yield made


@pytest.fixture
def trial(stage):
    """`web` runs on db1."""
    with Lookout(stage.site) as lookout:
        made = OutageScenario(stage, lookout)
        line = Line(("web.service",)).having("--lease", 10)
        made.take(Step((service_add(made.view, "db1", "web", line),)))
        stage.site["db1"].do("systemctl start web")  # an earlier test may have stopped it
        made.heal()
        yield made
    for host in stage.site.hosts:
        host.do(f"rm -f {PLANTED}")
    stage.site["db3"].do("systemctl stop web")


def falsify_status(monkeypatch, stage, pattern, replacement):
    def status(node):
        exit_code, output = Stage.status(stage, node)
        return exit_code, re.sub(pattern, replacement, output)

    monkeypatch.setattr(stage, "status", status)


@pytest.mark.parametrize(
    ("claim", "node", "script"),
    [
        ("O1", "db3", "systemctl start web; sleep 2; exit 3"),
        ("O2", "db1", "systemctl restart web; exit 3"),
        ("O3", "db1", "exit 0"),
        ("O4", "db1", f"{REAL} pin web; exit 3"),
        ("O7", "db1", "/opt/polity/bin/python -c 1/0"),
    ],
)
def test_a_faulty_command_is_found(stage, trial, claim, node, script):
    stage.site[node].install(PLANTED, f"#!/bin/sh\n{script}\n", mode=0o755)
    with pytest.raises(Finding, match=claim):
        trial.take(Step((polity("pin", node, "web", role="web"),)))


def test_a_status_with_the_wrong_holder_is_found(stage, trial, monkeypatch):
    falsify_status(monkeypatch, stage, r'"holders": ?\["db1"', '"holders": ["db2"')
    trial.wait_limit_s = 1
    with pytest.raises(Finding, match="O5: status calls web running"):
        trial.take(Step((polity("clear", "db1", "web", role="web"),)))


def test_a_hint_that_does_not_help_is_found(stage, trial, monkeypatch):
    falsify_status(monkeypatch, stage, "systemctl start", "systemctl status")
    trial.take(Step((Action("stop", "db1", ("systemctl", "stop", "web"), "web"),)))
    trial.wait_limit_s = 1
    with pytest.raises(Finding, match="O6: web runs nowhere"):
        trial.heal()


def test_a_service_that_returns_only_after_a_hint_is_found(stage, trial):
    trial.take(Step((Action("crash", "db1", ("systemctl", "stop", "web"), "web"),)))
    trial.wait_limit_s = 1
    with pytest.raises(Finding, match="O8: web does not return"):
        trial.heal()
