"""What `polity service add` reports for each sequence of states of its supervisor."""

from math import inf
from time import monotonic
from unittest.mock import Mock

import pytest

from polity_cli.errors import Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.setup import outcome
from polity_cli.services.units.setup.supervisor_state import SupervisorState
from polity_cli.services.units.supervisor.record import Mode, Record
from polity_cli.system.stop import Stop

STARTING = Record(Mode.RUNNING, phase="starting", why_not_up="web.service is activating")
UP = Record(Mode.RUNNING, phase="up", up_since_s=inf)
STABLE = UP._replace(up_since_s=monotonic() - 60)
STANDBY = Record(Mode.STANDING_BY, is_waiting=True)
FAILED = STANDBY._replace(failure="web.service has ended", failed_s=inf)
DELAYED = STANDBY._replace(failure="an earlier failure", failed_s=1.0, awaits_retry=True)


@pytest.fixture
def wait(monkeypatch):
    def wait(records, timeout_s):
        states = [SupervisorState(True, record, SupervisorCommand.of([])) for record in records]
        monkeypatch.setattr(outcome, "look_at", Mock(side_effect=states))
        monkeypatch.setattr(outcome, "_POLL_S", 0)
        definition = Definition("web", ("web.service",))
        return outcome.OutcomeWatcher(ManagedService.of("web"), definition, "db1", timeout_s, Stop()).wait()

    return wait


@pytest.mark.parametrize(
    ("records", "timeout_s", "expected"),
    [
        ([DELAYED, STARTING, UP, STABLE], 600, "running"),
        ([UP, STABLE], 1e-9, "running"),
        ([STARTING], 1e-9, "waiting"),
        ([UP, Record(Mode.STOPPING), STANDBY], 600, "standing_by"),
    ],
)
def test_add_reports_each_successful_outcome(wait, records, timeout_s, expected):
    assert wait(records, timeout_s).outcome == expected


@pytest.mark.parametrize(
    ("records", "words"),
    [
        ([UP, FAILED], "does not start on db1: web.service has ended"),
        ([STABLE._replace(has_pending_change=True), FAILED], "does not start"),
        ([DELAYED], "its last starts failed"),
        ([Record(Mode.STOPPED)], "stopped by hand"),
        ([STARTING._replace(mode=Mode.PINNED, is_down=True)], "while it is pinned"),
        ([Record(Mode.BLOCKED, left="/srv is still mounted")], "blocked on db1: /srv"),
    ],
)
def test_a_node_that_neither_runs_the_service_nor_stands_by_is_an_error(wait, records, words):
    with pytest.raises(Unfit, match=words):
        wait(records, 1e-9)
