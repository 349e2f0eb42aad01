"""Full, read-only, failed and hanging data disks."""

import io

import pytest

from polity_cli.services.units.dropins import data_disks
from polity_cli.services.units.dropins.data_disks import DataDisk, DiskUsage, evaluate_usage
from polity_cli.services.units.resources import mount_table


@pytest.fixture
def disk(monkeypatch):
    def make(mounted="rw - ext4 /dev/sdb rw", options="defaults", probe="echo 4096 500 1000 50 100"):
        table = f"1 0 8:1 / / ro - ext4 /dev/sda ro\n2 1 8:16 / /data {mounted}\n"
        monkeypatch.setattr(mount_table, "open", lambda *_, **__: io.StringIO(table), raising=False)
        monkeypatch.setattr(data_disks.systemd, "settings", lambda *_: [("Options", options)])
        monkeypatch.setattr(data_disks, "_PROBE", probe)
        return DataDisk("data.mount")

    return make


@pytest.mark.parametrize(
    ("mounted", "options", "is_error"),
    [
        ("rw - ext4 /dev/sdb rw,errors=remount-ro", "defaults", False),
        ("rw - ext4 /dev/sdb ro", "errors=remount-ro", True),
        ("rw shared:1 - ext4 /dev/sdb rw,emergency_ro", "defaults", True),
        ("ro,noatime - ext4 /dev/sdb rw", "ro,rw", True),
        ("ro - ext4 /dev/sdb ro", "noatime,ro", False),
        ("ro - squashfs /dev/loop0 ro", "loop", False),
    ],
)
def test_a_read_only_mount_is_an_error_unless_it_is_intended(disk, mounted, options, is_error):
    problem = disk(mounted, options).check()
    assert (problem and problem[:2]) == (("unwritable", "/data is read-only") if is_error else None)


def test_a_standby_does_not_check_the_file_system_below_the_mount_point(disk):
    disk(probe="echo 4096 0 1000 0 100")
    assert DataDisk("other.mount").check() is None


@pytest.mark.parametrize(
    ("free_mib", "size_mib", "free_inodes", "inodes", "effect"),
    [
        (0, 1000, 50, 100, "unwritable"),
        (500, 1000, 0, 100, "unwritable"),
        (99, 1000, 50, 100, "low_space"),
        (500, 1000, 9, 100, "low_space"),
        (101, 1000, 50, 100, None),
        (20_000, 10_000_000, 0, 0, None),
        (0, 0, 0, 0, None),
    ],
)
def test_low_space_and_low_inodes_are_reported(free_mib, size_mib, free_inodes, inodes, effect):
    problem = evaluate_usage("/data", DiskUsage(1 << 20, free_mib, size_mib, free_inodes, inodes))
    assert (problem and problem.effect) == effect


@pytest.mark.parametrize(
    ("error", "effect"),
    [("Input/output error", "unwritable"), ("Permission denied", None), ("not found", "doubtful")],
)
def test_a_failed_probe_is_classified_by_its_error(disk, error, effect):
    problem = disk(probe=f"echo stat: {error} >&2; exit 1").check()
    assert (problem and problem.effect) == effect


def test_a_hanging_disk_is_reported_until_it_responds(disk, monkeypatch):
    hanging = disk(probe="sleep 600; true")
    monkeypatch.setattr(data_disks, "_TIMEOUT_S", 0.05)
    assert hanging.check().text == "/data does not respond"
    monkeypatch.setattr(data_disks, "_TIMEOUT_S", 600)
    disk()
    assert hanging.check().text == "/data does not respond"
    assert hanging.check() is None
