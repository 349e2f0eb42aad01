"""A supervisor that has replaced its program may have lost systemd's SIGTERM."""

import pytest

from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.supervisor.program import _notice_missed_stop
from polity_cli.system import systemd
from polity_cli.system.stop import Stop


@pytest.mark.parametrize("state", ["active", "reloading", "deactivating"])
def test_the_new_program_stops_only_if_its_unit_is_stopping(monkeypatch, state):
    service = ManagedService("db.service")
    monkeypatch.setattr(systemd, "run", lambda *_, **__: f"Id={service.supervisor}\nActiveState={state}\n")
    ending = Stop()
    _notice_missed_stop(service, ending)
    assert ending.is_set() == (state == "deactivating")
