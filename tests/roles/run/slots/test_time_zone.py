"""The name of the machine's zone gives other nodes and systemd the times at which cron runs a job."""

import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest

from polity_cli.roles.run.slots import cron, time_zone
from polity_cli.roles.run.slots.time_zone import ZONE_FOLDER, zone_name

BERLIN = Path(ZONE_FOLDER, "Europe/Berlin")


@pytest.fixture
def localtime(tmp_path, monkeypatch):
    path = tmp_path / "localtime"
    monkeypatch.delenv("CRON_TZ", raising=False)
    for module in (cron, time_zone):
        monkeypatch.setattr(module, "ZONE_FILE", str(path))
    return path


def name_of_the_same_zone():
    """Return the zone's name, after checking that a reader of that name computes the node's own slots."""
    for month in (1, 7):
        now = datetime(2027, month, 15, 12, tzinfo=UTC)
        named = cron.zone_named(zone_name())
        assert cron.slot_of("0 3 * * *", now.astimezone(named)) == cron.slot_of(
            "0 3 * * *", now.astimezone(cron.cron_zone())
        )
    return zone_name()


@pytest.mark.parametrize(
    ("target", "name"),
    [
        ("Europe/Berlin", "Europe/Berlin"),
        ("posix/Europe/Berlin", "Europe/Berlin"),
        ("Etc/UTC", "Europe/Berlin"),  # a container that mounts the host's /etc/localtime
    ],
)
def test_a_link(localtime, tmp_path, target, name):
    (path := tmp_path / "zoneinfo" / target).parent.mkdir(parents=True)
    shutil.copy(BERLIN, path)
    localtime.symlink_to(path)
    assert name_of_the_same_zone() == name


@pytest.mark.parametrize(
    "name", ["Europe/Berlin", "America/New_York", "Asia/Kolkata", "Etc/GMT-3", "Etc/GMT+12", "UTC"]
)
def test_a_copy(localtime, name):
    shutil.copy(Path(ZONE_FOLDER, name), localtime)
    assert name_of_the_same_zone() == name


def test_a_copy_is_not_named_after_another_country(localtime):
    shutil.copy(Path(ZONE_FOLDER, "Europe/Oslo"), localtime)
    assert name_of_the_same_zone() in ("Europe/Oslo", "Europe/Berlin")  # some builds of tzdata merge these


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("/usr/share/zoneinfo/Europe/Berlin", "Asia/Shanghai"),
        ("/usr/share/zoneinfo/Europe/Berlin", "Europe/Berlin"),
        ("/usr/share/zoneinfo/Europe/Unknown", "Etc/UTC"),
        ("/etc/localtime", "Etc/UTC"),
    ],
)
def test_a_mount_over_the_zone_of_an_image(localtime, tmp_path, monkeypatch, source, target):
    (path := tmp_path / "zoneinfo" / target).parent.mkdir(parents=True)
    shutil.copy(BERLIN, path)
    localtime.symlink_to(path)
    (mounts := tmp_path / "mountinfo").write_text(f"9 1 8:1 {source} {path} ro - ext4 /dev/sda1 rw\n")
    monkeypatch.setattr(time_zone, "_MOUNTS_FILE", str(mounts))
    assert name_of_the_same_zone() == "Europe/Berlin"


def test_a_copy_from_another_version_of_tzdata(localtime):
    localtime.write_bytes(BERLIN.read_bytes().replace(b"LMT", b"OLD"))
    assert name_of_the_same_zone()


def test_no_file_means_utc(localtime):
    assert name_of_the_same_zone() == "UTC"


def test_utc_by_name_does_not_depend_on_a_file(localtime, monkeypatch):
    monkeypatch.setenv("CRON_TZ", "Etc/UTC")
    assert (zone_name(), cron.cron_zone()) == ("UTC", UTC)
