"""Builds the system disk that the machines start from: Debian 12 with all packages but polity."""

import shutil
from pathlib import Path

from tests.real.hosts.package import DEPENDENCIES, run

PACKAGES = (
    "linux-image-amd64,tiny-initramfs,systemd-sysv,udev,dbus,iproute2,procps,e2fsprogs,lvm2,"
    f"serf,python3,{DEPENDENCIES},"
    "postgresql,podman,crun,docker.io,docker-compose,apparmor,busybox-static,"
    "open-iscsi,multipath-tools,sg3-utils,cryptsetup-bin,fdisk,mdadm,drbd-utils,nfs-kernel-server,"
    "targetcli-fb"
)
INTERFACES = range(4)
"""Card 0 is the cluster's, card 1 the trial's, and cards 2 and 3 are for storage."""
STORAGE_SERVER = 5
"""The number of the machine that runs LIO. 3 is the witness, and 4 the database client."""

_BOOT_MODULES = "virtio_pci,virtio_blk,virtio_net,virtio_rng,qemu_fw_cfg,crc32c_generic,ext4"
_NOT_AT_BOOT = (
    "iscsid open-iscsi multipathd multipathd.socket lvm2-monitor blk-availability "
    "nfs-client.target rpcbind.socket apparmor systemd-pstore"
)
_MASKED = "getty.target modprobe@.service systemd-binfmt.service systemd-random-seed.service"
_IDLE_GENERATORS = "debug getty gpt-auto hibernate-resume integritysetup rc-local system-update veritysetup"

# Without default dependencies, the guest also answers during most of a boot and of a shutdown.
# QEMU hands over its program, so a change of that needs no new image.
_GUEST_UNIT = """[Unit]
DefaultDependencies=no
[Service]
ExecStart=python3 -IS /sys/firmware/qemu_fw_cfg/by_name/opt/guest.py/raw
[Install]
WantedBy=sysinit.target
"""

# udev would spend half of the boot on all other devices.
_TRIGGER_UNIT = """[Unit]
DefaultDependencies=no
Wants=systemd-udevd.service
After=systemd-udevd-kernel.socket
Before=sysinit.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=udevadm trigger --action=add -s pci -s block -s net
"""


def mac(interface: int, number: int) -> str:
    return f"02:00:00:00:{interface:02}:{number:02}"


def address(interface: int, number: int) -> str:
    return f"10.0.{interface}.{number}"


def is_current(folder: Path) -> bool:
    listing = folder / "packages"
    return listing.exists() and listing.read_text() == PACKAGES


def build(folder: Path) -> None:
    root = folder / "root"
    shutil.rmtree(root, ignore_errors=True)
    bootstrap = f"env INITRD=No unshare --mount mmdebstrap --variant=apt --include={PACKAGES} bookworm"
    run(*bootstrap.split(), root)
    _configure(root)
    _pack(root, folder)
    (folder / "packages").write_text(PACKAGES)
    shutil.rmtree(root)


def _configure(root: Path) -> None:
    for inherited in ("etc/hostname", "etc/resolv.conf", "var/lib/dbus/machine-id"):
        (root / inherited).unlink(missing_ok=True)
    (root / "etc/machine-id").write_text("")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n10.0.0.1 db1\n10.0.0.2 db2\n")
    for number in (1, 2, STORAGE_SERVER):
        for interface in INTERFACES:
            (root / f"etc/systemd/network/db{number}-{interface}.network").write_text(
                f"[Match]\nMACAddress={mac(interface, number)}\n"
                f"[Network]\nAddress={address(interface, number)}/24\nLinkLocalAddressing=no\n"
            )
    # Debian takes the next port if the building machine has a server on the usual one.
    run("sed", "-i", "s/^port = .*/port = 5432/", root / "etc/postgresql/15/main/postgresql.conf")
    (root / "etc/dpkg/dpkg.cfg.d/quick").write_text("force-unsafe-io\n")
    units = root / "etc/systemd/system"
    (units / "guest.service").write_text(_GUEST_UNIT)
    (units / "systemd-udev-trigger.service").write_text(_TRIGGER_UNIT)
    for target in ("default", "multi-user", "timers"):  # each service slows down each boot
        shutil.rmtree(units / f"{target}.target.wants", ignore_errors=True)
    run("systemctl", f"--root={root}", "enable", "guest", "systemd-networkd")
    run("systemctl", f"--root={root}", "disable", *_NOT_AT_BOOT.split())
    run("systemctl", f"--root={root}", "mask", *_MASKED.split())
    for name in _IDLE_GENERATORS.split():  # each reload runs them
        (root / f"usr/lib/systemd/system-generators/systemd-{name}-generator").unlink()


def _pack(root: Path, folder: Path) -> None:
    version = max(root.glob("lib/modules/*")).name
    make_initrd = f"mktirfs -o /boot/initrd.img-{version} -m no -M no --include-modules={_BOOT_MODULES}"
    run("chroot", root, *make_initrd.split(), version)
    for name in ("vmlinuz", "initrd.img"):
        shutil.copy(root / f"boot/{name}-{version}", folder / name)
    run("mkfs.ext4", "-qF", "-d", root, folder / "system.part", "4G")
    (folder / "system.part").rename(folder / "system")
