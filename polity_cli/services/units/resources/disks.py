"""Finds out which disk a mount unit mounts, and which layers lie below its file system."""

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from glob import glob
from typing import NamedTuple

from polity_cli.core.wire.managed_services import Disk
from polity_cli.errors import Unfit
from polity_cli.system import systemd
from polity_cli.system.unit_files import read

SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
_BLOCK_DEVICES = "/sys/class/block"
_BY_UUID = "/dev/disk/by-uuid/"
_PROBE_S = 5.0


class LayerKind(NamedTuple):
    """A type of storage layer.

    `programs` is a pattern for the commands that close such a layer. `sample` is the name of a sample unit
    that does so, if there is one.
    """

    title: str
    programs: str
    sample: str = ""


LVM = LayerKind("LVM volume group", "vgchange|lvchange", "volume-group")
LUKS = LayerKind("LUKS volume", "cryptsetup|cryptdisks_stop", "luks-volume")
MD = LayerKind("md array", "mdadm")
ZFS = LayerKind("ZFS pool", "zpool")


class Layer(NamedTuple):
    """A volume group, an encrypted volume, an array or a pool."""

    kind: LayerKind
    name: str


def source_of(unit: str) -> str:
    """Read What= from a mount's files, with a path in place of LABEL= and the like. Raises Unfit."""
    return path_of(dict(systemd.settings(unit, "Mount")).get("What", ""))


def path_of(what: str) -> str:
    """Return udev's path for a tag such as LABEL=data. Any other source is returned unchanged."""
    if tag := re.fullmatch(r'((?:PART)?(?:UUID|LABEL))="?(.*?)"?', what):
        return f"/dev/disk/by-{tag[1].lower()}/{tag[2]}"
    return what


def disk_of(unit: str) -> Disk:
    """Describe a mount's disk for other nodes, as far as this node knows it."""
    try:
        source = source_of(unit)
    except Unfit:
        return Disk(unit)
    return Disk(unit, common_name(source), _uuid_of(source))


def common_name(source: str) -> str:
    """Return the canonical name of a mount source, without any password."""
    if volume := re.fullmatch(r"/dev/mapper/((?:[^-]|--)+)-((?:[^-]|--)+)", source):
        return f"/dev/{volume[1]}/{volume[2]}".replace("--", "-")
    without_login = re.sub(r"[^/]*:[^/]*@", "", source)
    return re.sub(r"(?<=\w)/+$", "", without_login)


def _uuid_of(source: str) -> str:
    """Return the file system's UUID, or "" if it is unknown.

    This reads the disk itself, because udev does not notice when another node formats it.
    """
    if source.startswith(_BY_UUID):
        return source.removeprefix(_BY_UUID).lower()
    blkid = shutil.which("blkid", path=SYSTEM_PATH)
    if blkid and source.startswith("/"):
        with suppress(Unfit):
            output = systemd.run(blkid, "-p", "-s", "UUID", "-o", "value", source, timeout_s=_PROBE_S)
            return output.strip().lower()
    return ""


def pools_below(unit: str) -> list[Layer]:
    """Return the pool of a ZFS mount, which has no block device. Raises Unfit."""
    settings = dict(systemd.settings(unit, "Mount"))
    if settings.get("Type") != "zfs":
        return []
    return [Layer(ZFS, settings.get("What", "").partition("/")[0])]


def layers_below(source: str) -> list[Layer]:
    """Return the layers of a device that are active on this node, from the top down."""
    if not source.startswith("/dev/"):
        return []
    device = os.path.basename(os.path.realpath(source))
    return list(dict.fromkeys(_layers(device)))


def _layers(device: str) -> Iterator[Layer]:
    if device.startswith("drbd"):  # below it, each node has a disk of its own
        return
    folder = f"{_BLOCK_DEVICES}/{device}"
    name = read(f"{folder}/dm/name").strip()
    subsystem = read(f"{folder}/dm/uuid").partition("-")[0]
    if subsystem == "LVM" and (group := re.match(r"(?:[^-]|--)+", name)):
        yield Layer(LVM, group[0].replace("--", "-"))
    elif subsystem == "CRYPT":
        yield Layer(LUKS, name)
    elif array := re.fullmatch(r"(md.+?)(p\d+)?", device):
        yield Layer(MD, array[1])
    for lower in sorted(glob("*", root_dir=f"{folder}/slaves")):
        yield from _layers(lower)
