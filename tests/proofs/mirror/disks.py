"""Files that stand for the disks below a mirror, so that tests run the code that identifies a disk."""

import struct

MIB = 1 << 20


class AttachedDisk:
    """A sparse file with DRBD's superblocks, and the sysfs entries of a device that uses it."""

    def __init__(self, folder):
        self.folder = folder
        self.path = folder / "disk"
        self.path.touch()
        self.sysfs = folder / "class/block/drbd0"
        # sysfs writes the slashes in a device's name as exclamation marks.
        self.link = self.sysfs / "slaves" / f"shm/../..{self.path}".replace("/", "!")
        self.link.mkdir(parents=True)

    def write_superblock(self, disk_bytes, number):
        """Write the metadata for a disk of this size, and return the usable sectors."""
        bitmap_sectors = (disk_bytes + 128 * MIB - 1) // (128 * MIB) * 8
        sectors = disk_bytes // 512 - bitmap_sectors - 72
        with self.path.open("r+b") as file:
            file.seek(disk_bytes - 4096)
            file.write(struct.pack(">Q32xQ12xI", sectors, number, 0x8374026C).ljust(4096, b"\0"))
        return sectors

    def use(self, disk_bytes, number):
        (self.sysfs / "size").write_text(f"{self.write_superblock(disk_bytes, number)}\n")

    def record_size(self, disk_bytes):
        (self.folder / "drbd-minor-0.lkbd").write_text(f"{disk_bytes}\t/dev/vg/r0\n")

    def grow(self, disk_bytes):
        with self.path.open("r+b") as file:
            file.truncate(disk_bytes)


class NamedDisk(AttachedDisk):
    """A disk with a name, as in /dev/disk/by-id, that can be replaced, renamed and enlarged."""

    def __init__(self, folder, number):
        folder.mkdir()
        super().__init__(folder)
        self.name = folder / "serial"
        self.name.symlink_to(self.path)
        self.number = number
        self.grow(32 * MIB)
        self.replace()

    @property
    def size(self):
        return self.path.stat().st_size

    @property
    def disk_id(self):
        return f"{self.number:016X}"

    def replace(self):
        size = self.size
        self.number += 1
        self.path.write_bytes(b"")
        self.grow(size)
        self.move_metadata()
        self.record_size(size)

    def rename(self):
        self.name = self.name.rename(f"{self.name}x")

    def move_metadata(self):
        """Do as the kernel does in a resize. It does not update the recorded size."""
        self.use(self.size, self.number)
