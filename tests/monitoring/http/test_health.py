"""`GET /health`: whether the ledger of this node's voter works."""

import asyncio
import json
import threading
from contextlib import closing, contextmanager

import pytest

from polity_cli.core.config.settings import Settings
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.monitoring.http import health
from polity_cli.monitoring.http.health import Health
from polity_cli.monitoring.reports import store
from polity_cli.monitoring.reports.inspector import Inspector
from polity_cli.system.stop import Stop
from polity_cli.system.threads import start_thread
from tests.support.disks import SMALL, fill, make_room, mounted


async def error_of(check):
    response = await check.answer("")
    data = json.loads(response.body)
    assert data["ok"] == (response.status == 200) == (not data["error"])
    return data["error"]


@pytest.fixture
def place(tmp_path, monkeypatch):
    """A folder for the ledger of n1."""
    monkeypatch.setattr(health, "_FRESH_S", 0.0)
    return tmp_path / "state"


@contextmanager
def healthy(folder):
    """Yield the route, beside an open ledger and an inspector, as in an agent."""
    settings = Settings("", None, str(folder), "polity", None)
    reports = store.ReportStore()
    check = Health(reports)
    assert (
        asyncio.run(error_of(check))
        == "the voter has not started yet: `polity agent` is waiting for the Serf agent"
    )
    with closing(Ledger.open(ledger_path(str(folder), "polity", "n1"), "n1")):
        thread = start_thread(
            "inspector", Inspector(reports, settings, "n1", lambda: settings).run, stop := Stop()
        )
        check.is_voting = True
        try:
            assert asyncio.run(error_of(check)) == ""
            yield check
        finally:
            stop.set()
            thread.join()


def test_a_missing_ledger_is_reported(place):
    with healthy(place) as check:
        for file in place.iterdir():
            file.unlink()
        assert asyncio.run(error_of(check)) == f"its ledger in {place} is missing or read-only"


def test_a_full_disk_is_reported_until_space_is_freed(place):
    with mounted(place, *SMALL) as folder, healthy(folder) as check:
        fill(folder)
        assert asyncio.run(error_of(check)) == f"the disk of {folder} is full"
        make_room(folder)
        assert asyncio.run(error_of(check)) == ""


def test_a_hung_disk_is_reported_until_it_responds(place, monkeypatch):
    release = threading.Event()
    with healthy(place) as check:
        with monkeypatch.context() as patch:
            patch.setattr(Ledger, "write_probe", lambda _: release.wait(60))
            for module in ("polity_cli.monitoring.reports.store", "polity_cli.core.wire.report"):
                patch.setattr(f"{module}.HUNG_S", 0.05)
            error = asyncio.run(error_of(check))
        release.set()
        assert "its disk hangs" in error
        assert asyncio.run(error_of(check)) == ""


def test_clients_cause_no_write_while_the_report_is_fresh(place, monkeypatch):
    with healthy(place) as check:
        writes = []
        monkeypatch.setattr(Ledger, "write_probe", writes.append)
        monkeypatch.setattr(health, "_FRESH_S", 600.0)
        assert [asyncio.run(error_of(check)) for _ in range(5)] == [""] * 5
        assert writes == []
