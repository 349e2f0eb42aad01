"""`GET /health`: whether the ledger of this node's voter works."""

import asyncio
import json
import threading

import pytest

from polity_cli.http import health
from polity_cli.http.health import Health
from polity_cli.voter.ledger import Ledger, ledger_path
from tests.support.disks import SMALL, fill, make_room, mounted


async def error_of(check):
    response = await check.answer("")
    data = json.loads(response.body)
    assert data["ok"] == (response.status == 200) == (not data["error"])
    return data["error"]


@pytest.fixture
def place(tmp_path, monkeypatch):
    """A folder with the ledger of n1."""
    monkeypatch.setattr(health, "_CHECK_EVERY_S", 0.0)
    return tmp_path / "state"


def healthy(folder):
    path = ledger_path(str(folder), "polity", "n1")
    check = Health()
    check.agents = Ledger.open(path, "n1")  # stays open, as in an agent
    assert asyncio.run(error_of(check)) == "the voter has not begun to answer: the agent waits for Serf"
    check.set_ledger(path, "n1")
    assert asyncio.run(error_of(check)) == ""
    return check, path


def test_a_missing_ledger(place):
    check, path = healthy(place)
    for file in place.iterdir():
        file.unlink()
    assert asyncio.run(error_of(check)) == f"the ledger {path} is missing"


def test_a_full_disk(place):
    with mounted(place, *SMALL) as folder:
        check, _ = healthy(folder)
        fill(folder)
        assert "No space left on device" in asyncio.run(error_of(check))
        make_room(folder)
        assert asyncio.run(error_of(check)) == ""


def test_a_disk_that_hangs(place, monkeypatch):
    check, _ = healthy(place)
    monkeypatch.setattr(health, "_CHECK_TIMEOUT_S", 0.0)
    release = threading.Event()
    monkeypatch.setattr(health, "_check_disk_space", lambda path: release.wait(5))

    async def two_clients():
        first = asyncio.create_task(error_of(check))
        await asyncio.sleep(0)
        assert "has not answered" in await error_of(check)
        release.set()
        assert await first == ""

    asyncio.run(two_clients())
