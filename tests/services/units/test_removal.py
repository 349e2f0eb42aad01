"""When a stop counts as in progress. Any other is soon reported as blocked, and no longer ordered."""

from unittest.mock import Mock

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.resources import removal
from tests.proofs.simulator.source import replace_source


def test_a_long_stop_is_still_in_progress_between_two_resources(monkeypatch):
    clock = Mock(return_value=0.0)
    replace_source(monkeypatch, monotonic=clock)
    monkeypatch.setattr(removal, "run_in_thread", Mock())
    monkeypatch.setattr(removal.Removal, "_remove_units", lambda *_: ["srv.mount is active"])
    resources = Mock(definition=Definition("db", ("srv.mount", "db.service")))
    resources.kind().is_stopping.return_value = False
    stop = removal.Removal(resources)
    states = {
        "srv.mount": {"ActiveState": "active", "Result": "success"},
        "db.service": {"ActiveState": "inactive", "Result": "success"},
    }

    clock.return_value = 20.0
    stop._advance_stop(states)
    assert stop.is_stopping

    clock.return_value = 25.0
    stop._advance_stop(states)
    assert not stop.is_stopping
