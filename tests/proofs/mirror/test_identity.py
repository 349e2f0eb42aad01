"""The identity of a disk, and the evidence that is required before a node discards its data."""

import pytest

from polity_cli.core.consensus.tenure import Tenure, marked_claim
from polity_cli.core.wire.report import NodeReport, WorkReport
from polity_cli.services.units.storage import devices
from polity_cli.services.units.storage.mirror import identity, marks, peer, rules
from polity_cli.services.units.storage.mirror.marks import Copy
from polity_cli.services.units.storage.mirror.resources import Resource
from polity_cli.services.units.storage.mirror.rules import (
    Current,
    DiskState,
    MirrorLink,
    PeerCopy,
    ReplicaState,
)
from tests.proofs.mirror.disks import MIB, AttachedDisk

RESOURCE = Resource("r0", 0, {"disk": "/dev/disk/by-id/removed"}, is_simple=True)


@pytest.fixture
def disk(tmp_path, monkeypatch):
    monkeypatch.setattr(devices, "SYS", str(tmp_path))
    monkeypatch.setattr(identity, "DRBD_STATE_FOLDER", str(tmp_path))
    return AttachedDisk(tmp_path)


def test_the_id_comes_from_the_attached_disk_and_not_from_the_configured_path(disk):
    disk.use(32 * MIB, 0xB)
    assert identity.disk_id(RESOURCE) == "000000000000000B"
    disk.link.rmdir()
    with pytest.raises(OSError, match="no disk attached"):
        identity.disk_id(RESOURCE)


@pytest.mark.parametrize("size", [32 * MIB, 128 * MIB, 128 * MIB + 4096, 300 * MIB, 500_000 * MIB])
def test_a_grown_disk_keeps_its_id_before_drbd_is_resized(disk, size):
    disk.use(size, 0xB)
    disk.grow(size + 20 * MIB)
    assert identity.disk_id(RESOURCE) == "000000000000000B"


def test_a_grown_disk_needs_a_resize_until_its_metadata_has_moved(disk):
    disk.use(32 * MIB, 0xB)
    disk.record_size(32 * MIB)
    assert not identity.needs_resize(0)
    disk.grow(64 * MIB)
    assert identity.needs_resize(0)
    disk.use(64 * MIB, 0xB)
    assert not identity.needs_resize(0)


def test_obsolete_superblocks_of_other_disks_are_ignored(disk):
    disk.record_size(32 * MIB)
    disk.write_superblock(32 * MIB, 0xA)
    disk.use(64 * MIB, 0xB)
    disk.write_superblock(96 * MIB, 0xC)
    assert identity.disk_id(RESOURCE) == "000000000000000B"


def test_a_grown_disk_that_was_larger_than_its_peer_is_found_by_its_recorded_size(disk):
    disk.use(32 * MIB, 0xB)
    disk.path.write_bytes(bytes(MIB) + disk.path.read_bytes())
    disk.grow(64 * MIB)
    with pytest.raises(OSError, match="metadata was found"):
        identity.disk_id(RESOURCE)
    disk.record_size(33 * MIB)
    assert identity.disk_id(RESOURCE) == "000000000000000B"


@pytest.mark.parametrize("node", ["db2", "db2" * 42])
@pytest.mark.parametrize(("recorded", "attached"), [("A" * 16, "B" * 16), ("A" * 16, ""), ("", "")])
def test_a_mismatched_or_unknown_id_neither_discards_nor_starts_nor_repairs(node, recorded, attached):
    tenure = Tenure(3, Copy(node, recorded).holder, marked_claim(bytes(8), marks._BY_RULE))
    current = marks.Mark("mark", tenure).seen_by(Copy(node, attached))
    replica = ReplicaState(MirrorLink.STANDALONE, DiskState.UP_TO_DATE, was_proven=True)
    assert current is Current.UNCONFIRMED
    assert not rules.must_discard(current, replica, PeerCopy.CURRENT)
    assert not rules.may_promote(current, replica)
    assert rules.must_keep_apart(current, replica, PeerCopy.UNKNOWN)
    assert rules.next_mark(current, replica._replace(is_primary=True), is_working=True) is None


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"mirror_disk_match": "confirmed"}, PeerCopy.CURRENT),
        ({"mirror_disk_match": "unconfirmed"}, PeerCopy.UNCONFIRMED),
        ({"mirror_disk_match": "not_named"}, PeerCopy.UNKNOWN),
        ({"mirror_disk_match": "confirmed", "mirror_state": "diskless"}, PeerCopy.UNKNOWN),
        ({"mirror_disk_match": "confirmed", "phase": "ended"}, PeerCopy.UNKNOWN),
    ],
)
def test_the_peers_report_shows_whether_it_has_the_current_copy(monkeypatch, fields, expected):
    work = WorkReport("db", fence="disk", phase="up", mirror="r0", only_copy_on="db2")._replace(**fields)
    monkeypatch.setattr(peer, "alive_nodes", lambda _: ["db1", "db2"])
    monkeypatch.setattr(peer, "read_reports", lambda *_, **__: {"db2": NodeReport(work=(work,))})
    assert peer.copy_on(None, "db2", "r0") is expected
    assert peer.copy_on(None, "former-name", "r0") is PeerCopy.UNKNOWN
