"""Builds the system disk that the machines start from: Debian 12 with all packages but polity."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.machines import guest
from tests.samples.package import run

PACKAGES = (
    "linux-image-amd64,systemd-sysv,udev,dbus,iproute2,procps,e2fsprogs,lvm2,"
    "serf,openssl,python3-click,python3-h11,python3-msgpack,python3-prometheus-client,"
    "postgresql,podman,crun,docker.io,apparmor,busybox-static"
)

# Without default dependencies, the guest also answers during most of a boot and of a shutdown.
_GUEST_UNIT = """[Unit]
DefaultDependencies=no
[Service]
ExecStart=python3 -IS /opt/guest.py
[Install]
WantedBy=sysinit.target
"""


def mac(card: int, number: int) -> str:
    return f"02:00:00:00:{card:02}:{number:02}"


def address(card: int, number: int) -> str:
    """Card 0 is the cluster's, and card 1 the trial's."""
    return f"10.0.{card}.{number}"


def build(folder: Path) -> None:
    root = folder / "root"
    shutil.rmtree(root, ignore_errors=True)
    run("unshare", "--mount", "mmdebstrap", "--variant=apt", f"--include={PACKAGES}", "bookworm", root)
    _configure(root)
    _pack(root, folder)
    shutil.rmtree(root)


def _configure(root: Path) -> None:
    for inherited in ("etc/hostname", "etc/resolv.conf", "var/lib/dbus/machine-id"):
        (root / inherited).unlink(missing_ok=True)
    (root / "etc/machine-id").write_text("")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n10.0.0.1 db1\n10.0.0.2 db2\n")
    for number in (1, 2):
        for card in (0, 1):
            (root / f"etc/systemd/network/db{number}-{card}.network").write_text(
                f"[Match]\nMACAddress={mac(card, number)}\n"
                f"[Network]\nAddress={address(card, number)}/24\nLinkLocalAddressing=no\n"
            )
    # Debian takes the next port if the building machine has a server on the usual one.
    run("sed", "-i", "s/^port = .*/port = 5432/", root / "etc/postgresql/15/main/postgresql.conf")
    shutil.copy(guest.__file__, root / "opt/guest.py")
    units = root / "etc/systemd/system"
    (units / "guest.service").write_text(_GUEST_UNIT)
    for target in ("default", "multi-user", "timers"):  # each service slows down each boot
        shutil.rmtree(units / f"{target}.target.wants", ignore_errors=True)
    run("systemctl", f"--root={root}", "enable", "guest", "systemd-networkd", "postgresql")
    run("systemctl", f"--root={root}", "mask", "getty.target", "modprobe@drm")


def _pack(root: Path, folder: Path) -> None:
    for name in ("vmlinuz", "initrd.img"):
        shutil.copy(max(root.glob(f"boot/{name}-*")), folder / name)
    run("mkfs.ext4", "-qF", "-d", root, folder / "system.part", "4G")
    (folder / "system.part").rename(folder / "system")
