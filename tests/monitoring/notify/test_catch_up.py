"""Which missed jobs may still be caught up, according to the nodes' reports."""

import pytest

from polity_cli.core.wire.report import NodeReport, WorkReport, described
from polity_cli.monitoring.notify.status_reader import jobs_catching_up
from polity_cli.roles.run.slots.runs import slot_time

SLOTS = "2026-11-24T03:00Z", "2026-11-24T03:00Z", "2026-11-25T03:00Z"
DUE_AT = slot_time(SLOTS[0])
DUMP = WorkReport("dump", options=described({"--catch-up": ()}), slots=SLOTS)


@pytest.mark.parametrize(
    ("called_s", "now_s", "expected"),
    [
        pytest.param(-86_400, 7200, {"dump"}, id="the unit is waiting for the boot"),
        pytest.param(7200, 7490, {"dump"}, id="the run is waiting for its service"),
        pytest.param(7200, 7510, set(), id="it has waited too long"),
        pytest.param(1, 310, set(), id="the node was never off"),
    ],
)
def test_a_catch_up_gets_as_long_to_start_as_a_punctual_run(called_s, now_s, expected):
    dump = DUMP._replace(called_at=DUE_AT + called_s)
    plain = dump._replace(role="plain", options=())
    assert jobs_catching_up([NodeReport(clock_at=DUE_AT + now_s, work=(dump, plain))]) == expected


@pytest.mark.parametrize("slots", [(), ("soon",)])
def test_a_report_without_valid_times_delays_nothing(slots):
    assert not jobs_catching_up([NodeReport(clock_at=DUE_AT, work=(DUMP._replace(slots=slots),))])
