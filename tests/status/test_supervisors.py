"""Pins, slow stops, restarts in place and old supervisors in the status."""

import pytest

from polity_cli.http.metrics import _work
from polity_cli.run.pins import Pin
from tests.status.facts import NOW, held, service
from tests.status.test_evidence import TIE, UP, judged, kinds, node

PIN = Pin("db1", "new switch", NOW - 60)
PINNED = UP._replace(is_pinned=True)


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
        (service(held("db1")), node(UP, can_reload=True), ["old_supervisor"]),
        (service(held("db1")), node(UP._replace(can_reload=True, version="0.0.9")), ["old_supervisor"]),
    ],
)
def test_the_problems_of_a_service_in_care(facts, holder, expected):
    assert kinds(judged([facts], holder, node(TIE))) == expected


def test_a_pin_shows_with_its_reason():
    work = judged([service(held("db1"), pin=PIN)], node(PINNED), node(TIE))
    assert work.headline.endswith("web is pinned")
    (metric,) = (found for found in _work(work.data()) if "pinned" in found.name)
    assert metric.samples[0][1:3] == ({"role": "web", "reason": "new switch"}, PIN.since)
