"""What `polity service add` says once its supervisor runs."""

from unittest.mock import Mock

from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.units.definition import Definition
from polity_cli.units.setup import outcome
from polity_cli.units.setup.supervisor_state import SupervisorState
from polity_cli.units.supervisor.record import Mode, Record
from polity_cli.units.tie import Line, Tie


def test_add_does_not_wait_for_a_node_that_a_person_has_stopped(monkeypatch):
    stopped = SupervisorState(True, Record(Mode.STOPPED, "web.service was stopped"), Line.of([]))
    monkeypatch.setattr(outcome, "look_at", Mock(side_effect=[stopped]))
    definition = Definition("web", ("web.service",))
    result = outcome.await_outcome(Tie.of("web"), definition, "db1", Deadline(600), Stop())
    assert result.outcome is outcome.AddOutcome.WAITING
    assert "`systemctl start web.service`" in result.text
