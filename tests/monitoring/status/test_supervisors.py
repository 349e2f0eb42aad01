"""Pins, slow stops, restarts in place and old supervisors in the status."""

import pytest

from polity_cli.cli.services import listing as service_list
from polity_cli.monitoring.http.metrics import _work
from polity_cli.roles.run.pins import Pin
from tests.monitoring.status.evidence import MANAGED_SERVICE, UP, judged, kinds, node
from tests.monitoring.status.facts import NOW, held, service

PIN = Pin("db1", "new switch", NOW - 60)
PINNED = UP._replace(is_pinned=True)
STOPPED = PINNED._replace(phase="starting", phase_s=900, is_down=True)
UNMOUNTED = UP._replace(
    phase="starting",
    phase_s=900,
    members=("10.0.0.9/24", "volume.service", "srv-a\\x2db.mount", "db.service", "web.service"),
    without_mount=("db.service", "srv-a\\x2db.mount"),
)


@pytest.mark.parametrize(
    ("facts", "holder", "expected"),
    [
        (service(held("db1"), pin=PIN), node(PINNED), []),
        (service(held("db2"), pin=PIN, left_on="db1"), node(PINNED), []),
        (service(held("db1"), pin=PIN._replace(since=NOW - 4 * 3600)), node(PINNED), ["long_pin"]),
        (
            service(held("db1"), pin=PIN),
            node(PINNED._replace(phase="starting", phase_s=900)),
            ["pinned_down"],
        ),
        (service(held("db1"), pin=PIN, idle="lease_over"), None, ["blocked"]),
        (service(held("db2", 40), left_on="db1"), node(UP._replace(phase="stopping")), []),
        (service(held("db2", 40), left_on="db1"), None, ["blocked"]),
        (service(held("db1")), node(UP._replace(restarts=2)), ["restarted"]),
        (service(held("db1")), node(UP._replace(version="0.0.9")), ["old_supervisor"]),
    ],
)
def test_problems_of_a_supervised_service_are_reported(facts, holder, expected):
    assert kinds(judged([facts], holder, node(MANAGED_SERVICE))) == expected


def test_a_pin_shows_with_its_reason():
    work = judged([service(held("db1"), pin=PIN)], node(PINNED), node(MANAGED_SERVICE))
    assert work.headline.endswith("web is pinned")
    (metric,) = (found for found in _work(work.data()) if "pinned" in found.name)
    assert metric.samples[0][1:3] == ({"role": "web", "reason": "new switch"}, PIN.since)


def test_a_pinned_service_that_is_stopped_shows_as_stopped():
    work = judged([service(held("db1"), pin=PIN)], node(STOPPED), node(MANAGED_SERVICE))
    (row,) = work.services
    assert (row.state, row.is_up, kinds(work)) == ("stopped", False, ["pinned_down"])
    assert work.headline == "web is stopped; web is pinned; 1 warning"
    assert (row.data()["state"], row.data()["is_stopped"]) == ("starting", True)
    assert service_list._state(service_list._ListedService("db1", STOPPED, "")) == "stopped, pinned"


@pytest.mark.parametrize("is_pinned", [False, True])
def test_a_service_running_without_its_mount_is_reported_as_exactly_one_error(is_pinned):
    holder = node(UNMOUNTED._replace(is_pinned=is_pinned, is_down=is_pinned))
    standby = node(MANAGED_SERVICE._replace(members=UNMOUNTED.members))
    work = judged([service(held("db1"), pin=PIN if is_pinned else None)], holder, standby)
    (problem,) = work.problems
    assert (problem.level, problem.kind, problem.node) == ("error", "without_mount", "db1")
    assert (work.services[0].state, work.services[0].is_up) == ("running", False)
    steps = [
        "polity pin web",
        r"systemctl stop web.service db.service 'srv-a\x2db.mount'",
        "polity unpin web",
    ]
    assert problem.hint.split("`")[1::2] == (steps[1:] if is_pinned else steps)
