"""The rules of inspection and repair that need no systemd. tests/real/hosts/test_upkeep.py has the rest."""

from collections import defaultdict

import pytest

from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import layout, repair, unit_texts
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.resources import disks
from polity_cli.services.units.resources.kinds.mount import is_auto_mounted
from polity_cli.system.unit_files import FileChanges

SERVICE = ManagedService.of("web")


@pytest.mark.parametrize(("shown", "is_lifted"), [("", False), ("30s", True), ("infinity", True)])
def test_the_maximum_restart_delay_is_lifted_if_systemd_supports_one(shown, is_lifted):
    state = defaultdict(str, RestartMaxDelayUSec=shown)
    text = unit_texts.resource_drop_in(SERVICE, Definition("web", ("web.service",)), "web.service", state)
    assert ("RestartMaxDelaySec=infinity\nRestartSteps=0\n" in text) == is_lifted


@pytest.mark.parametrize(
    ("fstab", "expected"),
    [
        ("/dev/sdb /srv/a\\040b/ ext4 defaults 0 2", True),
        ("\n/dev/sdb /srv/a\\040b ext4", True),
        ("/dev/sdb /srv/a\\040b ext4 rw,noauto", False),
        ("#/dev/sdb /srv/a\\040b ext4 defaults", False),
        ("/dev/sdb /srv/a ext4 defaults", False),
    ],
)
def test_fstab_entries_that_mount_all_would_mount_are_detected(fstab, expected):
    assert is_auto_mounted("/srv/a b", fstab) == expected


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("/dev/mapper/my--group-data", "/dev/my-group/data"),
        ("/dev/mapper/vault", "/dev/mapper/vault"),
        ("filer:/data/", "filer:/data"),
        ("filer:/", "filer:/"),
        ("ftp://anna:secret@filer/data", "ftp://filer/data"),
    ],
)
def test_a_mount_source_is_normalized_and_has_no_password(source, name):
    assert disks.common_name(source) == name


def test_layers_are_found_down_to_a_replicated_device(tmp_path, monkeypatch):
    monkeypatch.setattr(disks, "_BLOCK_DEVICES", str(tmp_path))
    for device, name, uuid, lower in [
        ("dm-2", "vault", "CRYPT-LUKS2-1", "dm-1"),
        ("dm-1", "my--group-data", "LVM-2", "drbd0"),
        ("drbd0", "", "", "dm-0"),
        ("dm-0", "local-replica", "LVM-3", "sda"),
    ]:
        (tmp_path / device / "slaves" / lower).mkdir(parents=True)
        (tmp_path / device / "dm").mkdir()
        (tmp_path / device / "dm/name").write_text(f"{name}\n")
        (tmp_path / device / "dm/uuid").write_text(f"{uuid}\n")
    assert disks.layers_below("/dev/dm-2") == [(disks.LUKS, "vault"), (disks.LVM, "my-group")]


def test_a_supervisor_overwrites_files_only_if_its_own_version_is_current(tmp_path, monkeypatch):
    other = ManagedService.of("other")
    command = ["polity", "service", "supervise", "--lease=10", "--", "web.service"]
    (tmp_path / "edited").write_text("[Unit]")
    (tmp_path / "foreign").write_text(other.condition)
    planned = FileChanges({"missing": "new", "edited": "new", "foreign": "new"}, ["surplus"])
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(ManagedService, "all", lambda: [SERVICE, other])
    monkeypatch.setattr(ManagedService, "command", lambda _: list(command))
    monkeypatch.setattr(layout, "wanted_files", lambda *_: planned.written)
    monkeypatch.setattr(layout, "plan", lambda *_: planned)
    own = repair.Repair(SERVICE)

    def changed(load_state="loaded"):
        return own.changes({"web.service": {"LoadState": load_state, "FragmentPath": "/web.service"}}).paths

    assert changed() == ["missing", "edited", "surplus"]
    assert changed("masked") == ["missing"]
    monkeypatch.setattr(unit_texts, "__file__", "edited")
    assert changed() == ["missing"], "polity was upgraded"
    command.clear()
    assert changed() == [], "the tie was removed"


@pytest.mark.parametrize("device", ["/dev/md127", "/dev/md127p1"])
def test_a_raid_array_is_a_storage_layer(device):
    assert disks.layers_below(device) == [(disks.MD, "md127")]


def test_a_pool_is_a_storage_layer(monkeypatch):
    monkeypatch.setattr(disks.systemd, "settings", lambda *_: [("What", "tank/db"), ("Type", "zfs")])
    assert disks.pools_below("srv.mount") == [(disks.ZFS, "tank")]
