"""The file systems and drivers that the test machines lack, with made-up mount tables."""

import errno
from unittest.mock import patch

import pytest

from polity_cli.services.units.resources import mount_table
from polity_cli.services.units.resources.mount_table import MountEntry, Namespace
from polity_cli.services.units.resources.mounts import Mount


def entry(kind, source, point="/data"):
    return MountEntry("0:50", "/", point, kind, source)


@pytest.mark.parametrize(
    ("source", "own", "other", "is_here"),
    [
        ("nas:/db", [], entry("nfs4", "nas:/db"), True),
        ("nas:/db/", [], entry("nfs4", "nas:/db/main"), True),
        ("nas:/db", [], entry("nfs4", "nas:/db2"), False),
        ("nas:/db", [entry("nfs4", "nas:/db", "/backup")], entry("nfs4", "nas:/db"), False),
        ("nas:/db", [entry("nfs4", "nas:/db", "/backup")], entry("nfs4", "nas:/db", "/srv"), True),
        ("tank/db", [], entry("zfs", "tank/db"), True),
        ("tank/db", [], entry("zfs", "tank/db/child"), False),
        ("shm", [], entry("tmpfs", "shm", "/srv"), False),
        ("s3fs", [], entry("fuse.s3fs", "s3fs"), False),
        ("", [], entry("nfs4", "/"), False),
    ],
)
def test_a_new_supervisor_recognises_a_copy_of_a_mount_by_its_source(
    monkeypatch, source, own, other, is_here
):
    monkeypatch.setattr(mount_table, "own_entries", lambda: own)
    monkeypatch.setattr(mount_table, "namespaces", lambda: [Namespace([1], own), Namespace([7], [other])])
    expected = "/srv is still mounted in the namespace of process 7" if is_here else ""
    assert Mount("/srv", source=source).presence() == expected


def presence_after(number):
    with patch("os.open", side_effect=OSError(number, "refused")):
        return Mount("/no/such/point", "/dev/drbd0").presence()


def test_a_device_that_drbd_refuses_is_not_mounted():
    assert presence_after(errno.ENODATA) == presence_after(errno.EAGAIN) == ""
    assert "still in use" in presence_after(errno.EBUSY)
    with pytest.raises(OSError, match="refused"):
        presence_after(errno.EIO)
