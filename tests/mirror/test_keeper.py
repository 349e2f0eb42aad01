"""When a half believes that its copy is up to date."""

import pytest

from polity_cli.units.storage.mirror import drbd, handler, keeper
from polity_cli.units.storage.mirror.resources import Resource
from polity_cli.units.storage.mirror.rules import Half, MirrorLink
from tests.mirror.pair import UP_TO_DATE

SYNCED = Half(MirrorLink.CONNECTED, UP_TO_DATE, UP_TO_DATE, is_peer_primary=True)


@pytest.mark.parametrize(
    ("half", "times_s", "is_proven"),
    [
        (SYNCED._replace(is_peer_primary=False), [0], False),
        (SYNCED._replace(is_peer_primary=False), [0, 1], True),
        (SYNCED, range(22), False),
        (SYNCED, range(26), True),
        (SYNCED, [0, 1, 600], False),
    ],
    ids=["one check", "two checks", "within the time-out", "after the time-out", "a paused machine"],
)
def test_a_proof_must_last(monkeypatch, tmp_path, half, times_s, is_proven):
    monkeypatch.setattr(handler, "FOLDER", str(tmp_path))
    monkeypatch.setattr(drbd, "observe", lambda _: half)
    monkeypatch.setattr(drbd, "disk_id", lambda _: "A")
    observer = keeper.Keeper(Resource("r0", 0, {"disk": "/dev/sdb"}, is_simple=True), "db")
    for now_s in times_s:
        monkeypatch.setattr(keeper, "boottime_s", lambda now_s=now_s: now_s)
        observer.observe()
    assert handler.was_proven("r0") == is_proven
