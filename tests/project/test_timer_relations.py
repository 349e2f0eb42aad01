"""The inequalities between timers in the developer guide hold for the shipped constants."""

import re
from importlib import import_module
from pathlib import Path

import pytest

GUIDE = (Path(__file__).parents[2] / "docs/internals/developing.md").read_text()
MODULES = (
    "core.client.affiliations",
    "core.operations.group_start",
    "core.config.duration",
    "core.election.absences",
    "core.election.attempt",
    "core.election.take_over",
    "core.membership.bootstrapper",
    "core.membership.bootstrap",
    "core.transport.agent_link",
    "core.transport.direct",
    "core.transport.exchange.greetings",
    "core.transport.exchange.server",
    "core.transport.sightings",
)


def section(heading):
    return GUIDE.split(f"### {heading}\n")[1].split("\n#")[0]


def constant(name):
    modules = [vars(import_module(f"polity_cli.{module}")) for module in MODULES]
    (value,) = {module[name] for module in modules if name in module}
    return value


@pytest.mark.parametrize("row", section("Timers").split("| --- | --- |\n")[1].splitlines())
def test_the_inequality_holds(row):
    inequality = row.split("`")[1]
    values = {name: constant(name) for name in re.findall(r"\w+_S\b", inequality)}
    assert eval(inequality, {}, values) is True, values


def test_the_listed_checks_against_a_second_cluster_exist():
    checks = re.findall(r"`(\w+)` \(`([\w/]+)\.py`\)", section("Checks against a second cluster"))
    assert checks
    for function, path in checks:
        assert f"def {function}(" in (Path(__file__).parents[2] / f"polity_cli/{path}.py").read_text()
