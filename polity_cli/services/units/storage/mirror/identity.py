"""Identifies the disk that the kernel has attached to a DRBD device.

A disk's ID is the random number that `drbdadm create-md` writes into its metadata. It survives renaming and
resizing. polity reads the metadata itself, because drbdmeta refuses an attached disk.
"""

import os
import struct
from collections.abc import Iterator
from typing import NamedTuple

from polity_cli.services.units.storage import devices
from polity_cli.services.units.storage.mirror import resources
from polity_cli.services.units.storage.mirror.resources import Resource
from polity_cli.system.unit_files import read

DRBD_STATE_FOLDER = "/var/lib/drbd"
_SECTOR = 512
_BLOCK = 4096
_SUPERBLOCK = struct.Struct(">Q32xQ12xI")
"""`la_size_sect`, `device_uuid` and `magic` of the kernel's `meta_data_on_disk`."""
_MAGICS = (0x8374026B, 0x8374026C)
_ACTIVITY_LOG_BLOCKS = 8
_BLOCKS_PER_BITMAP_BLOCK = 8 * _BLOCK


class _Superblock(NamedTuple):
    disk_id: str
    is_at_end: bool


def attached_disk(minor: int) -> str:
    """Return the path of the attached disk according to sysfs, or "". This does not access the disk."""
    names = devices.parts_of(f"drbd{minor}")
    return f"/dev/{names[0].replace('!', '/')}" if names else ""


def disk_id(resource: Resource) -> str:
    """Read the ID of the attached disk. Raises OSError or Unfit if it cannot be determined."""
    data_bytes = _data_bytes(resource.minor)
    if data_bytes is None:
        # A path is the last resort, for a system without sysfs: by now it may lead to another disk.
        options = resources.effective_options(resources.find(f"/dev/drbd{resource.minor}"))
        return _read_id(options["disk"], resource.minor, data_bytes=0)
    disk = attached_disk(resource.minor)
    if not disk:
        raise OSError(f"/dev/drbd{resource.minor} has no disk attached")
    return _read_id(disk, resource.minor, data_bytes)


def needs_resize(minor: int) -> bool:
    """Return whether the attached disk has grown, and DRBD has not yet moved its metadata. Raises OSError."""
    disk = attached_disk(minor)
    data_bytes = _data_bytes(minor)
    if not (disk and data_bytes):
        return False
    superblocks = list(_superblocks(disk, minor, data_bytes))
    return bool(superblocks) and _Superblock(superblocks[0].disk_id, is_at_end=True) not in superblocks


def _data_bytes(minor: int) -> int | None:
    sectors = read(f"{devices.SYS}/class/block/drbd{minor}/size")
    return int(sectors) * _SECTOR if sectors else None


def _read_id(disk: str, minor: int, data_bytes: int) -> str:
    for superblock in _superblocks(disk, minor, data_bytes):
        return superblock.disk_id
    raise OSError(f"no DRBD 8.4 metadata was found on {disk}")


def _superblocks(disk: str, minor: int, data_bytes: int) -> Iterator[_Superblock]:
    """Yield the superblocks that describe a device of `data_bytes`, or of any size if that is 0.

    A disk can contain obsolete superblocks of other disks: a resync after `drbdadm resize` copies the
    peer's old one, and `lvextend` may add space that held one.
    """
    with open(disk, "rb", buffering=0) as file:
        disk_bytes = file.seek(0, os.SEEK_END)
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # DRBD bypasses the page cache
        for offset in _superblock_offsets(minor, disk_bytes, data_bytes):
            if not data_bytes <= offset <= disk_bytes - _BLOCK:
                continue
            block = os.pread(file.fileno(), _SUPERBLOCK.size, offset)
            if len(block) < _SUPERBLOCK.size:
                raise OSError(f"{disk} has disappeared")
            sectors, number, magic = _SUPERBLOCK.unpack(block)
            if magic in _MAGICS and data_bytes in (0, sectors * _SECTOR):
                yield _Superblock(f"{number:016X}", is_at_end=offset == _last_block(disk_bytes))


def _superblock_offsets(minor: int, disk_bytes: int, data_bytes: int) -> Iterator[int]:
    """Yield the places where the superblock can be, the most reliable first.

    It is in the disk's last block, but stays behind when the disk grows, until DRBD is resized.
    """
    recorded_bytes = read(f"{DRBD_STATE_FOLDER}/drbd-minor-{minor}.lkbd").partition("\t")[0]
    if recorded_bytes.isdecimal():
        yield _last_block(int(recorded_bytes))
    yield _last_block(disk_bytes)
    # `drbdadm resize` updates the recorded size only on the node where it runs. If DRBD filled the disk,
    # the superblock follows the data, the bitmap and the activity log. The bitmap's size is rounded up.
    blocks = data_bytes // _BLOCK + _ACTIVITY_LOG_BLOCKS
    bitmap_blocks = blocks // (_BLOCKS_PER_BITMAP_BLOCK - 1) + 1
    yield (blocks + bitmap_blocks) * _BLOCK
    yield (blocks + bitmap_blocks + 1) * _BLOCK


def _last_block(disk_bytes: int) -> int:
    return (disk_bytes // _BLOCK - 1) * _BLOCK
